apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: grey-production
resources:
  - ../../base
components:
  - ../../components/isolation
  - ../../components/edge
  - ../../components/egress
  - ../../components/gangs
  # With the Prometheus operator, add ../../components/monitoring.
images:
  - { name: grey, newTag: 0.6.0 }
  - { name: grey-worker, newTag: 0.6.0 }
replicas:
  - { name: grey-worker, count: 10 }
patches:
  - path: resources.yaml
