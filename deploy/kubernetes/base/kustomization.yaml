apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
labels:
  - pairs:
      app.kubernetes.io/name: grey
    includeSelectors: true
resources:
  - namespace.yaml
  - server.yaml
  - worker.yaml
  - admin.yaml
  - disruption.yaml
  - network.yaml
configMapGenerator:
  # Further names in the servers' certificates, with commas. The map is generated so that a change restarts the servers.
  - name: grey-public
    literals: [names=127.0.0.1]
