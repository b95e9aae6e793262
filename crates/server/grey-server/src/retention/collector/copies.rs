//! The part of a scan that keeps this invariant: this server has every file that a job needs, or is known to lack it, or
//! the job is named as damaged.
//!
//! A *pass* visits these files with their jobs. It runs only if the marking has missed a file, the bucket was listed,
//! or an operator has asked for a check. A file is lost if all servers deny it in 2 passes, because a job can stop
//! needing it during one.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use grey_core::{JobId, WorkRow};
use grey_node::blobs::{BlobsError, Losses};
use grey_node::clock::wall_ms;
use grey_proof::Digest;
use grey_wire::CheckFiles;

use super::{Collector, READ_BYTES};
use crate::history_damage;
use crate::retention::live::Needed;
use crate::retention::marks::Marks;
use crate::retention::note::Named;
use crate::retention::required::is_required;
use crate::retention::stop::Stop;
use crate::retention::stopwatch::Stopwatch;

/// The most lost files that are remembered. Further ones count as files that this server lacks.
const MAX_LOST: usize = 1 << 20;

/// The files that the marking has met.
#[derive(Default)]
pub(super) struct Count {
    /// The marks can hide a few files from these 2 numbers.
    pub(super) needed: u64,
    pub(super) lacking: u64,
    pub(super) lacks_some: bool,
    /// Whether a list that a job needs cannot be read.
    pub(super) lacks_list: bool,
    /// The ended jobs whose output files live jobs use.
    pub(super) used_jobs: BTreeSet<u64>,
}

/// The state of a file, best first. A list has that of its worst file.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Found {
    Here,
    /// Another server may have it.
    Unfetched,
    /// No server has it.
    Denied,
    /// No server had it before, either.
    Lost,
}

#[derive(Default)]
struct Pass<'a> {
    reads_all: bool,
    /// Whether it asks the bucket for each file that no listing shows.
    asks_bucket: bool,
    /// The blobs that the bucket has listed, if it was asked.
    listed: Option<&'a Marks>,
    /// The files that all servers have denied before.
    suspects: BTreeSet<Digest>,
    /// The files that were read, and those that are not here.
    files: BTreeMap<Digest, Found>,
    lists: BTreeMap<Digest, (Found, Vec<Digest>)>,
    /// The files that jobs need and that are not here.
    lacking: BTreeSet<Digest>,
    losses: Losses,
    has_new_suspects: bool,
}

impl Pass<'_> {
    /// Notes that a job needs a file that may not be here.
    fn need(&mut self, digest: Digest, job: Option<JobId>) {
        match self.files.get(&digest) {
            None | Some(Found::Here) => {}
            Some(Found::Lost) if self.losses.files.len() < MAX_LOST => {
                self.losses.files.insert(digest);
                self.losses.jobs.extend(job);
            }
            Some(found) => {
                self.has_new_suspects |= *found == Found::Denied;
                self.lacking.insert(digest);
            }
        }
    }

    fn need_list(&mut self, list: Digest, job: Option<JobId>) {
        let Some((worst, absent)) = self.lists.get(&list).cloned() else { return };
        absent.into_iter().for_each(|digest| self.need(digest, job));
        self.losses.lists.extend((worst == Found::Lost).then_some(list));
    }
}

impl Collector {
    pub(super) fn is_required(&self, named: &Named) -> bool {
        let view = self.wiring.retention.applied.view();
        is_required(named, &view, wall_ms()) && !self.discarded.blobs.contains_key(&named.blob.digest)
    }

    pub(super) fn has_failed_copies(&self) -> bool {
        !self.wiring.blobs.census.findings().scan.failed_among.is_empty()
    }

    pub(super) fn publish_count(&self) {
        let scan = &mut self.wiring.blobs.census.findings().scan;
        scan.needed = self.count.needed;
        scan.lacking = self.count.lacking.saturating_sub(scan.lost);
    }

