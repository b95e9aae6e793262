# The address for clients. Every ready server answers every request.
apiVersion: v1
kind: Service
metadata:
  name: grey
spec:
  selector:
    app.kubernetes.io/component: server
  ports:
    - { name: api, port: 7654 }
---
# Stable names by which nodes reach the servers: grey-server-0.grey-server and so on.
apiVersion: v1
kind: Service
metadata:
  name: grey-server
spec:
  clusterIP: None
  # Servers have to find one another before the cluster has a leader.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/component: server
  ports:
    - { name: api, port: 7654 }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: grey-server
spec:
  serviceName: grey-server
  replicas: 3
  # After an outage no server is ready before a majority runs, so all of them start at once. Updates go one by one.
  podManagementPolicy: Parallel
  minReadySeconds: 10
  # The default is stated so that `kubectl apply` frees servers that an interrupted deployment has held back.
  updateStrategy: { type: RollingUpdate, rollingUpdate: { partition: 0 } }
  selector:
    matchLabels:
      app.kubernetes.io/component: server
      # A deployment adds another set of the same component.
      app.kubernetes.io/instance: grey-server
  template:
    metadata:
      labels:
        app.kubernetes.io/component: server
        app.kubernetes.io/instance: grey-server
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      # A server that shuts down hands leadership on and writes a checkpoint.
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: DoNotSchedule
          # Nodes that take no server do not count, and neither do the servers of staging's other colour.
          nodeTaintsPolicy: Honor
          matchLabelKeys: [app.kubernetes.io/instance]
          labelSelector:
            matchLabels:
              app.kubernetes.io/component: server
      initContainers:
        - name: join
          image: grey-worker
          command: ["grey-join", "server"]
          env:
            - name: GREY_NODE_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - { name: GREY_DATA, value: /var/lib/grey/node }
            - { name: GREY_JOIN_TOKEN_FILE, value: /run/grey/join.token }
            - name: GREY_ADDR
              valueFrom: { configMapKeyRef: { name: grey-servers, key: addresses } }
            - { name: GREY_OPERATOR, value: /etc/grey/operator }
            - { name: GREY_FOUNDER, value: grey-server-0 }
            - { name: GREY_FOUNDING, value: /etc/grey/founding }
          securityContext: &confined
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: ["ALL"] }
          resources:
            requests: { cpu: 10m, memory: 32Mi }
            limits: { memory: 128Mi }
          volumeMounts:
            - { name: data, mountPath: /var/lib/grey }
            - { name: join, mountPath: /run/grey }
            - { name: operator, mountPath: /etc/grey/operator, readOnly: true }
            - { name: founding, mountPath: /etc/grey/founding, readOnly: true }
      containers:
        - name: server
          image: grey
          args: ["server"]
          env:
            - name: GREY_NODE_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - { name: GREY_DATA, value: /var/lib/grey/node }
            # IPv6 and IPv4, or only IPv4 in a pod without IPv6.
            - { name: GREY_LISTEN, value: "[::]:7654" }
            # The cluster stores this address, so it cannot change. Clients do not need it.
            - { name: GREY_ADVERTISE, value: "$(GREY_NODE_NAME).grey-server:7654" }
            - name: NAMESPACE
              valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
            - name: PUBLIC_NAMES
              valueFrom: { configMapKeyRef: { name: grey-public, key: names } }
            # `localhost` is for `kubectl port-forward`.
            - name: GREY_CERTIFICATE_NAMES
              value: "grey,grey.$(NAMESPACE),grey.$(NAMESPACE).svc,grey.$(NAMESPACE).svc.cluster.local,\
                grey-server.$(NAMESPACE),grey-server.$(NAMESPACE).svc,grey-server.$(NAMESPACE).svc.cluster.local,\
                $(GREY_NODE_NAME).grey-server.$(NAMESPACE),localhost,$(PUBLIC_NAMES)"
            - name: GREY_JOIN
              valueFrom: { configMapKeyRef: { name: grey-servers, key: join } }
            - { name: GREY_JOIN_TOKEN_FILE, value: /run/grey/join.token }
            - { name: GREY_METRICS_LISTEN, value: "[::]:7655" }
            - { name: GREY_LOG_FORMAT, value: json }
          ports:
            - { name: api, containerPort: 7654 }
            - { name: metrics, containerPort: 7655 }
          # At its start a server reads its log first.
          startupProbe:
            httpGet: { path: /health/live, port: api, scheme: HTTPS }
            periodSeconds: 2
            failureThreshold: 300
          livenessProbe:
            httpGet: { path: /health/live, port: api, scheme: HTTPS }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: { path: /health/ready, port: api, scheme: HTTPS }
            periodSeconds: 2
            timeoutSeconds: 5
            # No server is ready during an election, which must not empty the Service.
            failureThreshold: 8
          lifecycle:
            # Services stop sending new connections before the server stops listening.
            preStop: { sleep: { seconds: 3 } }
          securityContext: *confined
          resources:
            requests: { cpu: 500m, memory: 1Gi }
            limits: { memory: 4Gi }
          volumeMounts:
            - { name: data, mountPath: /var/lib/grey }
            - { name: join, mountPath: /run/grey }
      volumes:
        - name: join
          emptyDir: { medium: Memory, sizeLimit: 1Mi }
        - name: operator
          secret: { secretName: grey-operator, defaultMode: 0440 }
        - name: founding
          secret: { secretName: grey-founding, defaultMode: 0440, optional: true }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: ["ReadWriteOnce"]
        resources:
          requests:
            storage: 20Gi
---
# The servers at which clients and new nodes begin. An overlay with another number of servers changes both lists.
apiVersion: v1
kind: ConfigMap
metadata:
  name: grey-servers
data:
  addresses: "https://grey-server-0.grey-server:7654,https://grey-server-1.grey-server:7654,\
    https://grey-server-2.grey-server:7654"
  join: "grey-server-0.grey-server:7654,grey-server-1.grey-server:7654,grey-server-2.grey-server:7654"
