//! The end of a verification: its verdict, and after a difference the vote on which worker is wrong.

use std::collections::BTreeSet;

use grey_proof::{Digest, leaf_hash};
use serde::{Deserialize, Serialize};

use super::marks::Mark;
use super::party::Party;
use super::reputation::Evidence;
use super::rows::{Verification, depends_on_task_alone};
use crate::model::{
    Answer, ComparedResult, Effect, Event, EventKind, Findings, HistoryRecord, JobId, Rejection, TaskId,
    TaskSpec, Verdict, VerdictLeaf, limits,
};
use crate::state::{Stop, Transaction, refuse};
use crate::workers::Worker;

/// The parties in a vote. All but one have to agree.
const VOTERS: usize = 4;

/// Ends a verification whose re-executions cannot start.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AbandonVerification {
    pub task: TaskId,
    /// The reason, for people; at most [`limits::MESSAGE_BYTES`] bytes.
    pub reason: String,
}

impl Verification {
    /// Whether results differ, and none of them depends on the speed, the memory or the programs of its worker.
    fn is_disputed(&self) -> bool {
        self.results.iter().any(|result| result.result_hash != self.first.result_hash)
            && self.all_results().all(|result| depends_on_task_alone(result.outcome, false))
    }

    /// The node without which the results of a disputed task are all equal.
    fn dissenter(&self) -> Option<Digest> {
        self.all_results().map(|result| result.node).find(|node| {
            let others = self.all_results().filter(|other| other.node != *node);
            others.map(|other| other.result_hash).collect::<BTreeSet<_>>().len() == 1
        })
    }
}

