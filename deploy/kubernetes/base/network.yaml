# Nothing may connect to a pod of Grey unless a policy below allows it.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: grey-default
spec:
  podSelector: {}
  policyTypes: ["Ingress"]
---
# Nodes, and clients of namespaces with the label grey-client=allowed, connect to the servers.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: grey-server
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/component: server
  policyTypes: ["Ingress", "Egress"]
  ingress:
    - from:
        - podSelector: {}
        - namespaceSelector:
            matchLabels: { grey-client: allowed }
      ports: [{ port: 7654 }]
  egress:
    - to:
        - podSelector:
            matchLabels:
              app.kubernetes.io/component: server
      ports: [{ port: 7654 }]
    - to:
        - namespaceSelector:
            matchLabels: { kubernetes.io/metadata.name: kube-system }
      ports:
        - { port: 53, protocol: UDP }
        - { port: 53, protocol: TCP }
---
# Workers reach only the servers and DNS. An overlay adds what its tasks need, such as the component `gangs`.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: grey-worker
spec:
  podSelector:
    matchExpressions:
      - { key: app.kubernetes.io/component, operator: In, values: [worker, edge] }
  policyTypes: ["Egress"]
  egress:
    - to:
        - podSelector:
            matchLabels:
              app.kubernetes.io/component: server
      ports: [{ port: 7654 }]
    - to:
        - namespaceSelector:
            matchLabels: { kubernetes.io/metadata.name: kube-system }
      ports:
        - { port: 53, protocol: UDP }
        - { port: 53, protocol: TCP }
