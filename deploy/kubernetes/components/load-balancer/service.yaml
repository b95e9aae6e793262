apiVersion: v1
kind: Service
metadata:
  name: grey-public
  labels: { app.kubernetes.io/name: grey }
spec:
  type: LoadBalancer
  selector: { app.kubernetes.io/name: grey, app.kubernetes.io/component: server }
  ports:
    - { name: api, port: 7654 }
---
# The source that a policy sees may be the client, the balancer or a node, so this one admits all.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: grey-public
  labels: { app.kubernetes.io/name: grey }
spec:
  podSelector:
    matchLabels: { app.kubernetes.io/name: grey, app.kubernetes.io/component: server }
  policyTypes: ["Ingress"]
  ingress:
    - ports: [{ port: 7654 }]
