# Generated from the table of health conditions: GREY_UPDATE_DOCS=1 cargo test --test repository
# Several clusters can share a Prometheus if their targets differ in the label `namespace`.
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: grey
spec:
  groups:
    - name: grey
      rules:
        - alert: GreyNoLeader
          expr: >-
            (max by (namespace) (grey_raft_leads) or 0 * max by (namespace) (up{pod=~"grey-server-.*"})) == 0
            or absent(grey_raft_leads)
          for: 30s
          labels: { severity: critical, condition: no_leader }
          annotations:
            summary: "The cluster has no leader, so it cannot accept or start tasks."
            description: "`grey doctor` has the details. Start or reconnect a majority of the servers. If they are gone for good, run `grey cluster recover`."
        - alert: GreyServerLost
          expr: >-
            max by (namespace) (grey_health_condition{condition="server_lost"}) > 0
          for: 1m
          labels: { severity: critical, condition: server_lost }
          annotations:
            summary: "A server does not answer the leader."
            description: "`grey doctor` has the details. Check its process, network and clock. If it stays off, run `grey node remove NAME` and add another."
        - alert: GreyServerBehind
          expr: >-
            max by (namespace) (grey_health_condition{condition="server_behind"}) > 0
          for: 10m
          labels: { severity: warning, condition: server_behind }
          annotations:
            summary: "A server answers, but does not keep up with the log."
            description: "`grey doctor` has the details. Check the speed of its disk and of its link to the leader."
        - alert: GreyServerRefused
          expr: >-
            max by (namespace) (grey_health_condition{condition="server_refused"}) > 0
          for: 1m
          labels: { severity: critical, condition: server_refused }
          annotations:
            summary: "The trust policy refuses a server, so it cannot renew its certificate."
            description: "`grey doctor` has the details. Read the reason in `grey node show NAME`, then repair the machine or change the policy."
        - alert: GreyToleratesNoLoss
          expr: >-
            max by (namespace) (grey_health_condition{condition="no_loss_tolerated"}) > 0
          for: 5m
          labels: { severity: warning, condition: no_loss_tolerated }
          annotations:
            summary: "The loss of one more server stops the cluster."
            description: "`grey doctor` has the details. Bring lost servers back, or add servers until there are 3 or 5."
        - alert: GreyNetworkIsLossy
          expr: >-
            max by (namespace) (grey_health_condition{condition="network_lossy"}) > 0
          for: 10m
          labels: { severity: warning, condition: network_lossy }
          annotations:
            summary: "A link between nodes loses packets, which slows requests down."
            description: "`grey doctor` has the details. Find the faulty or overloaded link, for example with `mtr` between the two machines."
        - alert: GreyClockIsWrong
          expr: >-
            max by (namespace) (grey_health_condition{condition="clock_skew"}) > 0
          for: 1m
          labels: { severity: critical, condition: clock_skew }
          annotations:
            summary: "The clock of a node differs from the cluster's time by more than a minute."
            description: "`grey doctor` has the details. Correct the clock of that machine, and keep it in sync with NTP."
        - alert: GreyClockHasJumped
          expr: >-
            max by (namespace) (grey_health_condition{condition="clock_step"}) > 0
          for: 10m
          labels: { severity: warning, condition: clock_step }
          annotations:
            summary: "The date has jumped, and no other clock confirms it. Data stays longer than its retention time."
            description: "`grey doctor` has the details. If the date is wrong, correct the clock. If it is right, run `grey cluster clock --accept`."
        - alert: GreyDiskIsFull
          expr: >-
            max by (namespace) (grey_health_condition{condition="disk_full"}) > 0
          for: 1m
          labels: { severity: critical, condition: disk_full }
          annotations:
            summary: "The disk of a server is full. While that server leads, the cluster refuses new work."
            description: "`grey doctor` has the details. Free space on that disk or enlarge it. `grey job delete` removes the files of finished jobs."
        - alert: GreyDiskIsFilling
          expr: >-
            max by (namespace) (grey_health_condition{condition="disk_filling"}) > 0
          for: 5m
          labels: { severity: critical, condition: disk_filling }
          annotations:
            summary: "The disk of a server is nearly full, or has no room for a file that it should store."
            description: "`grey doctor` has the details. Enlarge the disk, run `grey job delete`, or keep files for less time with `grey cluster retention`."
        - alert: GreyCopiesAreMissing
          expr: >-
            max by (namespace) (grey_health_condition{condition="missing_copies"}) > 0
          for: 10m
          labels: { severity: warning, condition: missing_copies }
          annotations:
            summary: "A server lacks its copies of stored files, so they survive fewer failures."
            description: "`grey doctor` has the details. Give it disk space and a connection to the other servers. It then fetches the files by itself."
        - alert: GreyFilesAreDamaged
          expr: >-
            max by (namespace) (grey_health_condition{condition="files_damaged"}) > 0
          for: 10m
          labels: { severity: critical, condition: files_damaged }
          annotations:
            summary: "A server has read a damaged file from its disk or the bucket, and has not got a good copy of it."
            description: "`grey doctor` has the details. Check that storage, then run `grey cluster check`."
        - alert: GreyFilesAreLost
          expr: >-
            max by (namespace) (grey_health_condition{condition="files_lost"}) > 0
          for: 0s
          labels: { severity: critical, condition: files_lost }
          annotations:
            summary: "No server has some files that jobs need. While a list of files is lost, no file is deleted."
            description: "`grey doctor` has the details. Run `grey cluster check --backup DIRECTORY`. Without a backup, delete these jobs and submit them again."
        - alert: GreyHistoryIsDamaged
          expr: >-
            max by (namespace) (grey_health_condition{condition="history_damaged"}) > 0
          for: 0s
          labels: { severity: critical, condition: history_damaged }
          annotations:
            summary: "A server has damaged records of finished jobs. It leaves the leadership to another one."
            description: "`grey doctor` has the details. Check its disk, and replace that server. If it is the only one, restore a backup."
        - alert: GreyBucketIsUnreachable
          expr: >-
            max by (namespace) (grey_health_condition{condition="bucket_unreachable"}) > 0
          for: 1m
          labels: { severity: critical, condition: bucket_unreachable }
          annotations:
            summary: "A server cannot use the bucket. If no server can, tasks with files wait."
            description: "`grey doctor` has the details. Check the store, the network between that server and the store, and the server's credentials."
        - alert: GreyBucketIsUnsuitable
          expr: >-
            max by (namespace) (grey_health_condition{condition="bucket_unsuitable"}) > 0
          for: 1m
          labels: { severity: critical, condition: bucket_unsuitable }
          annotations:
            summary: "The store lacks a feature or a permission that Grey needs, or a server cannot renew its credentials."
            description: "`grey doctor` has the details. Grant the permission, repair the source of the credentials, or use a store that has the feature."
        - alert: GreyTransferIsStuck
          expr: >-
            max by (namespace) (grey_health_condition{condition="transfer_stuck"}) > 0
          for: 5m
          labels: { severity: warning, condition: transfer_stuck }
          annotations:
            summary: "A transfer of inputs or outputs makes no progress."
            description: "`grey doctor` has the details. Check that node's link to the servers and the bucket, and their free space. The transfer resumes by itself."
        - alert: GreyCheckpointIsOld
          expr: >-
            max by (namespace) (grey_health_condition{condition="checkpoint_old"}) > 0
          for: 5m
          labels: { severity: warning, condition: checkpoint_old }
          annotations:
            summary: "A worker cannot store the newest checkpoint of a task, so a failure would lose more work."
            description: "`grey doctor` has the details. Check the worker's link to the servers and the bucket, and their free space."
        - alert: GreyCheckpointWasDropped
          expr: >-
            max by (namespace) (grey_health_condition{condition="checkpoint_dropped"}) > 0
          for: 0s
          labels: { severity: warning, condition: checkpoint_dropped }
          annotations:
            summary: "A worker could not upload the last checkpoint of a task, so the task repeats the work since the previous one."
            description: "`grey doctor` has the details. Raise `--upload-timeout` of leaving workers, and check their link to the servers and the bucket."
        - alert: GreyNoWorkers
          expr: >-
            max by (namespace) (grey_health_condition{condition="no_workers"}) > 0
          for: 15m
          labels: { severity: critical, condition: no_workers }
          annotations:
            summary: "Jobs are unfinished, and no worker takes tasks."
            description: "`grey doctor` has the details. Add a worker, or find out with `grey node list` why the existing ones take none."
        - alert: GreyWorkerLost
          expr: >-
            max by (namespace) (grey_health_condition{condition="worker_lost"}) > 0
          for: 10m
          labels: { severity: warning, condition: worker_lost }
          annotations:
            summary: "A worker does not answer. Its tasks start elsewhere when their `disconnect` time has passed."
            description: "`grey doctor` has the details. Check its process and network. If it stays off, run `grey node remove NAME`."
        - alert: GreyWorkerNeverConnected
          expr: >-
            max by (namespace) (grey_health_condition{condition="worker_not_connected"}) > 0
          for: 5m
          labels: { severity: warning, condition: worker_not_connected }
          annotations:
            summary: "A worker has joined, but has never connected to the leader."
            description: "`grey doctor` has the details. Let it reach the servers at their `--advertise` addresses, or run `grey node remove NAME`."
        - alert: GreyWorkerIsRelayed
          expr: >-
            max by (namespace) (grey_health_condition{condition="worker_relayed"}) > 0
          for: 10m
          labels: { severity: warning, condition: worker_relayed }
          annotations:
            summary: "A worker cannot reach the leader, so another server relays its messages."
            description: "`grey doctor` has the details. Repair the route or the firewall between that worker and the leader."
        - alert: GreyGpusAreNotListed
          expr: >-
            max by (namespace) (grey_health_condition{condition="gpus_not_listed"}) > 0
          for: 5m
          labels: { severity: warning, condition: gpus_not_listed }
          annotations:
            summary: "A worker offers no GPUs, because the tool that lists them fails."
            description: "`grey doctor` has the details. Repair the driver, so that `nvidia-smi` or `amd-smi` works there, and restart the worker."
        - alert: GreyWorkerRefused
          expr: >-
            max by (namespace) (grey_health_condition{condition="worker_refused"}) > 0
          for: 10m
          labels: { severity: warning, condition: worker_refused }
          annotations:
            summary: "The trust policy refuses a worker, so it gets no tasks."
            description: "`grey doctor` has the details. Read the reason in `grey node show NAME`, then repair the machine or change the policy."
        - alert: GreyWorkerDiskIsFull
          expr: >-
            max by (namespace) (grey_health_condition{condition="worker_disk_full"}) > 0
          for: 5m
          labels: { severity: warning, condition: worker_disk_full }
          annotations:
            summary: "A worker takes no tasks, because its disk is full."
            description: "`grey doctor` has the details. Free space or inodes on the disk of its data directory."
        - alert: GreyWorkerDiskIsFilling
          expr: >-
            max by (namespace) (grey_health_condition{condition="worker_disk_filling"}) > 0
          for: 5m
          labels: { severity: warning, condition: worker_disk_filling }
          annotations:
            summary: "Less than 5 % of a worker's disk is free."
            description: "`grey doctor` has the details. Free space on the disk of its data directory, or enlarge it."
        - alert: GreyPoolIsFailing
          expr: >-
            max by (namespace) (grey_health_condition{condition="pool_failing"}) > 0
          for: 5m
          labels: { severity: warning, condition: pool_failing }
          annotations:
            summary: "The machines of an autoscaler's pool do not start, or lack what the pool promises."
            description: "`grey doctor` has the details. Correct the pool, its image or its partition. After a change of the pool, restart `grey autoscale`, or run `grey cluster up`."
        - alert: GreyWorkerOutvoted
          expr: >-
            max by (namespace) (grey_health_condition{condition="worker_outvoted"}) > 0
          for: 5m
          labels: { severity: critical, condition: worker_outvoted }
          annotations:
            summary: "Workers of other owners ran a worker's tasks again, and agree on different results."
            description: "`grey doctor` has the details. Read the evidence in `grey node checks`, and block the worker if it is at fault."
        - alert: GreySamplingIsBlind
          expr: >-
            max by (namespace) (grey_health_condition{condition="sampling_blind"}) > 0
          for: 60m
          labels: { severity: warning, condition: sampling_blind }
          annotations:
            summary: "Sampling is on, but no second owner can check results."
            description: "`grey doctor` has the details. Add workers of other owners, or run `grey cluster sampling off`."
        - alert: GreyIssuingKeyExpires
          expr: >-
            max by (namespace) (grey_health_condition{condition="key_expiring"}) > 0
          for: 60m
          labels: { severity: warning, condition: key_expiring }
          annotations:
            summary: "The issuing key expires soon, or has expired. Without it, no node gets a certificate."
            description: "`grey doctor` has the details. Replace it with `grey cluster rekey`."
        - alert: GreyIssuingKeyIsExposed
          expr: >-
            max by (namespace) (grey_health_condition{condition="key_exposed"}) > 0
          for: 60m
          labels: { severity: warning, condition: key_exposed }
          annotations:
            summary: "A server that has left or was blocked still has the issuing key."
            description: "`grey doctor` has the details. Replace it with `grey cluster rekey`."
        - alert: GreyCertificateExpires
          expr: >-
            max by (namespace) (grey_health_condition{condition="certificate_expiring"}) > 0
          for: 1m
          labels: { severity: warning, condition: certificate_expiring }
          annotations:
            summary: "A node fails to renew its certificate. Other nodes refuse it when the certificate expires."
            description: "`grey doctor` has the details. Check the node's clock. Its log says why renewals fail."
        - alert: GreyOwnCertificateExpires
          expr: >-
            max by (namespace) (grey_health_condition{condition="own_certificate_expiring"}) > 0
          for: 60m
          labels: { severity: warning, condition: own_certificate_expiring }
          annotations:
            summary: "The certificate for clients that you gave a server expires within 7 days."
            description: "`grey doctor` has the details. Replace its files. The server reads them without a restart."
        - alert: GreySecretsKeyIsUnusable
          expr: >-
            max by (namespace) (grey_health_condition{condition="secrets_key_unusable"}) > 0
          for: 5m
          labels: { severity: critical, condition: secrets_key_unusable }
          annotations:
            summary: "The key that encrypts secrets is missing, or cannot be read or replaced."
            description: "`grey doctor` has the details. Start a server with the right key file."
        - alert: GreyBackupIsOld
          expr: >-
            max by (namespace) (grey_health_condition{condition="backup_old"}) > 0
          for: 10m
          labels: { severity: warning, condition: backup_old }
          annotations:
            summary: "Automatic backups fail, or the last one is too old."
            description: "`grey doctor` has the details. Make sure that the backup directory exists on every server, is writable and has room."
        - alert: GreyIsOverloaded
          expr: >-
            max by (namespace) (grey_health_condition{condition="overloaded"}) > 0
          for: 15m
          labels: { severity: warning, condition: overloaded }
          annotations:
            summary: "The leader's queues fill up, so clients have to slow down."
            description: "`grey doctor` has the details. Find the busy tenant with `grey top`, and limit its rate or let it submit arrays."
        - alert: GreyIsolationIsUnavailable
          expr: >-
            max by (namespace) (grey_health_condition{condition="isolation_unavailable"}) > 0
          for: 10m
          labels: { severity: warning, condition: isolation_unavailable }
          annotations:
            summary: "No worker separates tasks, or none enforces a minimum isolation level, so the tasks that need this wait."
            description: "`grey doctor` has the details. `grey doctor` on a worker says why. `grey cluster isolation` and `grey tenant isolation` lower the level."
        - alert: GreyUpgradeIsBlocked
          expr: >-
            max by (namespace) (grey_health_condition{condition="upgrade_blocked"}) > 0
          for: 5m
          labels: { severity: critical, condition: upgrade_blocked }
          annotations:
            summary: "The cluster has the data of an old release, and accepts no work until it has converted it."
            description: "`grey doctor` has the details. Start this release on every server, or block a server that is gone. Give the leader room for a copy."
        - alert: GreyInternalBug
          expr: >-
            grey_internal_bugs_total > 0 or grey_invariant_violations_total > 0
          for: 0s
          labels: { severity: warning, condition: internal_bug }
          annotations:
            summary: "The cluster discarded an entry after a broken invariant."
            description: "Please report it, with the logs of the servers."
        - alert: GreyCommitsAreSlow
          expr: >-
            histogram_quantile(0.99, sum by (namespace, le) (rate(grey_commit_duration_seconds_bucket[5m]))) > 0.5
          for: 10m
          labels: { severity: warning, condition: commits_slow }
          annotations:
            summary: "More than 1 % of the commits take over 500 ms."
            description: "Compare `grey_store_sync_duration_seconds` of the servers to find a slow disk."
        - alert: GreyTasksWaitWithoutWorkers
          expr: >-
            sum by (namespace) (grey_tasks{state="pending"}) > 0
            and sum by (namespace) (grey_tasks{state="held"}) == 0
          for: 5m
          labels: { severity: warning, condition: tasks_waiting }
          annotations:
            summary: "Tasks wait, and no worker runs any."
            description: "`grey task explain` says what a task waits for."
        - alert: GreyAttemptsFailOnWorkers
          expr: >-
            sum by (namespace) (rate(grey_attempts_ended_total{outcome=~"infrastructure|lost"}[10m]))
            > 0.05 * sum by (namespace) (rate(grey_attempts_ended_total[10m]))
          for: 10m
          labels: { severity: warning, condition: attempts_failing }
          annotations:
            summary: "Workers lose more than 5 % of the attempts."
            description: "Find the failing workers with `grey node list`, and read their logs."
        - alert: GreyRequestsFail
          expr: >-
            sum by (namespace) (rate(grey_http_requests_total{status="5xx"}[5m]))
            > 0.05 * sum by (namespace) (rate(grey_http_requests_total[5m]))
          for: 5m
          labels: { severity: warning, condition: requests_failing }
          annotations:
            summary: "Servers fail more than 5 % of the requests."
            description: "`grey_refusals_total` has the error codes, and the logs of the servers have the reasons."
