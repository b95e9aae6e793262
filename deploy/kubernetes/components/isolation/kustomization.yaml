# Workers that run every task at the isolation level `full`. List it before `edge`, which copies the workers.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - path: worker.yaml
  - path: namespace.yaml
    target: { kind: Namespace }
