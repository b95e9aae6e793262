# Lets tasks that have the network of their pod connect to each other, whichever tenants they belong to.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - network.yaml
