# The structure of production with fewer workers.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: grey-staging
resources:
  - ../../base
components:
  - ../../components/isolation
  - ../../components/egress
  - ../../components/gangs
  # With the Prometheus operator, add ../../components/monitoring.
images:
  - { name: grey, newTag: 0.6.0 }
  - { name: grey-worker, newTag: 0.6.0 }
patches:
  - path: servers.yaml
