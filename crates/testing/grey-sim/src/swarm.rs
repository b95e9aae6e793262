//! The plan that a seed gives for a run: the classes of fault, their intensity, and the time of each fault.
//!
//! This is swarm testing (Groce and others, "Swarm testing", ISSTA 2012): each seed leaves out whole classes of fault,
//! because a run with every fault hides bugs that appear only without some of them.

use std::collections::BTreeSet;

use grey_replica::StepLimits;

use crate::faults::Fault;
use crate::mixed_tenants::MixedTenants;
use crate::network::LinkOptions;
use crate::random::{Stream, Streams};

/// Limits of a run's servers and workers. No run is long enough to reach real limits. So most runs have smaller ones,
/// and each unit of work takes longer by the same factor ([`crate::cost::Cost`]).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Factor by which they are smaller than real ones.
    pub scale: u64,
    /// Limits of one step of a replica.
    pub steps: StepLimits,
    /// Size of statements at which a worker closes a report, in bytes.
    pub report_bytes: u64,
    /// Factor by which a worker may run and hold more attempts than usual.
    pub slots: u64,
}

impl Limits {
    /// The limits of real nodes.
    pub fn real() -> Limits {
        let steps = StepLimits { entries_per_check: 1, ..StepLimits::default() };
        Limits { scale: 1, steps, report_bytes: REPORT_BYTES, slots: 1 }
    }

    fn new(seed: u64) -> Limits {
        let mut chance = Stream::new(seed, 3_003);
        let (is_real, scale) = (chance.below(REAL_ONE_OF) == 0, 1 << chance.between(4, 8));
        let scale = if is_real { 1 } else { scale };
        let real = StepLimits::default();
        let steps = StepLimits {
            committed_bytes: real.committed_bytes / scale,
            message_bytes: real.message_bytes / scale,
            planned_tasks: real.planned_tasks / u32::try_from(scale).unwrap_or(u32::MAX),
            kept_log_bytes: real.kept_log_bytes / (scale * 64),
            entries_per_check: 1,
        };
        Limits {
            scale,
            steps,
            report_bytes: REPORT_BYTES / scale,
            slots: if chance.chance(250_000) { chance.between(2, 8) } else { 1 },
        }
    }
}

/// A planned fault. It has its own random stream, so that leaving one out does not change the others.
#[derive(Debug, Clone)]
pub struct FaultInjection {
    pub at_us: u64,
    pub fault: Fault,
    /// Its number, which does not depend on faults that are left out.
    pub number: u64,
}

#[derive(Debug, Clone)]
pub struct Plan {
    /// The enabled classes of fault.
    pub faults: BTreeSet<Fault>,
    /// Classes that have not fired when they should have.
    pub due: BTreeSet<Fault>,
    /// Options of all links.
    pub links: LinkOptions,
    /// The planned faults, by time.
    pub blows: Vec<FaultInjection>,
    /// Limits of the servers and workers.
    pub limits: Limits,
    /// Bytes of log between two checkpoints.
    pub checkpoint_bytes: u64,
    /// Minimum and maximum duration of a sync, in microseconds.
    pub sync_us: (u64, u64),
    /// Maximum drift of a monotonic clock, in parts per million. Two clocks differ by less than the 1 % that leases
    /// allow for.
    pub drift_ppm: u64,
    /// The mean pause of a client between two operations, in microseconds.
    pub think_us: u64,
    /// The mean duration of an attempt, in microseconds.
    pub attempt_us: u64,
    /// Tenants that come and go.
    pub mixed: MixedTenants,
}

