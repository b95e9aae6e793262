# Lets isolating workers offer the network `internet`, in which projects download their packages.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - network.yaml
patches:
  - path: worker.yaml
    target: { name: grey-worker|grey-edge, kind: Deployment|DaemonSet }
