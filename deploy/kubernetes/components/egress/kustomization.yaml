# Lets servers reach identity providers, receivers of webhooks and buckets.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - network.yaml
