# The node advertises more than it has, so that the overlays fit with their real requests. Limits still apply.
apiVersion: admissionregistration.k8s.io/v1beta1
kind: MutatingAdmissionPolicy
metadata:
  name: capacity
spec:
  matchConstraints:
    resourceRules:
      - { apiGroups: [""], apiVersions: [v1], operations: [UPDATE], resources: [nodes/status] }
  reinvocationPolicy: Never
  mutations:
    - patchType: JSONPatch
      jsonPatch:
        expression: >-
          [JSONPatch{op: "add", path: "/status/allocatable/cpu", value: "256"},
           JSONPatch{op: "add", path: "/status/allocatable/memory", value: "1Ti"},
           JSONPatch{op: "add", path: "/status/allocatable/ephemeral-storage", value: "16Ti"}]
---
apiVersion: admissionregistration.k8s.io/v1beta1
kind: MutatingAdmissionPolicyBinding
metadata:
  name: capacity
spec:
  policyName: capacity
