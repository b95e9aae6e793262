//! The statements behind a report. The worker that signs, the leader that checks and the server that proves share
//! these functions, so their results cannot differ.

use grey_proof::provenance::ManifestSalts;
use grey_proof::{
    AttemptLeaves, AttemptStatement, Digest, DigestBuilder, ExecutionContext, ExecutionStatement,
    ExecutionStatementV2, LeafSalts, ProofError, ReportHeader, StatementEncoder, StatementLeaves, USER_FLAG,
    merkle_root, seal_exec_key,
};

use super::attempt::{AttemptResult, Finished};
use super::certified_tier::CertifiedTier;
use super::history::{ReportRecord, ReportedRun, RunContext};
use super::ids::TaskId;

/// The version of the statements under a report's root.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum StatementVersion {
    #[default]
    V1,
    /// Since level 16. The statement of an attempt with a manifest has version 3, whose leaves are
    /// of the same form.
    V2,
}

/// The signer of a report, which all its statements have in common.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Signer {
    pub cluster: Digest,
    pub node: Digest,
    pub certificate: Digest,
    /// The tier and the owner that the certificate names.
    pub tier: CertifiedTier,
}

/// The statement of attempt `offset` of a run. `None` past its end.
pub fn statement(
    signer: &Signer,
    context: &RunContext,
    run: &Finished,
    offset: u32,
) -> Option<ExecutionStatement> {
    let usage = run.usage.get(offset as usize)?;
    let (assignment_term, assignment_index) = *context.assigned.get(offset as usize)?;
    let task = TaskId(run.tasks.first.0.checked_add(u64::from(offset))?);
    let manifest = run.result.manifest();
    Some(ExecutionStatement {
        cluster: signer.cluster,
        tenant: context.tenant.as_ref().to_owned(),
        job_id: context.job.0,
        task_id: task.0,
        attempt_epoch: run.epoch.0,
        worker_id: signer.node,
        executor: context.executor.name().to_owned(),
        sandbox_level: run.result.sandbox.name().to_owned(),
        tier: String::from(&*signer.tier),
        exec_key: context.exec_key_of(offset),
        result_hash: manifest.result_hash().ok()?,
        outcome: manifest.outcome_class,
        exit_code: manifest.exit_code,
        started_at_ms: usage.started_at_ms,
        completed_at_ms: usage.completed_at_ms(),
        duration_us: usage.duration_us,
        cpu_time_us: usage.cpu_time_us,
        peak_memory_bytes: usage.peak_memory_bytes,
        usage_source: run.result.usage_source.name().to_owned(),
        certificate: signer.certificate,
        assignment_term,
        assignment_index,
    })
}

/// A run of a report, wherever its context is stored.
#[derive(Clone, Copy)]
pub(crate) struct StatedRun<'a> {
    /// Unset for attempts without statements.
    pub(crate) context: Option<&'a RunContext>,
    pub(crate) finished: &'a Finished,
}

impl<'a> From<&'a ReportedRun> for StatedRun<'a> {
    fn from(run: &'a ReportedRun) -> StatedRun<'a> {
        StatedRun { context: run.context.as_ref(), finished: &run.finished }
    }
}

/// Leaves of version 1. A run without context has no statements, so its leaves are hashes of nothing.
fn leaves_v1<'a>(
    signer: &Signer,
    salt: &[u8; 32],
    runs: impl Iterator<Item = StatedRun<'a>>,
) -> Result<Vec<Digest>, ProofError> {
    let mut leaves = StatementLeaves::new(salt);
    let mut encoder = StatementEncoder::default();
    let mut stated: Option<ExecutionStatement> = None;
    let mut last: Option<StatedRun<'_>> = None;
    for run in runs {
        if !last.is_some_and(|last| is_alike(last, run)) {
            stated = None;
        }
        last = Some(run);
        for offset in 0..run.finished.tasks.count {
            if let Some(context) = run.context {
                restate(&mut stated, signer, context, run.finished, offset);
            }
            leaves.push(match &stated {
                Some(statement) => encoder.encode(statement)?,
                None => &[],
            });
        }
    }
    Ok(leaves.finish())
}

