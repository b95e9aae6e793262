# No lower level admits SYS_ADMIN. Anyone who may create pods in this namespace can therefore take over a node.
apiVersion: v1
kind: Namespace
metadata:
  name: grey
  labels:
    pod-security.kubernetes.io/enforce: privileged