    /// A full check begins with all records, because reading them checks them.
    pub(super) fn begin_check(&mut self, check: CheckFiles) -> Result<(), Stop> {
        let mut findings = self.wiring.blobs.census.findings();
        findings.scan.read = 0;
        findings.scan.repaired = 0;
        drop(findings);
        if !check.reads_all {
            return Ok(());
        }
        for store in [self.wiring.history.clone(), self.wiring.audit.clone()] {
            for segment in store.segments() {
                store.check_file(segment.number)?;
                let mut from = Some(0);
                while let Some(place) = from {
                    from = store.records(segment.number, place, READ_BYTES)?.next;
                    self.rest()?;
                }
            }
        }
        Ok(())
    }

    pub(super) fn end_check(&self, check: CheckFiles, outcome: &Result<(), Stop>) {
        let failure = match outcome {
            Err(Stop::Failed(reason)) => reason.clone(),
            Err(Stop::Ended) => "it is stopping".to_owned(),
            Ok(()) if self.lacked_history => "it has not received all records yet".to_owned(),
            Ok(()) => history_damage::damage().clone().unwrap_or_default(),
        };
        let scan = &mut self.wiring.blobs.census.findings().scan;
        scan.checked = check.id;
        scan.failure = failure;
    }

    /// Fetches what this server lacks, and publishes the findings. `listed` has the blobs of the bucket.
    pub(super) fn complete_copies(
        &mut self,
        check: Option<CheckFiles>,
        listed: Option<&Marks>,
    ) -> Result<(), Stop> {
        let blobs = self.wiring.blobs.clone();
        // All servers share a bucket, so only the leader looks after it.
        let leads = self.wiring.agreement.role.borrow().leads;
        let was_lost = blobs.census.findings().losses.files.clone();
        let needs_pass = if blobs.is_disk_a_cache() {
            (listed.is_some() || check.is_some() || self.count.lacks_list) && leads
        } else {
            self.count.lacks_some || check.is_some()
        };
        let reads_all = check.is_some_and(|check| check.reads_all);
        let asks_bucket = check.is_some() || listed.is_some();
        let mut pass = Pass { reads_all, asks_bucket, listed, suspects: was_lost, ..Pass::default() };
        if needs_pass {
            self.run_pass(&mut pass)?;
        } else if blobs.is_disk_a_cache() && !pass.suspects.is_empty() && leads {
            // Nothing has looked at the bucket since the last pass.
            return Ok(());
        }
        if pass.has_new_suspects {
            let denied = pass.files.iter().filter(|(_, found)| **found >= Found::Denied);
            pass = Pass { suspects: denied.map(|(digest, _)| *digest).collect(), ..Pass::default() };
            self.run_pass(&mut pass)?;
        }
        blobs.missing.end_scan();
        // A state that does not list this server is from before its admission.
        let is_current = !self.lacked_history
            && (self.servers.contains(&self.wiring.server) || !self.wiring.references.is_among_others);
        let is_complete = is_current && pass.lacking.is_empty();
        let servers_if = |holds: bool| if holds { self.servers.clone() } else { Vec::new() };
        let mut findings = blobs.census.findings();
        findings.scan.servers = servers_if(is_complete);
        findings.scan.failed_among = servers_if(!pass.lacking.is_empty());
        findings.scan.has_passed |= is_complete;
        findings.scan.lacking = pass.lacking.len() as u64;
        findings.scan.lost = pass.losses.files.len() as u64;
        findings.losses = pass.losses;
        Ok(())
    }

