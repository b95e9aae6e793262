//! The table of health conditions. `grey doctor`, the status, the web page, the metrics, the alert rules and the
//! reference derive from it.

/// How urgent a condition is, most urgent first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// Work has stopped, or may stop soon.
    Critical,
    /// The cluster works, but needs an operator.
    Warning,
    /// It may be intended, or pass by itself. `grey doctor` still succeeds.
    Notice,
}

impl Severity {
    /// Its word in the API and in metrics.
    pub fn name(self) -> &'static str {
        match self {
            Severity::Critical => "critical",
            Severity::Warning => "warning",
            Severity::Notice => "notice",
        }
    }
}

/// The party that finds a condition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Observer {
    /// It follows from the cluster's state.
    Cluster,
    /// A server reports it. Reports of workers are ignored.
    Servers,
    /// A server or a worker reports it.
    Nodes,
    /// It shows only in metrics over time.
    Prometheus,
}

/// A row of the table.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct Definition {
    /// The name in output, in the API and in metrics.
    pub name: &'static str,
    /// The heading under which `grey doctor` lists it.
    pub subject: &'static str,
    /// How urgent it is.
    pub severity: Severity,
    /// The party that finds it.
    pub observer: Observer,
    /// The name of its alert, and the seconds after which the alert fires.
    pub alert: Option<(&'static str, u32)>,
    /// Its cause and consequence.
    pub cause: &'static str,
    /// The operator's next step.
    pub remedy: &'static str,
}

macro_rules! conditions {
    ($($variant:ident = $name:literal, $subject:literal, $severity:ident, $observer:ident, $alert:expr,
        $cause:literal, $remedy:literal;)*) => {
        /// Something about a cluster that its operator should know.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[non_exhaustive]
        pub enum Condition {
            $(#[doc = $cause] $variant,)*
        }

        impl Condition {
            /// Every condition.
            pub const ALL: &[Condition] = &[$(Condition::$variant),*];

            /// Its row of the table.
            pub fn definition(self) -> &'static Definition {
                match self {
                    $(Condition::$variant => &Definition {
                        name: $name,
                        subject: $subject,
                        severity: Severity::$severity,
                        observer: Observer::$observer,
                        alert: $alert,
                        cause: $cause,
                        remedy: $remedy,
                    },)*
                }
            }
        }
    };
}