impl Transaction<'_> {
    pub(crate) fn abandon_verification(&mut self, body: AbandonVerification) -> Result<Answer, Stop> {
        if body.reason.len() > limits::MESSAGE_BYTES {
            return refuse("reason", "is too long", limits::MESSAGE_BYTES as u64);
        }
        let is_requested = self.rows.requested_verifications.contains(&body.task);
        let row = self.rows.verifications.get(&body.task).filter(|_| is_requested);
        let row = row.cloned().ok_or(Rejection::UnknownTask(body.task))?;
        self.rows.requested_verifications.remove(&body.task);
        self.conclude(row, (Verdict::Inconclusive, body.reason), None)?;
        Ok(Answer::Done)
    }

    /// The verification of a task that waits for a job. It may have expired, or a request may have replaced it.
    fn waiting_for(&self, task: TaskId, job: JobId) -> Option<Verification> {
        self.rows.verifications.get(&task).filter(|row| row.started == Some(job)).cloned()
    }

    /// Notes the result of a re-execution, which has this job and this specification.
    pub(super) fn note_check(
        &mut self,
        task: TaskId,
        job: JobId,
        (result, owner): (ComparedResult, Option<&str>),
        spec: &TaskSpec,
    ) -> Result<(), Stop> {
        let Some(mut row) = self.waiting_for(task, job) else { return Ok(()) };
        let ends_with_job = self.old_rules().keeps_verdicts_in_rows();
        row.results.push(result);
        if let Some(owner) = owner.filter(|_| !ends_with_job) {
            row.added.owners.get_or_insert_default().push((result.node, owner.to_owned()));
        }
        if self.rows.base.sampling().is_some() {
            // A withdrawal finds only the rows of earlier entries.
            self.keep_reputation(result.node, owner);
        }
        if ends_with_job || row.missing() > 0 {
            self.rows.verifications.insert(task, row);
            return Ok(());
        }
        let judged = row.judge(false);
        let Some((evidence, parties)) = self.vote_on(&row, spec) else {
            return self.conclude(row, judged, None);
        };
        let dissenter = row.dissenter();
        if dissenter.is_some() && row.results.len() + 1 < VOTERS {
            // The verdict does not wait for the vote, whose workers may never come.
            if row.verdict.is_none() {
                let verdict = self.decide(&mut row, judged)?;
                self.publish_verdict(&row, verdict, None)?;
            }
            (row.reexecutions, row.added.voting) = (row.reexecutions + 1, Some(()));
            self.request_reexecutions(row, String::new());
            return Ok(());
        }
        // No single worker explains a vote without a dissenter.
        let doubted: Vec<Party<'_>> = match dissenter {
            Some(node) => vec![Party::of(node, row.owner_of(node))],
            None => row.parties().collect(),
        };
        if self.withdraw_if_varying(evidence.group, &doubted, parties) {
            let varying = self.verified_job_mut(row.job)?.added.varying.get_or_insert_default();
            varying.truncate(limits::EVIDENCE - 1);
            varying.insert(0, evidence.group);
            return self.conclude(row, judged, None);
        }
        if let Some(node) = dissenter {
            self.accuse(node, row.owner_of(node), evidence);
        }
        self.conclude(row, judged, dissenter)
    }

    /// If the results call for a vote: the evidence that it can give, and the number of parties that could take part.
    fn vote_on(&self, row: &Verification, spec: &TaskSpec) -> Option<(Evidence, usize)> {
        let state = self.rows.base;
        let group = state.sampling().and(row.added.facts.as_ref()).filter(|facts| facts.is_evidence)?.group;
        let of_job = self.rows.verified_jobs.get(&row.job).filter(|_| row.is_disputed())?;
        if of_job.added.varying.as_ref().is_some_and(|groups| groups.contains(&group)) {
            return None;
        }
        let present = state.checkers(of_job.tenant, spec).filter(|worker| worker.usable_slots() > 0);
        let parties: BTreeSet<Party<'_>> = present.map(Worker::party).chain(row.parties()).collect();
        let evidence =
            Evidence { tenant: of_job.tenant, job: row.job, group, task: row.first.task, count: 1 };
        (parties.len() >= VOTERS).then_some((evidence, parties.len()))
    }

    /// Gives a row its verdict, unless it has one. A contradicted result stays so.
    fn decide(&mut self, row: &mut Verification, judged: (Verdict, String)) -> Result<Verdict, Stop> {
        if let Some(verdict) = row.verdict {
            return Ok(verdict);
        }
        let task = row.first.task;
        let was_contradicted = row.tasks_with_result().any(|task| self.has_mark(task, Mark::Contradicted));
        let (verdict, reason) = match was_contradicted && judged.0 != Verdict::NotReproducible {
            true => (Verdict::NotReproducible, "an earlier re-execution had another result".to_owned()),
            false => judged,
        };
        let verdicts = &mut self.verified_job_mut(row.job)?.verdicts;
        if row.is_awaited() {
            verdicts.remove(None);
        }
        if verdict.is_counted(row.added.sample.is_some()) {
            verdicts.add(Some(verdict));
        }
        (row.verdict, row.reason) = (Some(verdict), reason);
        let kind = EventKind::Verified { task, verdict };
        self.effects.push(Effect::Event(Event { index: self.index, job: row.job, kind }));
        Ok(verdict)
    }

    fn conclude(
        &mut self,
        mut row: Verification,
        judged: (Verdict, String),
        outvoted: Option<Digest>,
    ) -> Result<(), Stop> {
        let verdict = self.decide(&mut row, judged)?;
        if self.old_rules().keeps_verdicts_in_rows() {
            self.rows.verifications.insert(row.first.task, row);
            return Ok(());
        }
        self.publish_verdict(&row, verdict, outvoted)?;
        if verdict == Verdict::Reproduced
            && let Some(reputation) = self.rows.reputations.get_mut(&row.first.node)
        {
            reputation.reproduced = reputation.reproduced.saturating_add(1);
        }
        self.rows.verifications.remove(&row.first.task);
        self.uncount_verified(row.job, 1)?;
        self.drop_unused_job(row.job);
        Ok(())
    }

    /// Appends a verdict to the log, and takes a contradicted result out of the cache.
    pub(crate) fn publish_verdict(
        &mut self,
        row: &Verification,
        verdict: Verdict,
        outvoted: Option<Digest>,
    ) -> Result<(), Stop> {
        let findings = Findings { outvoted, ..row.findings() };
        if verdict == Verdict::NotReproducible {
            row.tasks_with_result().for_each(|task| self.set_mark(task, Mark::Contradicted, true));
        }
        let position = self.rows.meta.log.size();
        let leaf = VerdictLeaf { position, job: row.job, task: row.first.task, verdict, findings };
        let bytes = leaf.record().encode().map_err(|_| Stop::Bug("a verdict's number is out of range"))?;
        let hashes = self.rows.meta.log.append(leaf_hash(&bytes));
        self.effects.push(Effect::LogGrew { position, hashes });
        self.effects.push(Effect::History(HistoryRecord::Verdict(Box::new(leaf))));
        Ok(())
    }

    /// At the end of a job, ends the verifications that still wait for it, and notes the end for its own ones.
    pub(crate) fn settle_verifications(&mut self, job: JobId, ended_at_ms: u64) -> Result<(), Stop> {
        let mut verified = Vec::new();
        if let Some(task) = self.rows.reexecutions.get(&job).copied() {
            self.rows.reexecutions.remove(&job);
            verified.push(task);
        } else if let Some(batch) = self.rows.check_batches.get(&job).cloned() {
            self.rows.check_batches.remove(&job);
            verified = batch;
        }
        for task in verified {
            let Some(row) = self.waiting_for(task, job) else { continue };
            let judged = row.judge(self.old_rules().blames_refused_inputs());
            self.conclude(row, judged, None)?;
        }
        let Some(row) = self.rows.verified_jobs.get_mut(&job) else { return Ok(()) };
        row.ended_at_ms = Some(ended_at_ms);
        let tasks = row.tasks;
        self.renew_marks(tasks, ended_at_ms);
        if self.old_rules().keeps_verdicts_in_rows() {
            self.free_unused_rows(job)?;
        }
        self.drop_unused_job(job);
        Ok(())
    }
}
