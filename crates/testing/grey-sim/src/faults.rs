//! The classes of fault: their names, and how often each fired.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

macro_rules! faults {
    ($($(#[$doc:meta])* $name:ident = $text:literal),* $(,)?) => {
        /// A class of fault.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Fault {
            $($(#[$doc])* $name),*
        }

        impl Fault {
            /// Every class.
            pub const ALL: &'static [Fault] = &[$(Fault::$name),*];

            /// The name on the command line.
            pub fn name(self) -> &'static str {
                match self {
                    $(Fault::$name => $text),*
                }
            }
        }
    };
}

faults! {
    /// A message is lost.
    Loss = "loss",
    /// A message arrives twice.
    Duplicate = "duplicate",
    /// Messages of a link overtake one another.
    Reorder = "reorder",
    /// A message has an additional delay.
    Delay = "delay",
    /// A link holds all messages back, and then delivers them.
    Clog = "clog",
    /// Servers split into two sides without links between them.
    Partition = "partition",
    /// A node can send and not receive, or the other way round.
    OneWay = "one-way",
    /// Two sides are connected by a single server only.
    Bridge = "bridge",
    /// Links go down and up repeatedly.
    Flap = "flap",
    /// Links carry few bytes a second and drop what does not fit their queue.
    Congestion = "congestion",
    /// The answer to a client is lost after the commit.
    AnswerLost = "answer-lost",
    /// A power cut loses writes that were not synced.
    LostUnsynced = "lost-unsynced",
    /// A power cut in the middle of a write leaves parts of it.
    Torn = "torn",
    /// A sector of a disk is corrupted.
    Corrupt = "corrupt",
    /// A write lands in another place.
    Misdirected = "misdirected",
    /// The disk is full for a while.
    NoSpace = "no-space",
    /// A sync fails.
    SyncError = "sync-error",
    /// Syncs are slow.
    SlowDisk = "slow-disk",
    /// Wall clocks show different times.
    Skew = "skew",
    /// Monotonic clocks run at different rates.
    Drift = "drift",
    /// A wall clock jumps days ahead or behind, or is corrected.
    ClockJump = "clock-jump",
    /// A timer fires late.
    LateTick = "late-tick",
    /// A server's process ends and starts again.
    Crash = "crash",
    /// A node is paused and continues.
    Pause = "pause",
    /// A node handles every input slowly.
    SlowNode = "slow-node",
    /// The leader is paused until there is another one, and continues as if it were still the leader.
    ZombieLeader = "zombie-leader",
    /// A worker is paused or unreachable for a long time, and continues.
    ZombieWorker = "zombie-worker",
    /// A server loses its whole disk.
    Wipe = "wipe",
    /// A worker and all its attempts end. It restarts with its outbox.
    WorkerCrash = "worker-crash",
    /// A worker restarts with another capacity.
    WorkerChange = "worker-change",
    /// Clients submit many jobs at once.
    Burst = "burst",
    /// Clients submit tasks that fit no worker.
    Huge = "huge",
    /// Clients cancel tasks and jobs.
    Cancel = "cancel",
    /// Clients change timeouts.
    TimeoutChange = "timeout-change",
    /// A follower is cut off until the others have truncated the log that it needs, and installs a snapshot.
    WholeState = "whole-state",
    /// A server leaves, perhaps because it lost its disk, and a new one joins in its place.
    Replace = "replace",
    /// A tenant is suspended for a while.
    TenantChange = "tenant-change",
    /// Servers send through bounded outboxes and breakers, and lose connections.
    Links = "links",
    /// A worker is cordoned for a while: it gets no new work, and returns attempts that it has not started.
    Cordon = "cordon",
    /// A worker is removed, ends, and joins again.
    WorkerLeave = "worker-leave",
    /// Servers start with an earlier version, and are upgraded one after the other.
    Upgrade = "upgrade",
    /// The quota of a tenant changes for a while.
    QuotaChange = "quota-change",
    /// The executor of a worker fails every attempt for a while with an infrastructure error.
    BrokenExecutor = "broken-executor",
    /// A worker's process ends and its attempts continue. The next process adopts them.
    WorkerRestart = "worker-restart",
    /// More tenants come and go, with unequal weights and tasks of all sizes and durations.
    MixedTenants = "mixed-tenants",
    /// A worker reports attempts that it does not hold, or signs with another key.
    LyingWorker = "lying-worker",
    /// A node uses the certificate of another one.
    StolenCertificate = "stolen-certificate",
    /// A join token or an answered challenge is used again.
    ReplayedJoin = "replayed-join",
    /// A server shows another history of reports at the same positions.
    ForkedLog = "forked-log",
}

/// A name that is no class of fault.
#[derive(Debug, thiserror::Error)]
#[error(
    "`{0}` is not a class of faults; the classes are {known}",
    known = Fault::ALL.iter().map(|fault| fault.name()).collect::<Vec<_>>().join(", ")
)]
pub struct UnknownFault(String);

impl FromStr for Fault {
    type Err = UnknownFault;

    fn from_str(text: &str) -> Result<Fault, UnknownFault> {
        Fault::ALL
            .iter()
            .find(|fault| fault.name() == text)
            .copied()
            .ok_or_else(|| UnknownFault(text.to_owned()))
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}

/// How often each class fired.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Counters([u64; Fault::ALL.len()]);

impl Default for Counters {
    fn default() -> Counters {
        Counters([0; Fault::ALL.len()])
    }
}

impl Counters {
    /// Counts one fault.
    pub fn count(&mut self, fault: Fault) {
        if let Some(count) = self.0.get_mut(fault as usize) {
            *count += 1;
        }
    }

    /// How often a class fired.
    pub fn of(&self, fault: Fault) -> u64 {
        self.0.get(fault as usize).copied().unwrap_or(0)
    }

    /// All faults together.
    pub fn total(&self) -> u64 {
        self.0.iter().sum()
    }

    /// Adds those of another run.
    pub fn add(&mut self, other: &Counters) {
        self.0.iter_mut().zip(other.0).for_each(|(mine, more)| *mine += more);
    }

    /// The classes of `of` that never fired.
    pub fn silent(&self, of: &BTreeSet<Fault>) -> Vec<Fault> {
        of.iter().copied().filter(|fault| self.of(*fault) == 0).collect()
    }
}
