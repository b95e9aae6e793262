# Findings that stay, with their reasons. Those that concern only some workers are in their annotations.
skip-download: true
skip-check:
  # A CPU limit delays heartbeats, and so costs elections and leases. Memory has limits.
  - CKV_K8S_11
  # A release sets a tag that never changes, so a node can start without the registry.
  - CKV_K8S_15
  # `kustomize edit set image` adds the digest when an image is released.
  - CKV_K8S_43
  # The container `admin` only waits for commands. All others have both probes.
  - CKV_K8S_8
  - CKV_K8S_9