/// Classes whose faults happen at planned times. The others accompany every message, write or operation.
const BLOWS: [Fault; 37] = [
    Fault::Clog,
    Fault::Partition,
    Fault::OneWay,
    Fault::Bridge,
    Fault::Flap,
    Fault::Congestion,
    Fault::LostUnsynced,
    Fault::Torn,
    Fault::Corrupt,
    Fault::Misdirected,
    Fault::NoSpace,
    Fault::SyncError,
    Fault::SlowDisk,
    Fault::ClockJump,
    Fault::LateTick,
    Fault::Crash,
    Fault::Pause,
    Fault::SlowNode,
    Fault::ZombieLeader,
    Fault::ZombieWorker,
    Fault::Wipe,
    Fault::WorkerCrash,
    Fault::WorkerChange,
    Fault::Burst,
    Fault::WholeState,
    Fault::Replace,
    Fault::TenantChange,
    Fault::Cordon,
    Fault::WorkerLeave,
    Fault::Upgrade,
    Fault::QuotaChange,
    Fault::BrokenExecutor,
    Fault::WorkerRestart,
    Fault::LyingWorker,
    Fault::StolenCertificate,
    Fault::ReplayedJoin,
    Fault::ForkedLog,
];

/// One of this many seeds has real limits.
const REAL_ONE_OF: u64 = 50;
/// Size of statements at which a real worker closes a report, in bytes.
const REPORT_BYTES: u64 = 1024 * 1024;

/// Size of the range of numbers that each class has for its faults.
const BLOWS_OF_A_CLASS: u64 = 10_000;

/// Time by which the cluster has had the time to elect a leader, in microseconds.
const BEGIN_US: u64 = 1_500_000;

impl Plan {
    /// The plan of a seed for a storm of `seconds`. `only` replaces the seed's choice of classes.
    pub fn new(seed: u64, seconds: u64, only: Option<&BTreeSet<Fault>>) -> Plan {
        let mut chance = Streams::swarm(seed);
        // Every class draws a number, enabled or not, so that `only` changes nothing else.
        let mut taken = |fault: &Fault| match fault {
            // These classes have their own streams, so that they do not shift the draws of the others.
            Fault::WholeState => Stream::new(seed, 3_000).chance(550_000),
            Fault::Replace => Stream::new(seed, 3_002).chance(550_000),
            Fault::TenantChange
            | Fault::Links
            | Fault::Cordon
            | Fault::WorkerLeave
            | Fault::Upgrade
            | Fault::QuotaChange
            | Fault::BrokenExecutor
            | Fault::WorkerRestart
            | Fault::LyingWorker
            | Fault::StolenCertificate
            | Fault::ReplayedJoin
            | Fault::ForkedLog => Stream::new(seed, 3_010 + *fault as u64).chance(550_000),
            // Every seed checks that tenants get their shares and stay apart.
            Fault::MixedTenants => true,
            _ => chance.chance(550_000),
        };
        let drawn: BTreeSet<Fault> = Fault::ALL.iter().copied().filter(|fault| taken(fault)).collect();
        let faults = only.cloned().unwrap_or(drawn);
        let links = links(&mut chance, &faults);
        // With small intervals, the others truncate the log that a follower needs while it is cut off for seconds.
        let seldom = 1 << chance.between(13, 18);
        let often = 1 << Stream::new(seed, 3_001).between(10, 12);
        let checkpoint_bytes = if faults.contains(&Fault::WholeState) { often } else { seldom };
        let fast_us = chance.between(1_000, 8_000);
        let slow_us = fast_us * chance.between(2, 6);
        let drift_ppm = chance.between(10, 4_900) * u64::from(faults.contains(&Fault::Drift));
        let think_us = chance.between(4_000_000, 14_000_000);
        let attempt_us = chance.between(200_000, 3_000_000);
        let blows = blows(seed, seconds, &faults);
        Plan {
            faults,
            due: BTreeSet::new(),
            links,
            blows,
            limits: Limits::new(seed),
            checkpoint_bytes,
            sync_us: (fast_us, slow_us),
            drift_ppm,
            think_us,
            attempt_us,
            mixed: MixedTenants::new(seed),
        }
    }

    /// Adds a fault of a class. Returns its position among the planned ones, or `None` for a class without planned
    /// times.
    pub fn add_blow(&mut self, fault: Fault, round: u32, at_us: u64) -> Option<usize> {
        let number = BLOWS_OF_A_CLASS * (fault as u64 + 1) - 1 - u64::from(round);
        BLOWS.contains(&fault).then(|| {
            self.blows.push(FaultInjection { at_us, fault, number });
            self.blows.len() - 1
        })
    }

    /// Whether a class is enabled.
    pub fn has(&self, fault: Fault) -> bool {
        self.faults.contains(&fault)
    }
}

