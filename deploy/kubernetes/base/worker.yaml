# Each pod is a new worker. Before it ends, it is drained and removed from the cluster.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: grey-worker
spec:
  replicas: 2
  strategy:
    # A rollback has to end within 2 minutes.
    rollingUpdate: { maxSurge: 25%, maxUnavailable: 0 }
  selector:
    matchLabels:
      app.kubernetes.io/component: worker
      # A deployment adds another set of the same component.
      app.kubernetes.io/instance: grey-worker
  template:
    metadata:
      labels:
        app.kubernetes.io/component: worker
        app.kubernetes.io/instance: grey-worker
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      # The drain takes at most 600 s (GREY_DRAIN_WAIT).
      terminationGracePeriodSeconds: 660
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: { type: RuntimeDefault }
      initContainers:
        - name: join
          image: grey-worker
          command: ["grey-join", "worker"]
          env: &node
            - name: GREY_NODE_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: GREY_ADDR
              valueFrom: { configMapKeyRef: { name: grey-servers, key: addresses } }
            - { name: GREY_DATA, value: /var/lib/grey/node }
            - { name: GREY_JOIN_TOKEN_FILE, value: /run/grey/join.token }
            - { name: GREY_OPERATOR, value: /etc/grey/operator }
            - { name: GREY_DRAIN_WAIT, value: 600s }
            - { name: GREY_LEFT, value: /run/grey/left }
          securityContext: &confined
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: ["ALL"] }
          resources: &small
            requests: { cpu: 10m, memory: 32Mi }
            limits: { memory: 128Mi }
          volumeMounts: &operator
            - { name: data, mountPath: /var/lib/grey }
            - { name: join, mountPath: /run/grey }
            - { name: operator, mountPath: /etc/grey/operator, readOnly: true }
      containers:
        - name: worker
          image: grey-worker
          args: ["worker"]
          env:
            - name: GREY_NODE_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: GREY_PLACE
              valueFrom: { fieldRef: { fieldPath: "metadata.labels['app.kubernetes.io/component']" } }
            # A deployment tries a new version on some workers of another track.
            - { name: GREY_TRACK, value: stable }
            # Tasks choose between the workers of the Deployment and those of the edge: place=worker or place=edge.
            - { name: GREY_WORKER_LABELS, value: "place=$(GREY_PLACE),track=$(GREY_TRACK)" }
            - { name: GREY_DATA, value: /var/lib/grey/node }
            - name: GREY_JOIN
              valueFrom: { configMapKeyRef: { name: grey-servers, key: join } }
            - { name: GREY_JOIN_TOKEN_FILE, value: /run/grey/join.token }
            # Less than the container's limit, which also covers the worker. At that limit, Kubernetes kills all tasks.
            - { name: GREY_WORKER_MEMORY, value: 3584MiB }
            - { name: GREY_METRICS_LISTEN, value: "0.0.0.0:7656" }
            - { name: GREY_LOG_FORMAT, value: json }
          ports:
            - { name: metrics, containerPort: 7656 }
          livenessProbe:
            httpGet: { path: /metrics, port: metrics }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
            # The pod does not end, so nothing writes the file that `preStop` waits for.
            terminationGracePeriodSeconds: 10
          readinessProbe:
            httpGet: { path: /metrics, port: metrics }
            periodSeconds: 5
            timeoutSeconds: 5
          lifecycle:
            preStop:
              exec: { command: ["sh", "-c", "until [ -e /run/grey/left ]; do sleep 1; done"] }
          securityContext: *confined
          resources:
            requests: { cpu: "1", memory: 1Gi }
            limits: { memory: 4Gi }
          volumeMounts:
            - { name: data, mountPath: /var/lib/grey }
            - { name: join, mountPath: /run/grey, readOnly: true }
            - { name: tmp, mountPath: /tmp }
        # The operator's token is only here, because tasks could read it in the worker's container.
        - name: leave
          image: grey-worker
          command: ["sh", "-c", "trap exit TERM; sleep infinity & wait"]
          env: *node
          lifecycle:
            preStop:
              exec: { command: ["grey-leave"] }
          securityContext: *confined
          resources: *small
          volumeMounts: *operator
      volumes:
        - name: data
          emptyDir: { sizeLimit: 20Gi }
        - name: join
          emptyDir: { medium: Memory, sizeLimit: 1Mi }
        - name: tmp
          emptyDir: { sizeLimit: 1Gi }
        - name: operator
          secret: { secretName: grey-operator, defaultMode: 0440 }
