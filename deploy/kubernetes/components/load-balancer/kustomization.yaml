# Opens the servers to clients and workers outside Kubernetes.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - service.yaml
