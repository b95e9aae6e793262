# All TCP ports, because Gloo, NCCL and MPI listen on ports that the kernel chooses.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: grey-gangs
  labels: { app.kubernetes.io/name: grey }
spec:
  podSelector: &workers
    matchLabels: { app.kubernetes.io/name: grey }
    matchExpressions:
      - { key: app.kubernetes.io/component, operator: In, values: [worker, edge] }
  policyTypes: ["Ingress", "Egress"]
  ingress:
    - from:
        - podSelector: *workers
      ports: [{ protocol: TCP }]
  egress:
    - to:
        - podSelector: *workers
      ports: [{ protocol: TCP }]