/// Whether the statements of two runs differ only in the fields that [`restate`] changes.
fn is_alike(one: StatedRun<'_>, other: StatedRun<'_>) -> bool {
    match (one.context, other.context) {
        (Some(context), Some(others)) => {
            context.tenant == others.tenant
                && context.executor == others.executor
                && one.finished.result == other.finished.result
        }
        _ => false,
    }
}

/// Changes a statement into that of another attempt, of the same run or a similar one. Only a few fields differ, and
/// building the rest again for each attempt would cost more than hashing it.
fn restate(
    stated: &mut Option<ExecutionStatement>,
    signer: &Signer,
    context: &RunContext,
    run: &Finished,
    offset: u32,
) {
    let (Some(previous), Some(usage), Some(assigned)) =
        (stated.as_mut(), run.usage.get(offset as usize), context.assigned.get(offset as usize))
    else {
        *stated = statement(signer, context, run, offset);
        return;
    };
    previous.job_id = context.job.0;
    previous.attempt_epoch = run.epoch.0;
    previous.task_id = run.tasks.first.0.saturating_add(u64::from(offset));
    previous.started_at_ms = usage.started_at_ms;
    previous.completed_at_ms = usage.completed_at_ms();
    previous.duration_us = usage.duration_us;
    previous.cpu_time_us = usage.cpu_time_us;
    previous.peak_memory_bytes = usage.peak_memory_bytes;
    previous.exec_key = context.exec_key_of(offset);
    (previous.assignment_term, previous.assignment_index) = *assigned;
}

/// The leaves of a report in order: for each attempt the salted hash of its statement.
///
/// # Errors
/// When a number or a time is above its limit.
pub fn leaves(
    signer: &Signer,
    version: StatementVersion,
    salt: &[u8; 32],
    runs: &[ReportedRun],
) -> Result<Vec<Digest>, ProofError> {
    leaves_of(signer, version, salt, runs.iter().map(StatedRun::from))
}

/// [`leaves`] of runs with contexts from elsewhere.
pub(crate) fn leaves_of<'a>(
    signer: &Signer,
    version: StatementVersion,
    salt: &[u8; 32],
    runs: impl Iterator<Item = StatedRun<'a>>,
) -> Result<Vec<Digest>, ProofError> {
    match version {
        StatementVersion::V1 => leaves_v1(signer, salt, runs),
        StatementVersion::V2 => signer.leaves_v2(salt, runs),
    }
}

/// The Merkle root that a report's signature covers.
///
/// # Errors
/// As [`leaves`].
pub fn report_root(
    signer: &Signer,
    version: StatementVersion,
    salt: &[u8; 32],
    runs: &[ReportedRun],
) -> Result<Digest, ProofError> {
    Ok(merkle_root(&leaves(signer, version, salt, runs)?))
}

