//! The results of the collector's scan: the needed files that this server lacks, and those that are lost on all servers.
//! Server removal, health conditions and the result cache read them.

use std::collections::BTreeSet;

use std::time::{Duration, Instant};

use grey_core::JobId;
use grey_proof::Digest;
use grey_wire::{BlobScan, CheckFiles};
use parking_lot::{Mutex, MutexGuard};

use crate::clock::wall_ms;

/// A request to remove a server takes up to 10 s, and its repetition follows soon.
const REPETITION_TIMEOUT: Duration = Duration::from_secs(20);
/// The jobs that the condition `files_lost` names.
const JOBS_NAMED: usize = 20;

/// The files that no server has, and the jobs that need them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Losses {
    pub files: BTreeSet<Digest>,
    /// The lists that name one of these files.
    pub lists: BTreeSet<Digest>,
    pub jobs: BTreeSet<JobId>,
    /// The versions of data sets that need them, for people.
    pub data_sets: BTreeSet<String>,
}

impl Losses {
    /// The detail of the condition `files_lost`.
    pub fn detail(&self) -> Option<String> {
        let all = self.data_sets.iter().cloned().chain(self.jobs.iter().map(JobId::to_string));
        let named = Vec::from_iter(all.take(JOBS_NAMED));
        let users = match (self.data_sets.len() + self.jobs.len()).saturating_sub(JOBS_NAMED) {
            _ if named.is_empty() => "a schedule".to_owned(),
            0 => named.join(", "),
            more => format!("{} and {more} more", named.join(", ")),
        };
        (!self.files.is_empty()).then(|| format!("{} file(s) are lost, needed by {users}", self.files.len()))
    }
}

#[derive(Debug, Default)]
pub struct Findings {
    /// The part that other servers ask for.
    pub scan: BlobScan,
    pub losses: Losses,
    /// The latest check that an operator has asked for.
    wanted_check: CheckFiles,
    /// The server whose removal was last requested, the check that it waits for, and the time of that request.
    removal: Option<(u64, CheckFiles, Instant)>,
}

#[derive(Debug, Default)]
pub struct Census(Mutex<Findings>);

impl Census {
    pub fn findings(&self) -> MutexGuard<'_, Findings> {
        self.0.lock()
    }

    pub fn scan(&self) -> BlobScan {
        self.findings().scan.clone()
    }

    /// Asks for a check, unless this or a later one was asked for before.
    pub fn request_check(&self, check: CheckFiles) {
        let mut findings = self.findings();
        if check.id > findings.wanted_check.id {
            // It also serves those who still wait for an earlier check.
            let is_waiting = findings.wanted_check.id > findings.scan.checked;
            let reads_all = check.reads_all || (is_waiting && findings.wanted_check.reads_all);
            findings.wanted_check = CheckFiles { reads_all, ..check };
        }
    }

    /// The check that the removal of a server waits for. Repeated requests share one, because it can take longer than they do.
    pub fn check_for_removal(&self, server: u64) -> CheckFiles {
        let mut findings = self.findings();
        let repeated =
            findings.removal.filter(|(last, _, at)| *last == server && at.elapsed() < REPETITION_TIMEOUT);
        let id = wall_ms().max(findings.wanted_check.id.saturating_add(1));
        let check = repeated.map_or(CheckFiles { id, reads_all: false }, |(_, check, _)| check);
        findings.removal = Some((server, check, Instant::now()));
        check
    }

    pub fn due_check(&self) -> Option<CheckFiles> {
        let findings = self.findings();
        Some(findings.wanted_check).filter(|check| check.id > findings.scan.checked)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn later_check_also_reads_all_files_for_an_earlier_one_that_waits() {
        let census = Census::default();
        census.request_check(CheckFiles { id: 5, reads_all: true });
        census.request_check(CheckFiles { id: 6, reads_all: false });
        assert_eq!(census.due_check(), Some(CheckFiles { id: 6, reads_all: true }));
        census.findings().scan.checked = 6;
        census.request_check(CheckFiles { id: 5, reads_all: true });
        assert_eq!(census.due_check(), None);
    }

    #[test]
    fn losses_name_the_first_jobs() {
        let mut losses = Losses::default();
        assert_eq!(losses.detail(), None);
        losses.files.insert(Digest::ZERO);
        losses.jobs.extend((1..=22).map(JobId));
        assert!(losses.detail().unwrap().ends_with("j19, j20 and 2 more"));
        losses.data_sets.insert("the data set mnist@2 of lab".to_owned());
        assert!(losses.detail().unwrap().contains("needed by the data set mnist@2 of lab, j1, "));
    }
}
