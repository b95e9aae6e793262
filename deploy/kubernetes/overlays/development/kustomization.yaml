# One server and one worker, in a namespace of its own.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: grey-development
resources:
  - ../../base
images:
  - { name: grey, newTag: 0.4.0 }
  - { name: grey-worker, newTag: 0.4.0 }
replicas:
  - { name: grey-server, count: 1 }
  - { name: grey-worker, count: 1 }
patches:
  - path: servers.yaml