/// Statements of version 2.
impl Signer {
    /// Leaves of version 2. Attempts without a context have no statements, as in version 1.
    fn leaves_v2<'a>(
        &self,
        salt: &[u8; 32],
        runs: impl Iterator<Item = StatedRun<'a>>,
    ) -> Result<Vec<Digest>, ProofError> {
        let mut leaves = AttemptLeaves::new(salt);
        let mut contexts = Contexts { signer: self, known: Vec::new() };
        let mut hashed: Option<(&AttemptResult, Digest)> = None;
        for StatedRun { context, finished } in runs {
            let result_hash = match hashed {
                Some((result, hash)) if *result == finished.result => Some(hash),
                _ => finished.result.manifest().result_hash().ok(),
            };
            hashed = result_hash.map(|hash| (&finished.result, hash));
            let Some((context, result_hash)) = context.zip(result_hash) else {
                (0..finished.tasks.count).for_each(|_| leaves.push_unknown());
                continue;
            };
            let digest = contexts.digest(context, finished)?;
            for offset in 0..finished.tasks.count {
                match attempt(context, finished, offset, result_hash) {
                    Some(attempt) => match finished.manifests.get(offset as usize) {
                        Some(manifest) => {
                            let of_leaf = |index| ManifestSalts::of(salt, index).seal(manifest).leaf_salt();
                            leaves.push_with_salt(
                                &attempt,
                                &context.exec_key_of(offset),
                                &digest,
                                of_leaf,
                            )?;
                        }
                        None => leaves.push(&attempt, &context.exec_key_of(offset), &digest)?,
                    },
                    None => leaves.push_unknown(),
                }
            }
        }
        Ok(leaves.finish())
    }

    /// The statement of attempt `offset` of a run, which is leaf `index` of a report with this salt. `None` past the
    /// run's end.
    pub fn statement_v2(
        &self,
        (salt, index): (&[u8; 32], u32),
        context: &RunContext,
        run: &Finished,
        offset: u32,
    ) -> Option<ExecutionStatementV2> {
        let salts = LeafSalts::of(salt, index);
        Some(ExecutionStatementV2 {
            attempt: attempt(context, run, offset, run.result.manifest().result_hash().ok()?)?,
            sealed_exec_key: seal_exec_key(&salts.exec_key, &context.exec_key_of(offset)),
            context: self.context_v2(context, run),
        })
    }

    fn context_v2(&self, context: &RunContext, run: &Finished) -> ExecutionContext {
        let mut executor = run
            .result
            .flags()
            .fold(context.executor.name().to_owned(), |text, flag| text + "+" + flag.name());
        executor.extend(
            run.result.added.run_as.as_ref().map(|user| format!("+{USER_FLAG}{}", user.as_variable())),
        );
        ExecutionContext {
            certificate: self.certificate,
            cluster: self.cluster,
            executor,
            sandbox_level: run.result.sandbox.name().to_owned(),
            tenant: context.tenant.as_ref().to_owned(),
            tier: String::from(&*self.tier),
            usage_source: run.result.usage_source.name().to_owned(),
            worker_id: self.node,
        }
    }
}

fn attempt(
    context: &RunContext,
    run: &Finished,
    offset: u32,
    result_hash: Digest,
) -> Option<AttemptStatement> {
    let usage = run.usage.get(offset as usize)?;
    let (assignment_term, assignment_index) = *context.assigned.get(offset as usize)?;
    Some(AttemptStatement {
        job_id: context.job.0,
        task_id: run.tasks.first.0.checked_add(u64::from(offset))?,
        attempt_epoch: run.epoch.0,
        started_at_ms: usage.started_at_ms,
        duration_us: usage.duration_us,
        cpu_time_us: usage.cpu_time_us,
        peak_memory_bytes: usage.peak_memory_bytes,
        assignment_term,
        assignment_index,
        result_hash,
    })
}

/// The digests of the contexts of a report. The runs of several tenants may alternate.
struct Contexts<'a> {
    signer: &'a Signer,
    /// The last contexts, each with a run that has it.
    known: Vec<(&'a RunContext, &'a Finished, Digest)>,
}

impl<'a> Contexts<'a> {
    /// More tenants than alternate on one worker.
    const MAX_KNOWN: usize = 16;

    fn digest(&mut self, context: &'a RunContext, run: &'a Finished) -> Result<Digest, ProofError> {
        let found = self.known.iter().find(|(known, of, _)| {
            (known.executor, of.result.sandbox, of.result.usage_source)
                == (context.executor, run.result.sandbox, run.result.usage_source)
                && of.result.has_undeclared_reads() == run.result.has_undeclared_reads()
                && of.result.added.influences == run.result.added.influences
                && of.result.added.run_as == run.result.added.run_as
                && known.tenant == context.tenant
        });
        if let Some((.., digest)) = found {
            return Ok(*digest);
        }
        let digest = self.signer.context_v2(context, run).digest()?;
        if self.known.len() == Self::MAX_KNOWN {
            self.known.clear();
        }
        self.known.push((context, run, digest));
        Ok(digest)
    }
}

/// The header that a report's signature covers, rebuilt from the report's record.
pub fn report_header(cluster: Digest, record: &ReportRecord, leaf_count: u32) -> ReportHeader {
    ReportHeader {
        cluster,
        worker_id: record.node,
        certificate: record.certificate,
        incarnation: record.incarnation,
        sequence: record.sequence,
        leaf_count,
        root: record.signed.root,
    }
}

