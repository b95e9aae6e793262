//! Proofs of results. Unlike those of usage, they have the verdicts of re-executions.

use std::collections::VecDeque;

use grey_api::{ErrorCode, Problem};
use grey_core::{TaskId, VerdictLeaf};
use grey_proof::Proof;

use super::prover::{Prover, ReportProof};
use crate::history::records::{Records, Unjudged};
use crate::history::reports::Attempt;
use crate::problems::unreadable;

/// The reports whose part of a proof is kept. Those of several workers alternate within an array.
const PROOFS_KEPT: usize = 64;

/// Builds the proofs of one request.
pub struct ResultProofs<'a> {
    prover: &'a Prover,
    records: &'a Records,
    reports: VecDeque<(u64, ReportProof)>,
    unjudged: Unjudged,
}

impl<'a> ResultProofs<'a> {
    pub fn new(prover: &'a Prover, records: &'a Records) -> ResultProofs<'a> {
        ResultProofs { prover, records, reports: VecDeque::new(), unjudged: Unjudged::default() }
    }

    /// A proof for a bundle, with all verdicts.
    pub(crate) async fn bundled(&mut self, task: TaskId, attempt: &Attempt) -> Result<Proof, Problem> {
        let verdicts = self.verdicts(task, attempt).await?;
        self.proof(attempt, &verdicts).await
    }

    /// A proof by itself. Released verifiers refuse one with verdicts, so it has only contradictions.
    pub async fn single(mut self, task: TaskId, attempt: &Attempt) -> Result<Proof, Problem> {
        let mut verdicts = self.verdicts(task, attempt).await?;
        verdicts.retain(|leaf| leaf.record().is_contradiction());
        self.proof(attempt, &verdicts).await
    }

    async fn verdicts(&mut self, task: TaskId, attempt: &Attempt) -> Result<Vec<VerdictLeaf>, Problem> {
        let control = &self.prover.control;
        let may_lack_some = || attempt.report.index < control.gap.borrow().index;
        if may_lack_some() {
            control.wait_for_missing_history().await?;
        }
        if may_lack_some() {
            let detail = format!("this server lacks records that may contradict the result of task {task}");
            let problem = Problem::new(ErrorCode::Unavailable, detail);
            return Err(problem.hint("try again when the other servers are reachable").retry_after_ms(5_000));
        }
        let signed = attempt.origin().map_or(task, |origin| origin.attempt.task);
        self.records.verdicts_about(signed, &mut self.unjudged).map_err(|error| unreadable(&error))
    }

    async fn proof(&mut self, attempt: &Attempt, verdicts: &[VerdictLeaf]) -> Result<Proof, Problem> {
        let pointer = attempt.found.pointer;
        let kept = self
            .reports
            .iter()
            .find(|(position, shared)| *position == pointer.position && shared.covers(verdicts));
        if let Some((_, shared)) = kept {
            return shared.judged(self.prover, pointer.leaf, verdicts);
        }
        let shared = ReportProof::covering(self.prover, attempt.report.clone(), verdicts).await?;
        let proof = shared.judged(self.prover, pointer.leaf, verdicts);
        self.reports.truncate(PROOFS_KEPT - 1);
        self.reports.push_front((pointer.position, shared));
        proof
    }
}
