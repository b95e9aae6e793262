# Argo CD applies each commit of the branch `production` to the cluster. Set the URL of your repository.
apiVersion: argoproj.io/v1alpha1
kind: Application
metadata:
  name: grey-production
  namespace: argocd
spec:
  project: default
  source:
    repoURL: https://git.example.com/grey.git
    targetRevision: production
    path: deploy/kubernetes/overlays/production
  destination:
    server: https://kubernetes.default.svc
    namespace: grey-production
  syncPolicy:
    # `prune` is off, so that no commit can delete the disks of the servers.
    automated: { prune: false, selfHeal: true }
    syncOptions: ["CreateNamespace=true"]
