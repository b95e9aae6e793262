apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: grey-edge
  labels: { app.kubernetes.io/name: grey }
spec:
  updateStrategy:
    rollingUpdate: { maxUnavailable: 10% }
  selector:
    matchLabels: { app.kubernetes.io/name: grey, app.kubernetes.io/component: edge }
  template:
    metadata:
      labels: { app.kubernetes.io/name: grey, app.kubernetes.io/component: edge }
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 670
      nodeSelector: { grey-edge: "true" }
      tolerations:
        - { key: grey-edge, operator: Exists }