fn links(chance: &mut Stream, faults: &BTreeSet<Fault>) -> LinkOptions {
    let shortest_us = chance.between(50, 5_000);
    let longest_us = shortest_us + chance.between(50, 40_000);
    let mut intensity = |fault, most| {
        let drawn = chance.between(1_000, most);
        if faults.contains(&fault) { drawn } else { 0 }
    };
    let (loss, duplicate) = (intensity(Fault::Loss, 100_000), intensity(Fault::Duplicate, 100_000));
    let (delay, answer_lost) = (intensity(Fault::Delay, 100_000), intensity(Fault::AnswerLost, 300_000));
    LinkOptions {
        shortest_us,
        longest_us,
        loss,
        duplicate,
        delay,
        delay_us: longest_us + chance.between(50_000, 1_000_000),
        reorder: faults.contains(&Fault::Reorder),
        answer_lost,
        unordered_workers: chance.chance(250_000),
    }
}

/// Plans at least one fault of each enabled class, at random intervals.
fn blows(seed: u64, seconds: u64, faults: &BTreeSet<Fault>) -> Vec<FaultInjection> {
    let end_us = (seconds * 1_000_000).max(BEGIN_US + 1_000_000);
    let mut all: Vec<FaultInjection> = Vec::new();
    for fault in BLOWS.into_iter().filter(|fault| faults.contains(fault)) {
        let mut chance = Stream::new(seed, 1_000 + fault as u64);
        let mean_us = chance.between(4_000_000, 20_000_000);
        let first_us = BEGIN_US + chance.below(end_us - BEGIN_US);
        let mut times = vec![first_us];
        // Plan a fault before the first one too, if there is time for it.
        times.extend(first_us.checked_sub(mean_us).filter(|early_us| *early_us > BEGIN_US));
        let mut at_us = first_us;
        loop {
            at_us += 500_000 + chance.below(2 * mean_us);
            if at_us >= end_us {
                break;
            }
            times.push(at_us);
        }
        let numbers = BLOWS_OF_A_CLASS * fault as u64..;
        all.extend(numbers.zip(times).map(|(number, at_us)| FaultInjection { at_us, fault, number }));
    }
    all.sort_by_key(|blow| (blow.at_us, blow.number));
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plan_omits_some_fault_classes_and_differs_by_seed() {
        let plans: Vec<Plan> = (0..50).map(|seed| Plan::new(seed, 30, None)).collect();
        assert!(plans.iter().all(|plan| plan.faults.len() < Fault::ALL.len()));
        for fault in Fault::ALL.iter().filter(|fault| **fault != Fault::MixedTenants) {
            let with = plans.iter().filter(|plan| plan.has(*fault)).count();
            assert!((10..45).contains(&with), "{fault} is in {with} of 50");
        }
    }

    #[test]
    fn few_seeds_have_real_limits() {
        let plans = (0..1_000).map(|seed| Plan::new(seed, 10, None).limits);
        let real = plans.filter(|limits| limits.scale == 1).count();
        assert!((10..40).contains(&real), "{real} of 1,000");
    }

    #[test]
    fn every_timed_fault_class_of_plan_occurs_at_least_once() {
        for seed in 0..50 {
            let plan = Plan::new(seed, 10, None);
            for fault in BLOWS.iter().filter(|fault| plan.has(**fault)) {
                assert!(plan.blows.iter().any(|blow| blow.fault == *fault), "seed {seed}: {fault}");
            }
        }
    }

    #[test]
    fn restricted_plan_keeps_timing_of_remaining_faults() {
        let only: BTreeSet<Fault> = [Fault::Crash].into();
        let (all, one) =
            (Plan::new(9, 30, Some(&Fault::ALL.iter().copied().collect())), Plan::new(9, 30, Some(&only)));
        assert_eq!(all.think_us, one.think_us);
        let crashes = |plan: &Plan| -> Vec<u64> {
            plan.blows.iter().filter(|blow| blow.fault == Fault::Crash).map(|blow| blow.at_us).collect()
        };
        assert_eq!(crashes(&all), crashes(&one));
    }
}