    fn run_pass(&mut self, pass: &mut Pass<'_>) -> Result<(), Stop> {
        for (job, row) in self.wiring.references.needed(|| Ok(()))?.rows {
            let mut needed = Needed::default();
            needed.add(&row).map_err(Stop::Failed)?;
            for digest in needed.blobs {
                self.visit(digest, pass)?;
                pass.need(digest, job);
            }
            for list in needed.lists {
                self.visit_list(list, pass)?;
                pass.need_list(list, job);
            }
            if let WorkRow::Data((tenant, name, number), version) = &row {
                let index = version.content.directory.index.digest;
                if pass.losses.files.contains(&index) || pass.losses.lists.contains(&index) {
                    let tenant = self.wiring.membership.borrow().tenant_name(*tenant);
                    pass.losses.data_sets.insert(format!("the data set {name}@{number} of {tenant}"));
                }
            }
        }
        let cutoffs = self.wiring.retention.current_cutoffs().past_horizon(&self.records);
        let view = self.wiring.retention.applied.view();
        let used = self.count.used_jobs.clone();
        for segment in self.wiring.history.segments() {
            let note = self.note(&segment)?;
            for named in note.named.iter().filter(|named| named.is_wanted(&cutoffs, &view, &used)) {
                let digest = named.blob.digest;
                let mut worst = self.visit(digest, pass)?;
                if named.role.is_list() {
                    worst = worst.max(self.visit_list(digest, pass)?);
                }
                if worst != Found::Here && self.is_required(named) {
                    pass.need(digest, Some(JobId(named.job)));
                    pass.need_list(digest, Some(JobId(named.job)));
                }
            }
            self.keep_note(&segment, note);
            self.rest()?;
        }
        Ok(())
    }

    fn visit_list(&mut self, list: Digest, pass: &mut Pass<'_>) -> Result<Found, Stop> {
        if let Some((worst, _)) = pass.lists.get(&list) {
            return Ok(*worst);
        }
        let mut worst = Found::Here;
        let mut absent = Vec::new();
        if self.visit(list, pass)? == Found::Here {
            let files = self.read_list(&list)?;
            if files.is_none() {
                // It has turned out to be damaged.
                worst = if pass.suspects.contains(&list) { Found::Lost } else { Found::Denied };
                pass.files.insert(list, worst);
                absent.push(list);
            }
            for file in files.into_iter().flatten() {
                let found = self.visit(file.digest, pass)?;
                worst = worst.max(found);
                absent.extend((found != Found::Here).then_some(file.digest));
            }
        }
        pass.lists.insert(list, (worst, absent));
        Ok(worst)
    }

    /// Makes sure that this server has a good copy of a file.
    fn visit(&mut self, digest: Digest, pass: &mut Pass<'_>) -> Result<Found, Stop> {
        if let Some(found) = pass.files.get(&digest) {
            return Ok(*found);
        }
        let blobs = self.wiring.blobs.clone();
        let runtime = self.wiring.references.runtime.clone();
        let is_suspect = pass.suspects.contains(&digest);
        let mut outcome = Ok(());
        if pass.reads_all && !blobs.lacks_own_copy(&digest) {
            outcome = runtime.block_on(blobs.verify_own_copy(&digest));
            blobs.census.findings().scan.read += 1;
        } else if blobs.is_disk_a_cache() {
            if is_suspect {
                outcome = runtime.block_on(blobs.verify_own_copy(&digest));
            } else if !pass.asks_bucket || pass.listed.is_some_and(|listed| listed.has(&digest)) {
                return Ok(Found::Here);
            } else {
                // A job may have stored it since the listing.
                outcome = runtime.block_on(blobs.find_in_bucket(&digest));
            }
        } else if !blobs.lacks_own_copy(&digest) {
            return Ok(Found::Here);
        }
        if blobs.lacks_own_copy(&digest) {
            blobs.missing.confirm(&digest);
            outcome = runtime.block_on(blobs.copy_here(&digest));
            let scan = &mut blobs.census.findings().scan;
            scan.lacking = scan.lacking.saturating_sub(outcome.is_ok().into());
            scan.repaired += u64::from(outcome.is_ok());
        }
        let is_denied =
            |error: &BlobsError| (error.is_absent() || error.is_damage()) && !error.is_interrupted();
        let found = match outcome {
            Ok(()) => Found::Here,
            // A server that stops answering does not bring a file back.
            Err(_) if is_suspect => Found::Lost,
            Err(error) if is_denied(&error) => Found::Denied,
            Err(error) => {
                tracing::debug!(%digest, %error, "fetching a copy failed; retrying at the next scan");
                Found::Unfetched
            }
        };
        if pass.reads_all || found != Found::Here {
            pass.files.insert(digest, found);
        }
        // This waits for the network and the disk. A rest after each file would make a new server wait 10 times as long.
        self.working_since = Stopwatch::start();
        self.sleep(Duration::ZERO).map(|()| found)
    }
}
