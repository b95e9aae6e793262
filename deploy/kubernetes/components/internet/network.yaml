# Private and link-local addresses stay closed: they lead to other pods, and to a cloud's credentials.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: grey-worker-internet
  labels: { app.kubernetes.io/name: grey }
spec:
  podSelector:
    matchExpressions:
      - { key: app.kubernetes.io/component, operator: In, values: [worker, edge] }
  policyTypes: ["Egress"]
  egress:
    - to:
        - ipBlock:
            cidr: 0.0.0.0/0
            except: [10.0.0.0/8, 100.64.0.0/10, 169.254.0.0/16, 172.16.0.0/12, 192.168.0.0/16]
      ports: [{ port: 443 }]