conditions! {
    NoLeader = "no_leader", "cluster", Critical, Cluster, Some(("GreyNoLeader", 30)),
        "The cluster has no leader, so it cannot accept or start tasks.",
        "Start or reconnect a majority of the servers. If they are gone for good, run `grey cluster recover`.";
    ServerLost = "server_lost", "servers", Critical, Cluster, Some(("GreyServerLost", 60)),
        "A server does not answer the leader.",
        "Check its process, network and clock. If it stays off, run `grey node remove NAME` and add another.";
    ServerBehind = "server_behind", "servers", Warning, Cluster, Some(("GreyServerBehind", 600)),
        "A server answers, but does not keep up with the log.",
        "Check the speed of its disk and of its link to the leader.";
    ServerRefused = "server_refused", "servers", Critical, Cluster, Some(("GreyServerRefused", 60)),
        "The trust policy refuses a server, so it cannot renew its certificate.",
        "Read the reason in `grey node show NAME`, then repair the machine or change the policy.";
    NoLossTolerated = "no_loss_tolerated", "servers", Notice, Cluster, Some(("GreyToleratesNoLoss", 300)),
        "The loss of one more server stops the cluster.",
        "Bring lost servers back, or add servers until there are 3 or 5.";
    NetworkLossy = "network_lossy", "network", Warning, Nodes, Some(("GreyNetworkIsLossy", 600)),
        "A link between nodes loses packets, which slows requests down.",
        "Find the faulty or overloaded link, for example with `mtr` between the two machines.";
    ClockSkew = "clock_skew", "clocks", Critical, Nodes, Some(("GreyClockIsWrong", 60)),
        "The clock of a node differs from the cluster's time by more than a minute.",
        "Correct the clock of that machine, and keep it in sync with NTP.";
    ClockStep = "clock_step", "clocks", Warning, Servers, Some(("GreyClockHasJumped", 600)),
        "The date has jumped, and no other clock confirms it. Data stays longer than its retention time.",
        "If the date is wrong, correct the clock. If it is right, run `grey cluster clock --accept`.";
    DiskFull = "disk_full", "disk", Critical, Servers, Some(("GreyDiskIsFull", 60)),
        "The disk of a server is full. While that server leads, the cluster refuses new work.",
        "Free space on that disk or enlarge it. `grey job delete` removes the files of finished jobs.";
    DiskFilling = "disk_filling", "disk", Critical, Servers, Some(("GreyDiskIsFilling", 300)),
        "The disk of a server is nearly full, or has no room for a file that it should store.",
        "Enlarge the disk, run `grey job delete`, or keep files for less time with `grey cluster retention`.";
    MissingCopies = "missing_copies", "storage", Warning, Servers, Some(("GreyCopiesAreMissing", 600)),
        "A server lacks its copies of stored files, so they survive fewer failures.",
        "Give it disk space and a connection to the other servers. It then fetches the files by itself.";
    FilesDamaged = "files_damaged", "storage", Critical, Servers, Some(("GreyFilesAreDamaged", 600)),
        "A server has read a damaged file from its disk or the bucket, and has not got a good copy of it.",
        "Check that storage, then run `grey cluster check`.";
    FilesLost = "files_lost", "storage", Critical, Servers, Some(("GreyFilesAreLost", 0)),
        "No server has some files that jobs need. While a list of files is lost, no file is deleted.",
        "Run `grey cluster check --backup DIRECTORY`. Without a backup, delete these jobs and submit them again.";
    HistoryDamaged = "history_damaged", "storage", Critical, Servers, Some(("GreyHistoryIsDamaged", 0)),
        "A server has damaged records of finished jobs. It leaves the leadership to another one.",
        "Check its disk, and replace that server. If it is the only one, restore a backup.";
    BucketUnreachable = "bucket_unreachable", "bucket", Critical, Servers, Some(("GreyBucketIsUnreachable", 60)),
        "A server cannot use the bucket. If no server can, tasks with files wait.",
        "Check the store, the network between that server and the store, and the server's credentials.";
    BucketUnsuitable = "bucket_unsuitable", "bucket", Critical, Servers, Some(("GreyBucketIsUnsuitable", 60)),
        "The store lacks a feature or a permission that Grey needs, or a server cannot renew its credentials.",
        "Grant the permission, repair the source of the credentials, or use a store that has the feature.";
    TransferStuck = "transfer_stuck", "transfers", Warning, Nodes, Some(("GreyTransferIsStuck", 300)),
        "A transfer of inputs or outputs makes no progress.",
        "Check that node's link to the servers and the bucket, and their free space. The transfer resumes by itself.";
    CheckpointOld = "checkpoint_old", "tasks", Warning, Nodes, Some(("GreyCheckpointIsOld", 300)),
        "A worker cannot store the newest checkpoint of a task, so a failure would lose more work.",
        "Check the worker's link to the servers and the bucket, and their free space.";
    CheckpointDropped = "checkpoint_dropped", "tasks", Warning, Cluster, Some(("GreyCheckpointWasDropped", 0)),
        "A worker could not upload the last checkpoint of a task, so the task repeats the work since the previous one.",
        "Raise `--upload-timeout` of leaving workers, and check their link to the servers and the bucket.";
    NoWorkers = "no_workers", "workers", Critical, Cluster, Some(("GreyNoWorkers", 900)),
        "Jobs are unfinished, and no worker takes tasks.",
        "Add a worker, or find out with `grey node list` why the existing ones take none.";
    ClusterEmpty = "cluster_empty", "workers", Notice, Cluster, None,
        "The cluster has no worker, so new jobs would wait.",
        "Add one with a token from `grey cluster token --role worker`, or leave it to the autoscaler.";
    WorkerLost = "worker_lost", "workers", Warning, Cluster, Some(("GreyWorkerLost", 600)),
        "A worker does not answer. Its tasks start elsewhere when their `disconnect` time has passed.",
        "Check its process and network. If it stays off, run `grey node remove NAME`.";
    WorkerNotConnected = "worker_not_connected", "workers", Warning, Cluster, Some(("GreyWorkerNeverConnected", 300)),
        "A worker has joined, but has never connected to the leader.",
        "Let it reach the servers at their `--advertise` addresses, or run `grey node remove NAME`.";
    WorkerRelayed = "worker_relayed", "workers", Warning, Nodes, Some(("GreyWorkerIsRelayed", 600)),
        "A worker cannot reach the leader, so another server relays its messages.",
        "Repair the route or the firewall between that worker and the leader.";
    GpusNotListed = "gpus_not_listed", "workers", Warning, Nodes, Some(("GreyGpusAreNotListed", 300)),
        "A worker offers no GPUs, because the tool that lists them fails.",
        "Repair the driver, so that `nvidia-smi` or `amd-smi` works there, and restart the worker.";
    WorkerRefused = "worker_refused", "workers", Warning, Cluster, Some(("GreyWorkerRefused", 600)),
        "The trust policy refuses a worker, so it gets no tasks.",
        "Read the reason in `grey node show NAME`, then repair the machine or change the policy.";
    WorkerDiskFull = "worker_disk_full", "workers", Warning, Cluster, Some(("GreyWorkerDiskIsFull", 300)),
        "A worker takes no tasks, because its disk is full.",
        "Free space or inodes on the disk of its data directory.";
    WorkerDiskFilling = "worker_disk_filling", "workers", Notice, Nodes, Some(("GreyWorkerDiskIsFilling", 300)),
        "Less than 5 % of a worker's disk is free.",
        "Free space on the disk of its data directory, or enlarge it.";
    WorkerFailing = "worker_failing", "workers", Notice, Cluster, None,
        "A worker is suspect, is in quarantine or cannot start tasks, so it gets none for a while.",
        "Grey tries it again by itself. If this repeats, read the worker's log.";
    WorkerPaused = "worker_paused", "workers", Notice, Cluster, None,
        "A worker is cordoned, stopping or leaving, so it gets no new tasks.",
        "After maintenance, run `grey node uncordon NAME`.";
    PoolFailing = "pool_failing", "pools", Warning, Cluster, Some(("GreyPoolIsFailing", 300)),
        "The machines of an autoscaler's pool do not start, or lack what the pool promises.",
        "Correct the pool, its image or its partition. After a change of the pool, restart `grey autoscale`, or run `grey cluster up`.";
    WorkerOutvoted = "worker_outvoted", "sampling", Critical, Cluster, Some(("GreyWorkerOutvoted", 300)),
        "Workers of other owners ran a worker's tasks again, and agree on different results.",
        "Read the evidence in `grey node checks`, and block the worker if it is at fault.";
    SamplingBlind = "sampling_blind", "sampling", Warning, Cluster, Some(("GreySamplingIsBlind", 3600)),
        "Sampling is on, but no second owner can check results.",
        "Add workers of other owners, or run `grey cluster sampling off`.";
    SamplingWeak = "sampling_weak", "sampling", Notice, Cluster, None,
        "Sampling finds wrong results, but too few owners take part to outvote a worker.",
        "Add workers of other owners.";
    KeyExpiring = "key_expiring", "issuing", Warning, Cluster, Some(("GreyIssuingKeyExpires", 3600)),
        "The issuing key expires soon, or has expired. Without it, no node gets a certificate.",
        "Replace it with `grey cluster rekey`.";
    KeyExposed = "key_exposed", "issuing", Warning, Cluster, Some(("GreyIssuingKeyIsExposed", 3600)),
        "A server that has left or was blocked still has the issuing key.",
        "Replace it with `grey cluster rekey`.";
    CertificateExpiring = "certificate_expiring", "tls", Warning, Nodes, Some(("GreyCertificateExpires", 60)),
        "A node fails to renew its certificate. Other nodes refuse it when the certificate expires.",
        "Check the node's clock. Its log says why renewals fail.";
    OwnCertificateExpiring = "own_certificate_expiring", "tls", Notice, Servers, Some(("GreyOwnCertificateExpires", 3600)),
        "The certificate for clients that you gave a server expires within 7 days.",
        "Replace its files. The server reads them without a restart.";
    SecretsKeyUnusable = "secrets_key_unusable", "secrets", Critical, Cluster, Some(("GreySecretsKeyIsUnusable", 300)),
        "The key that encrypts secrets is missing, or cannot be read or replaced.",
        "Start a server with the right key file.";
    BackupOld = "backup_old", "backup", Warning, Cluster, Some(("GreyBackupIsOld", 600)),
        "Automatic backups fail, or the last one is too old.",
        "Make sure that the backup directory exists on every server, is writable and has room.";
    Overloaded = "overloaded", "load", Notice, Cluster, Some(("GreyIsOverloaded", 900)),
        "The leader's queues fill up, so clients have to slow down.",
        "Find the busy tenant with `grey top`, and limit its rate or let it submit arrays.";
    GuaranteesUnmet = "guarantees_unmet", "quotas", Notice, Cluster, None,
        "The cluster cannot keep all guarantees of its tenants.",
        "Compare `grey tenant list` with the workers, and check that preemption is on.";
    QuotasUncapped = "quotas_uncapped", "quotas", Notice, Cluster, None,
        "Tasks can use more than the quota of their tenant.",
        "`grey tenant show NAME` names the setting to change.";
    IsolationUnavailable = "isolation_unavailable", "isolation", Warning, Cluster, Some(("GreyIsolationIsUnavailable", 600)),
        "No worker separates tasks, or none enforces a minimum isolation level, so the tasks that need this wait.",
        "`grey doctor` on a worker says why. `grey cluster isolation` and `grey tenant isolation` lower the level.";
    TenantsUnisolated = "tenants_unisolated", "tenants", Notice, Cluster, None,
        "Tasks may read the files of other tenants.",
        "Remove `trusted_submitters` from the workers, and run `grey cluster upgrade` if a newer feature level is pending.";
    UpgradePending = "upgrade_pending", "version", Notice, Cluster, None,
        "All servers understand a newer feature level than the one in force.",
        "`grey cluster upgrade` puts it in force. After that, the servers cannot go back.";
    UpgradeBlocked = "upgrade_blocked", "version", Critical, Cluster, Some(("GreyUpgradeIsBlocked", 300)),
        "The cluster has the data of an old release, and accepts no work until it has converted it.",
        "Start this release on every server, or block a server that is gone. Give the leader room for a copy.";
    InternalBug = "internal_bug", "cluster", Warning, Prometheus, Some(("GreyInternalBug", 0)),
        "The cluster discarded an entry after a broken invariant.",
        "Please report it, with the logs of the servers.";
    CommitsSlow = "commits_slow", "load", Warning, Prometheus, Some(("GreyCommitsAreSlow", 600)),
        "More than 1 % of the commits take over 500 ms.",
        "Compare `grey_store_sync_duration_seconds` of the servers to find a slow disk.";
    TasksWaiting = "tasks_waiting", "tasks", Warning, Prometheus, Some(("GreyTasksWaitWithoutWorkers", 300)),
        "Tasks wait, and no worker runs any.",
        "`grey task explain` says what a task waits for.";
    AttemptsFailing = "attempts_failing", "tasks", Warning, Prometheus, Some(("GreyAttemptsFailOnWorkers", 600)),
        "Workers lose more than 5 % of the attempts.",
        "Find the failing workers with `grey node list`, and read their logs.";
    RequestsFailing = "requests_failing", "cluster", Warning, Prometheus, Some(("GreyRequestsFail", 300)),
        "Servers fail more than 5 % of the requests.",
        "`grey_refusals_total` has the error codes, and the logs of the servers have the reasons.";
}

impl Condition {
    /// Its name, such as `worker_lost`.
    pub fn name(self) -> &'static str {
        self.definition().name
    }

    /// The condition of this name. A newer node may know more.
    pub fn named(name: &str) -> Option<Condition> {
        Condition::ALL.iter().copied().find(|condition| condition.name() == name)
    }

    /// Whether a server with this condition leaves leadership and clients to a server without it.
    pub fn makes_unfit(self) -> bool {
        use Condition::{BucketUnreachable, ClockSkew, DiskFull, HistoryDamaged};
        matches!(self, DiskFull | ClockSkew | BucketUnreachable | HistoryDamaged)
    }
}