/// The entry of a report in the cluster's log: a digest over the signed header and the signature.
pub(crate) fn report_digest(cluster: Digest, record: &ReportRecord, leaf_count: u32) -> Digest {
    grey_proof::report_digest(&report_header(cluster, record, leaf_count), &record.signed.signature)
        .unwrap_or_else(|_| DigestBuilder::domain("grey/report/unstatable").finish())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
    use grey_proof::{leaf_salt, statement_leaf};
    use proptest::prelude::*;

    use super::*;
    use crate::model::{
        AttemptResult, Content, Epoch, ExecutorKind, JobId, Outcome, SandboxLevel, TaskRange, Usage,
        UsageSource,
    };

    /// The ranges are small, so that neighbours are often equal.
    fn run() -> impl Strategy<Value = ReportedRun> {
        let numbers = (0..2u64, 0..2u8, 1..3u32, 0..3u32, prop::option::of(0..2u32));
        let texts = (any::<bool>(), any::<bool>(), any::<bool>(), prop::bool::weighted(0.9));
        (numbers, texts).prop_map(|((job, code, epoch, count, first_item), (tenant, noop, output, known))| {
            let result = AttemptResult {
                outcome: Outcome::Exited(code),
                sandbox: SandboxLevel::None,
                usage_source: UsageSource::None,
                stdout: if output { Content::Inline(b"text".to_vec()) } else { Content::EMPTY },
                stderr: Content::EMPTY,
                files: Vec::new(),
                message: String::new(),
                added: crate::ResultFields {
                    influences: (job == 1).then_some(crate::Influences::ENTERED),
                    ..Default::default()
                },
            };
            let context = RunContext {
                job: JobId(job),
                tenant: if tenant { "one" } else { "other" }.into(),
                executor: if noop { ExecutorKind::Noop } else { ExecutorKind::Process },
                exec_key: Digest::of(&[code]),
                first_item,
                assigned: (0..count).map(|number| (1, u64::from(number))).collect(),
            };
            let usage = |number| Usage { started_at_ms: number, duration_us: number, ..Usage::default() };
            let finished = Finished {
                tasks: TaskRange { first: TaskId(job + 7), count },
                epoch: Epoch(epoch),
                result,
                usage: (0..u64::from(count)).map(usage).collect(),
                manifests: Vec::new(),
            };
            ReportedRun { context: known.then_some(context), finished }
        })
    }

    proptest! {
        #[test]
        fn report_leaves_match_individually_hashed_statements(runs in prop::collection::vec(run(), 0..6)) {
            let signer = Signer { cluster: Digest::of(b"c"), node: Digest::of(b"n"), certificate: Digest::of(b"x"), tier: "software".into() };
            let mut alone = Vec::new();
            for run in &runs {
                for offset in 0..run.finished.tasks.count {
                    let mut bytes = Vec::new();
                    if let Some(context) = &run.context {
                        statement(&signer, context, &run.finished, offset).unwrap().encode_v1(&mut bytes).unwrap();
                    }
                    alone.push(statement_leaf(&leaf_salt(&[7; 32], u32::try_from(alone.len()).unwrap()), &bytes));
                }
            }
            prop_assert_eq!(leaves(&signer, StatementVersion::V1, &[7; 32], &runs).unwrap(), alone);
        }

        #[test]
        fn report_leaves_of_version_2_match_individually_hashed_statements(
            runs in prop::collection::vec(run(), 0..12),
        ) {
            let signer = Signer { cluster: Digest::of(b"c"), node: Digest::of(b"n"), certificate: Digest::of(b"x"), tier: "software".into() };
            let leaves = leaves(&signer, StatementVersion::V2, &[7; 32], &runs).unwrap();
            let mut at = 0;
            for run in &runs {
                for offset in 0..run.finished.tasks.count {
                    let index = u32::try_from(at).unwrap();
                    if let Some(context) = &run.context {
                        let place = (&[7; 32], index);
                        let statement = signer.statement_v2(place, context, &run.finished, offset).unwrap();
                        let salt = LeafSalts::of(&[7; 32], index).statement;
                        prop_assert_eq!(leaves[at], statement.leaf(&salt).unwrap());
                    }
                    at += 1;
                }
            }
            prop_assert_eq!(leaves.len(), at);
        }
    }
}
