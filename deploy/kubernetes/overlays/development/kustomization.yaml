# One server and one unprivileged worker, for a single tenant.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: grey-development
resources:
  - ../../base
components:
  - ../../components/gangs
images:
  - { name: grey, newTag: 0.6.0 }
  - { name: grey-worker, newTag: 0.6.0 }
replicas:
  - { name: grey-server, count: 1 }
  - { name: grey-worker, count: 1 }
patches:
  - path: servers.yaml
  - path: workers.yaml
