apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: grey-edge
  annotations:
    checkov.io/skip1: CKV_K8S_23=The rights are a copy of those of grey-worker.
    checkov.io/skip2: CKV_K8S_25=The rights are a copy of those of grey-worker.
    checkov.io/skip3: CKV_K8S_31=The rights are a copy of those of grey-worker.
    checkov.io/skip4: CKV_K8S_39=The rights are a copy of those of grey-worker.
    checkov.io/skip5: CKV_K8S_40=The rights are a copy of those of grey-worker.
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
