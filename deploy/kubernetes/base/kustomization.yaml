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
