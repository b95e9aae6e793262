# A pod for the commands of operators. It stays beside a server, whose machine has the operator's token anyway.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: grey-admin
spec:
  replicas: 1
  selector:
    matchLabels:
      app.kubernetes.io/component: admin
  template:
    metadata:
      labels:
        app.kubernetes.io/component: admin
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: { type: RuntimeDefault }
      affinity:
        podAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/component: server
      containers:
        - name: admin
          image: grey-worker
          command: ["sh", "-c", "trap exit TERM; sleep infinity & wait"]
          env:
            - name: GREY_ADDR
              valueFrom: { configMapKeyRef: { name: grey-servers, key: addresses } }
            - { name: GREY_OPERATOR, value: /etc/grey/operator }
            - { name: HOME, value: /tmp }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: ["ALL"] }
          resources:
            requests: { cpu: 10m, memory: 32Mi }
            limits: { memory: 128Mi }
          volumeMounts:
            - { name: operator, mountPath: /etc/grey/operator, readOnly: true }
            - { name: tmp, mountPath: /tmp }
      volumes:
        - name: operator
          secret: { secretName: grey-operator, defaultMode: 0440 }
        - name: tmp
          emptyDir: { sizeLimit: 1Gi }
