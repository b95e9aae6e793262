# Each pod is a new worker. Before it exits, it drains and leaves the cluster.
# These workers have no privileges, so they run only the tasks of operators. The component `isolation` changes that.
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
      # GREY_DRAIN_ON_TERM, and the time to return the remaining tasks.
      terminationGracePeriodSeconds: 670
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: { type: RuntimeDefault }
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
            - { name: GREY_JOIN_TOKEN_FILE, value: /run/grey/token }
            - { name: GREY_EPHEMERAL, value: "true" }
            - { name: GREY_DRAIN_ON_TERM, value: 600s }
            # A worker offers its container's limits, which it finds by itself, or else these requests.
            - name: CPU_REQUEST
              valueFrom: { resourceFieldRef: { resource: requests.cpu, divisor: 1m } }
            - name: MEMORY_REQUEST
              valueFrom: { resourceFieldRef: { resource: requests.memory, divisor: 1Mi } }
            - { name: GREY_WORKER_CPU_REQUEST, value: "$(CPU_REQUEST)m" }
            - { name: GREY_WORKER_MEMORY_REQUEST, value: "$(MEMORY_REQUEST)MiB" }
            # The worker cannot see the sizeLimit of `data`. The rest of that volume is for unpacked images.
            - { name: GREY_WORKER_DISK, value: 16GiB }
            - { name: GREY_METRICS_LISTEN, value: "[::]:7656" }
            - { name: GREY_LOG_FORMAT, value: json }
          ports:
            - { name: metrics, containerPort: 7656 }
          livenessProbe:
            httpGet: { path: /metrics, port: metrics }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
            # A worker that does not answer cannot drain.
            terminationGracePeriodSeconds: 10
          readinessProbe:
            httpGet: { path: /metrics, port: metrics }
            periodSeconds: 2
            timeoutSeconds: 5
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: ["ALL"] }
          resources:
            requests: { cpu: "1", memory: 1Gi }
            limits: { memory: 4Gi }
          volumeMounts:
            - { name: data, mountPath: /var/lib/grey }
            - { name: join, mountPath: /run/grey, readOnly: true }
            - { name: tmp, mountPath: /tmp }
      volumes:
        - name: data
          emptyDir: { sizeLimit: 20Gi }
        - name: join
          secret: { secretName: grey-worker-token, defaultMode: 0440 }
        - name: tmp
          emptyDir: { sizeLimit: 1Gi }
