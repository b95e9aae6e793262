//! Writes traces of the consensus protocol: protocol_traces DIRECTORY. `cargo xtask verify` compares them with a
//! specification.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a tool fails by panicking")]

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use grey_sim::{Fault, Mutant, Options, RunOutcome, trace_protocol};

/// Classes that change the membership. The specification has a constant one.
const CHANGES_MEMBERSHIP: [Fault; 6] = [
    Fault::Replace,
    Fault::Cordon,
    Fault::WorkerLeave,
    Fault::Upgrade,
    Fault::StolenCertificate,
    Fault::ReplayedJoin,
];

fn options(seed: u64, faults: BTreeSet<Fault>) -> Options {
    Options { seconds: 5, workers: 4, faults: Some(faults), ..Options::new(seed) }
}

fn main() {
    let directory = PathBuf::from(std::env::args_os().nth(1).expect("name the directory of the traces"));
    write_fault_classes(&directory);
    write_mutants(&directory);
}

fn write(directory: &Path, name: &str, options: &Options, outcome: &RunOutcome, trace: &str) {
    let header = format!(
        "{{\"again\":\"grey sim {}\",\"servers\":{},\"broken\":\"{}\"}}\n",
        options.arguments(),
        options.servers,
        outcome.broken.as_ref().map_or("", |broken| broken.promise)
    );
    std::fs::write(directory.join(format!("{name}.jsonl")), header + trace).unwrap();
}

/// Number of traces of correct replicas.
const TRACES: usize = 52;

/// Each trace has a class of fault in turn, and 2 others.
fn write_fault_classes(directory: &Path) {
    let classes: Vec<Fault> =
        Fault::ALL.iter().copied().filter(|fault| !CHANGES_MEMBERSHIP.contains(fault)).collect();
    for number in 0..TRACES {
        let class = |step: usize| classes[(number + step) % classes.len()];
        let (fault, faults) = (class(0), [class(0), class(7), class(19)].into());
        let options = options(1 + number as u64, faults);
        let (outcome, trace) = trace_protocol(&options).unwrap();
        write(directory, &format!("{number:02}-{fault}"), &options, &outcome, &trace);
    }
}

/// Replicas hash only some states, so the simulator often stops a run before its trace shows that they differ.
fn has_two_hashes_of_a_state(trace: &str) -> bool {
    let applied = trace.lines().filter_map(|line| line.split_once("\"apply\",")?.1.split_once(','));
    let hashes: BTreeSet<(&str, &str)> = applied.collect();
    hashes.len() > hashes.iter().map(|(index, _)| index).collect::<BTreeSet<_>>().len()
}

/// Each mistake has the classes of fault that let it take effect, and the first seed to try.
fn write_mutants(directory: &Path) {
    for (mutant, faults, first_seed) in [
        (Mutant::ApplyOutOfOrder, [Fault::Crash, Fault::Loss], 39),
        (Mutant::ReadWithoutQuorum, [Fault::Partition, Fault::ZombieLeader], 49),
        // These traces are wrong before a promise of the cluster breaks, so any run will do.
        (Mutant::AcknowledgeBeforeSync, [Fault::SlowDisk, Fault::LostUnsynced], 3),
        (Mutant::ForgetVote, [Fault::Crash, Fault::Loss], 1),
    ] {
        let is_seen = |outcome: &RunOutcome, trace: &str| match mutant {
            Mutant::AcknowledgeBeforeSync | Mutant::ForgetVote => true,
            Mutant::ApplyOutOfOrder => has_two_hashes_of_a_state(trace),
            _ => outcome.broken.is_some(),
        };
        let found = (first_seed..first_seed + 300).find_map(|seed| {
            let options = Options { mutant: Some(mutant), ..options(seed, faults.into()) };
            let (outcome, trace) = trace_protocol(&options).unwrap();
            is_seen(&outcome, &trace).then_some((options, outcome, trace))
        });
        let (options, outcome, trace) = found.unwrap_or_else(|| panic!("{mutant:?} is not seen"));
        write(directory, &format!("mutant-{mutant:?}"), &options, &outcome, &trace);
    }
}
