- source: { kind: Deployment, name: grey-worker, fieldPath: spec.template.spec.containers }
  targets:
    - select: { kind: DaemonSet, name: grey-edge }
      fieldPaths: [spec.template.spec.containers]
      options: { create: true }
- source: { kind: Deployment, name: grey-worker, fieldPath: spec.template.spec.volumes }
  targets:
    - select: { kind: DaemonSet, name: grey-edge }
      fieldPaths: [spec.template.spec.volumes]
      options: { create: true }
- source: { kind: Deployment, name: grey-worker, fieldPath: spec.template.spec.securityContext }
  targets:
    - select: { kind: DaemonSet, name: grey-edge }
      fieldPaths: [spec.template.spec.securityContext]
      options: { create: true }
