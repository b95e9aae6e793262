apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: grey
# Several clusters can share a Prometheus, each in a namespace of its own.
spec:
  groups:
    - name: grey
      rules:
        - alert: GreyNoLeader
          expr: >-
            (max by (namespace) (grey_raft_leads) or 0 * max by (namespace) (up{pod=~"grey-server-.*"})) == 0
            or absent(grey_raft_leads)
          for: 30s
          labels: { severity: critical }
          annotations: { summary: "no leader: the cluster accepts and starts no tasks" }
        - alert: GreyServerLost
          expr: grey_server_state{state="lost"} == 1
          for: 1m
          labels: { severity: critical }
          annotations: { summary: "{{ $labels.server }} does not respond; see `grey cluster status`" }
        - alert: GreyWorkerLost
          expr: grey_workers{presence="lost"} > 0
          for: 10m
          labels: { severity: warning }
          annotations: { summary: "workers are lost; see `grey node list`, and remove those that stay off" }
        - alert: GreyWorkerOutvoted
          expr: grey_outvoted_workers > 0
          for: 5m
          labels: { severity: critical }
          annotations: { summary: "other owners agree against the results of a worker; see `grey node checks`" }
        - alert: GreyToleratesNoLoss
          expr: grey_losses_tolerated == 0 and grey_raft_voters > 1
          for: 5m
          labels: { severity: warning }
          annotations: { summary: "the loss of one more server stops the cluster" }
        - alert: GreyCommitsAreSlow
          expr: histogram_quantile(0.99, sum by (namespace, le) (rate(grey_commit_duration_seconds_bucket[5m]))) > 0.5
          for: 10m
          labels: { severity: warning }
          annotations: { summary: "commits are slow; compare grey_store_sync_duration_seconds of the servers" }
        - alert: GreyDiskIsFilling
          expr: grey_disk_free_bytes < 2 * grey_disk_floor_bytes
          for: 5m
          labels: { severity: critical }
          annotations: { summary: "{{ $labels.pod }} will soon refuse new tasks with disk_full" }
        - alert: GreyWorkerDiskIsFilling
          expr: grey_disk_free_bytes < 0.05 * grey_disk_size_bytes and grey_worker_registered
          for: 5m
          labels: { severity: warning }
          annotations: { summary: "{{ $labels.pod }} will soon take no tasks, because its disk is full" }
        - alert: GreyBackupIsOld
          # The age is twice `backup.every`. Both metrics are 0 in a cluster without automatic backups.
          expr: >-
            time() - max by (namespace) (grey_backup_last_seconds) > 2 * 6 * 3600
            and max by (namespace) (grey_backup_last_seconds + grey_backup_failures_total) > 0
          for: 10m
          labels: { severity: warning }
          annotations: { summary: "the last backup is too old; see `grey cluster status` and the servers' logs" }
        - alert: GreyTasksWaitWithoutWorkers
          expr: >-
            sum by (namespace) (grey_tasks{state="pending"}) > 0
            and sum by (namespace) (grey_tasks{state="held"}) == 0
          for: 5m
          # One task that no worker can run is enough on an idle cluster.
          labels: { severity: warning }
          annotations: { summary: "tasks wait, and no worker takes any; see `grey top` and `grey task explain`" }
        - alert: GreyAttemptsFailOnWorkers
          expr: >-
            sum by (namespace) (rate(grey_attempts_ended_total{outcome=~"infrastructure|lost"}[10m]))
            > 0.05 * sum by (namespace) (rate(grey_attempts_ended_total[10m]))
          for: 10m
          labels: { severity: warning }
          annotations: { summary: "workers lose more than 5 % of the attempts" }
        - alert: GreyRequestsFail
          expr: >-
            sum by (namespace) (rate(grey_http_requests_total{status="5xx"}[5m]))
            > 0.05 * sum by (namespace) (rate(grey_http_requests_total[5m]))
          for: 5m
          labels: { severity: warning }
          annotations: { summary: "servers fail more than 5 % of the requests" }
        - alert: GreyIssuingKeyExpires
          expr: min by (namespace) (grey_authority_expires_seconds > 0) - time() < 14 * 86400
          for: 1h
          labels: { severity: warning }
          annotations: { summary: "replace the issuing key with `grey cluster rekey`" }
        - alert: GreyInternalBug
          expr: grey_internal_bugs_total > 0 or grey_invariant_violations_total > 0
          labels: { severity: warning }
          annotations: { summary: "the cluster discarded an entry after a broken invariant; please report it" }
