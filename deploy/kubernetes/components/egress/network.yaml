apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: grey-server-https
  labels: { app.kubernetes.io/name: grey }
spec:
  podSelector:
    matchLabels: { app.kubernetes.io/name: grey, app.kubernetes.io/component: server }
  policyTypes: ["Egress"]
  egress:
    - ports: [{ port: 443 }]
