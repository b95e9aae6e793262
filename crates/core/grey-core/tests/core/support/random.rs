//! Random commands that are often valid.

use grey_core::{
    AbandonVerification, Abilities, Ability, AdmitNode, AppraiseNode, AttemptId, BlobReference, Cancel,
    Command, Content, CordonNode, CreateJoinToken, CreateTenant, CreateToken, DeleteContent, EnrolFounder,
    Entry, Epoch, FinishSecretsKey, Finished, FlowSubmission, ForgetNode, GroupSubmission, IdempotencyKey,
    JobId, JobWebhook, JoinTokenRow, LockSecrets, LoseWorker, NodeRole, NodeStanding, NodeVersion, Outcome,
    QuotaResource, RaiseFeatureLevel, RateLimit, Recover, RecoverySource, ReleaseStorage, RemoveSecret,
    RenewNode, ReplaceSecretsKey, Retained, Retries, RevokeJoinToken, RevokeToken, Revoked, SandboxLevel,
    SetIsolation, SetIssuingAuthority, SetNetwork, SetNodeAddress, SetNodeStanding, SetNodeVersion,
    SetResourceQuota, SetRetention, SetSecret, SetServiceHalfLife, SetSpare, SetTenantQuota,
    SetTenantSuspended, SetTrustPolicy, StageSubmission, StartVerification, State, StoredBytes, Submit,
    SuspectWorker, Target, TaskId, TaskNetwork, TaskRange, TaskSecrets, TaskTree, TenantId, Tier, TokenRole,
    TokenRow, VerifyTask, Worker, WorkerId, plan,
};
use grey_proof::Digest;
use proptest::prelude::*;

use super::{
    TENANT, announce, announcement, appraisal, automation, blob, bootstrap, compared, finished, mounting,
    new_node, random_contact, random_sharing, random_uploads, report, sealed, secrets_key, spec, submit,
};

/// A random step. Its numbers select rows of the state at the time of the step.
#[derive(Debug, Clone)]
pub enum Step {
    Submit { groups: Vec<(u8, u8)>, key: Option<u8>, tenant: u32 },
    Register { node: u8, restart: bool, hold: u8, slots: u8 },
    Plan { budget: u8 },
    Stale { task: u8, count: u8, worker: u8, epoch: u8 },
    Report { worker: u8, start: u8, finish: u8, outcome: u8, wrong_epoch: bool, again: bool },
    Cancel { job: bool, number: u8, tenant: u32 },
    Revoke { worker: u8, chance: u8 },
    Suspect { worker: u8, suspected: bool },
    Lose { worker: u8, late: bool },
    Quarantine { worker: u8, ordered: Option<bool> },
    Timeout { job: bool, number: u8, tenant: u32, timeout_ms: u64 },
    Identity { kind: u8, seed: u8, other: u8, late_ms: u64 },
    Quota { tenant: u32, limited: u8, amount: Option<u8> },
    Storage { kind: u8, number: u8, ms: u64 },
    Upload { kind: u8, tenant: u32, number: u8, ms: u64 },
    Verify { kind: u8, number: u8, count: u8 },
    Appraise { node: u8, tier: u8 },
    Secret { kind: u8, tenant: u32, name: u8, key: u8 },
    Schedule { kind: u8, name: u8, number: u8 },
    Webhook { number: u8, kind: u8 },
    Contact { kind: u8, worker: u8, ms: u64 },
    Share { kind: u8, number: u8 },
    Tick { ms: u32 },
}

pub fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        4 => (proptest::collection::vec((any::<u8>(), 1u8..20), 0..4), proptest::option::of(0u8..4), 1u32..4)
            .prop_map(|(groups, key, tenant)| Step::Submit { groups, key, tenant }),
        2 => (0u8..3, any::<bool>(), any::<u8>(), 0u8..40)
            .prop_map(|(node, restart, hold, slots)| Step::Register { node, restart, hold, slots }),
        4 => (1u8..).prop_map(|budget| Step::Plan { budget }),
        1 => (any::<u8>(), any::<u8>(), 0u8..4, 0u8..4)
            .prop_map(|(task, count, worker, epoch)| Step::Stale { task, count, worker, epoch }),
        6 => (0u8..4, any::<u8>(), any::<u8>(), any::<u8>(), proptest::bool::weighted(0.1), proptest::bool::weighted(0.1))
            .prop_map(|(worker, start, finish, outcome, wrong_epoch, again)| {
                Step::Report { worker, start, finish, outcome, wrong_epoch, again }
            }),
        2 => (any::<bool>(), any::<u8>(), 1u32..4).prop_map(|(job, number, tenant)| Step::Cancel { job, number, tenant }),
        1 => (0u8..4, any::<u8>()).prop_map(|(worker, chance)| Step::Revoke { worker, chance }),
        1 => (0u8..4, any::<bool>()).prop_map(|(worker, suspected)| Step::Suspect { worker, suspected }),
        1 => (0u8..4, proptest::bool::weighted(0.2)).prop_map(|(worker, late)| Step::Lose { worker, late }),
        1 => (0u8..4, proptest::option::of(any::<bool>()))
            .prop_map(|(worker, ordered)| Step::Quarantine { worker, ordered }),
        1 => (any::<bool>(), any::<u8>(), 1u32..4, 0u64..90_000)
            .prop_map(|(job, number, tenant, timeout_ms)| Step::Timeout { job, number, tenant, timeout_ms }),
        3 => (0u8..16, 0u8..4, 0u8..6, 0u64..3_000)
            .prop_map(|(kind, seed, other, late_ms)| Step::Identity { kind, seed, other, late_ms }),
        1 => (0u32..4, any::<u8>(), proptest::option::of(0u8..12))
            .prop_map(|(tenant, limited, amount)| Step::Quota { tenant, limited, amount }),
        1 => (0u8..4, any::<u8>(), 0u64..20_000).prop_map(|(kind, number, ms)| Step::Storage { kind, number, ms }),
        4 => (0u8..12, 1u32..3, any::<u8>(), 0u64..20_000)
            .prop_map(|(kind, tenant, number, ms)| Step::Upload { kind, tenant, number, ms }),
        2 => (0u8..4, any::<u8>(), 0u8..4).prop_map(|(kind, number, count)| Step::Verify { kind, number, count }),
        1 => (0u8..5, 0u8..8).prop_map(|(node, tier)| Step::Appraise { node, tier }),
        2 => (0u8..12, 1u32..4, 0u8..3, 0u8..12)
            .prop_map(|(kind, tenant, name, key)| Step::Secret { kind, tenant, name, key }),
        3 => (0u8..12, 0u8..3, any::<u8>()).prop_map(|(kind, name, number)| Step::Schedule { kind, name, number }),
        1 => (any::<u8>(), 0u8..4).prop_map(|(number, kind)| Step::Webhook { number, kind }),
        4 => (0u8..15, 0u8..4, 0u64..60_000).prop_map(|(kind, worker, ms)| Step::Contact { kind, worker, ms }),
        8 => (0u8..16, any::<u8>()).prop_map(|(kind, number)| Step::Share { kind, number }),
        1 => any::<u32>().prop_map(|ms| Step::Tick { ms }),
    ]
}

/// The entry of a step in a state.
pub fn entry_for(state: &State, step: &Step, number: u64) -> Entry {
    let command = match step {
        Step::Submit { groups, key, tenant } => {
            let body = with_secrets(state, random_submit(groups, *key, *tenant));
            let is_newest = state.feature_level() >= 19;
            Command::Submit(if is_newest { automation::with_dependencies(state, body) } else { body })
        }
        Step::Register { node, restart, hold, slots } => {
            random_register(state, *node, *restart, *hold, *slots)
        }
        Step::Plan { budget } => Command::Plan(plan(state, u32::from(*budget))),
        Step::Stale { task, count, worker, epoch } => Command::Plan(grey_core::Plan {
            version: 1,
            placements: vec![grey_core::Placement {
                worker: WorkerId(u32::from(*worker)),
                tasks: TaskRange { first: TaskId(u64::from(*task)), count: u32::from(*count) },
                epoch: Epoch(u32::from(*epoch)),
            }],
        }),
        Step::Report { .. } => random_report(state, step),
        Step::Cancel { job, number, tenant } => {
            let target = target(state, *job, *number);
            let cancel = Cancel { tenant: TenantId(*tenant), target, wall_ms: 1_800_000_000_000 };
            let by = grey_core::Canceller { name: (number / 200).to_string(), uid: None };
            match *number >= 128 && state.feature_level() >= grey_core::LAB_LEVEL {
                true => Command::CancelBy(grey_core::CancelBy { cancel, by }),
                false => Command::Cancel(cancel),
            }
        }
        Step::Revoke { worker, chance } => {
            let workers: Vec<WorkerId> = state.workers().keys().copied().collect();
            let Some(worker) = pick(&workers, *worker) else {
                return Entry { time_ms: state.meta().time_ms, command: Command::Tick };
            };
            let mut attempts = held_by(state, worker);
            attempts.retain(|attempt| (attempt.task.0 as u8).wrapping_mul(91) < *chance);
            let incarnation = state.workers()[&worker].incarnation;
            Command::Revoked(Revoked { worker, incarnation, attempts })
        }
        Step::Suspect { worker, suspected } => match pick_worker(state, *worker) {
            Some((worker, row)) => Command::SuspectWorker(SuspectWorker {
                worker,
                incarnation: row.incarnation,
                session: row.session,
                suspected: *suspected,
            }),
            None => Command::Tick,
        },
        Step::Quarantine { worker, ordered } => random_quarantine(state, *worker, *ordered),
        Step::Lose { worker, late } => match pick_worker(state, *worker) {
            Some((worker, row)) => Command::LoseWorker(LoseWorker {
                worker,
                incarnation: row.incarnation,
                session: row.session - u64::from(*late),
            }),
            None => Command::Tick,
        },
        Step::Timeout { job, number, tenant, timeout_ms } => {
            Command::ChangeTimeout(grey_core::ChangeTimeout {
                tenant: TenantId(*tenant),
                target: target(state, *job, *number),
                timeout_ms: *timeout_ms,
            })
        }
        Step::Identity { kind, seed, other, late_ms } => random_identity(*kind, *seed, *other, *late_ms),
        // Below its feature level this command halts an earlier version, so the leader never proposes it there.
        Step::Quota { .. } if state.feature_level() < 12 => Command::Tick,
        Step::Quota { tenant, limited, amount } => random_quota(*tenant, *limited, *amount),
        Step::Storage { .. } if state.feature_level() < 13 => Command::Tick,
        Step::Storage { kind, number, ms } => random_storage(*kind, *number, *ms),
        Step::Upload { .. } if state.feature_level() < 36 => Command::Tick,
        Step::Upload { kind, tenant, number, ms } => {
            random_uploads::command(*kind, TenantId(*tenant), *number, *ms)
        }
        Step::Verify { .. } if state.feature_level() < 14 => Command::Tick,
        Step::Verify { kind, number, count } => random_verification(state, *kind, *number, *count),
        Step::Appraise { .. } if state.feature_level() < 15 => Command::Tick,
        Step::Appraise { node, tier } => random_appraisal(*node, *tier),
        Step::Secret { .. } if state.feature_level() < 18 => Command::Tick,
        Step::Secret { kind, tenant, name, key } => random_secret(state, *kind, *tenant, *name, *key),
        Step::Schedule { .. } if state.feature_level() < 19 => Command::Tick,
        Step::Schedule { kind, name, number } => automation::random_schedule(state, *kind, *name, *number),
        Step::Webhook { .. } if state.feature_level() < 19 => Command::Tick,
        Step::Webhook { number, kind } => automation::random_webhook(state, *number, *kind),
        Step::Contact { .. } if state.feature_level() < 35 => Command::Tick,
        Step::Contact { kind, worker, ms } => random_contact::command(state, *kind, *worker, *ms),
        Step::Share { .. } if state.feature_level() < 35 => Command::Tick,
        Step::Share { kind, number } => random_sharing::command(state, *kind, *number),
        Step::Tick { .. } => Command::Tick,
    };
    let level = state.feature_level();
    let command =
        if level < 9 || matches!(step, Step::Share { .. }) { command } else { with_options(command, level) };
    let ms = if let Step::Tick { ms } = step { u64::from(*ms) } else { number };
    Entry { time_ms: state.meta().time_ms + ms, command }
}

fn random_quarantine(state: &State, worker: u8, ordered: Option<bool>) -> Command {
    match (pick_worker(state, worker), ordered) {
        (Some((_, row)), Some(quarantined)) => {
            Command::SetQuarantine(grey_core::SetQuarantine { node: row.node, quarantined })
        }
        (Some((worker, row)), None) => Command::QuarantineWorker(grey_core::QuarantineWorker {
            worker,
            incarnation: row.incarnation,
            session: row.session,
        }),
        (None, _) => Command::Tick,
    }
}

fn random_secret(state: &State, kind: u8, tenant: u32, name: u8, key: u8) -> Command {
    let (tenant, name) = (TenantId(tenant), format!("SECRET_{name}"));
    // Most of them have the same key, so that they are accepted.
    let key = key / 10;
    let next = state.next_secrets_key().map(|row| row.id);
    match kind {
        8 if state.feature_level() < 19 => Command::Tick,
        8 => Command::ReplaceSecretsKey(ReplaceSecretsKey { key: Digest([key + 1; 32]) }),
        9 | 10 if next.is_some() => secrets_key::reencrypted(state, kind == 9),
        11 if next.is_some() => Command::FinishSecretsKey(FinishSecretsKey { key: next.unwrap() }),
        0 | 1 => Command::RemoveSecret(RemoveSecret { tenant, name }),
        2 | 3 => Command::LockSecrets(LockSecrets { key: Digest([key; 32]), is_locked: kind == 2 }),
        _ => {
            let mut secret = sealed(state, tenant, &name, key);
            secret.version -= u64::from(kind == 4);
            secret.key = next.filter(|_| kind == 5).unwrap_or(secret.key);
            Command::SetSecret(Box::new(SetSecret { tenant, name, secret }))
        }
    }
}

/// Gives a secret of the tenant to about 20 % of the groups, if it has one, and some jobs a webhook.
fn with_secrets(state: &State, mut body: Submit) -> Submit {
    let Some((name, _)) = state.secrets_of(body.tenant).next() else { return body };
    let (variables, files) = (vec![name.to_owned()], Vec::new());
    if let Some(group) = body.groups.first_mut().filter(|_| state.feature_level() >= 19) {
        let url = format!("https://{}.example", group.count % 4);
        group.spec.options.webhook =
            (!group.count.is_multiple_of(3)).then(|| JobWebhook { url, secret: name.to_owned() });
    }
    for group in body.groups.iter_mut().filter(|group| group.count.is_multiple_of(5)) {
        group.spec.options.secrets = Some(TaskSecrets { variables: variables.clone(), files: files.clone() });
    }
    body
}

fn random_appraisal(node: u8, tier: u8) -> Command {
    let tiers = [Tier::None, Tier::Software, Tier::MeasuredTpm, Tier::Hardware, Tier::Blocked];
    match tiers.get(usize::from(tier)) {
        Some(tier) => {
            let node = Digest::of(&[node; 32]);
            Command::AppraiseNode(AppraiseNode { node, appraisal: appraisal(*tier) })
        }
        None => Command::SetTrustPolicy(SetTrustPolicy { file: vec![tier], lab: node == 0 }),
    }
}

/// The verification of a task, the start of its re-executions, or its end without them.
fn random_verification(state: &State, kind: u8, number: u8, count: u8) -> Command {
    let requested: Vec<TaskId> = state.requested_verifications().map(|(task, ..)| task).collect();
    let task = pick(&requested, number).unwrap_or(TaskId(u64::from(number % 64)));
    let ended = || state.verification(task).and_then(|row| state.jobs().get(&row.job)).is_none();
    match kind {
        0 => {
            let task = TaskId(u64::from(number % 64));
            let group =
                state.group_of(task).and_then(|(_, group)| Some((group.job, state.jobs().get(&group.job)?)));
            let (job, tasks) = group
                .map_or((JobId(u64::from(number / 8)), TaskRange::single(task)), |(id, job)| {
                    (id, job.info.tasks)
                });
            Command::VerifyTask(VerifyTask {
                tenant: TENANT,
                submitter: "somebody".to_owned(),
                job,
                tasks,
                ended_at_ms: (!count.is_multiple_of(3)).then_some(5_000 + u64::from(number)),
                reexecutions: count.into(),
                first: compared(task, 1 + count % 3, 1),
                added: Default::default(),
            })
        }
        1 if ended() => {
            Command::AbandonVerification(AbandonVerification { task, reason: "no inputs".to_owned() })
        }
        _ if state.feature_level() >= 36 && state.sampling().is_none() => {
            let sampling = Some(grey_core::Sampling { floor_ppm: 500_000, key: [number; 32] });
            Command::SetSampling(grey_core::SetSampling { sampling })
        }
        _ if state.feature_level() >= 36 && !requested.is_empty() => {
            let tasks = &state.check_batches(task, 8).0[0].tasks;
            grey_core::CheckBatch::command(tasks, submit(vec![(spec("again"), 1); tasks.len()]))
        }
        _ => {
            let submission = submit(vec![(spec("again"), 1)]);
            Command::StartVerification(Box::new(StartVerification { task, submission }))
        }
    }
}

/// Adds options to about 33 % of the groups, and to workers with odd node numbers.
fn with_options(mut command: Command, level: u16) -> Command {
    match &mut command {
        Command::Submit(body) => {
            let chosen = body.groups.iter_mut().filter(|group| group.count.is_multiple_of(3));
            chosen.for_each(|group| group.spec.options.stop_grace_ms = Some(group.count.into()));
            if level >= 14 {
                let chosen = body.groups.iter_mut().filter(|group| group.count.is_multiple_of(4));
                chosen.for_each(|group| group.spec.options.reexecutions = Some(1 + group.count as u16 / 8));
            }
            if level >= 36 {
                let chosen = body.groups.iter_mut().filter(|group| group.count % 5 == 1);
                chosen.for_each(|group| group.spec.options.reproducible = Some(()));
            }
            if level >= 36 {
                let chosen = body.groups.iter_mut().filter(|group| group.count % 2 == 1);
                chosen.for_each(|group| group.spec.options.keep_on_cancel = Some(()));
            }
            if level >= 36 {
                let chosen = body
                    .groups
                    .iter_mut()
                    .filter(|group| group.count % 5 == 2)
                    .map(|group| &mut group.spec.options);
                for options in
                    chosen.filter(|options| options.cache.is_none() && options.reexecutions.is_none())
                {
                    (options.api_access, options.grantor) =
                        (Some(()), Some(Box::new(grey_core::OWNER_GRANTOR)));
                }
            }
            if level >= 35 {
                let chosen = body.groups.iter_mut().filter(|group| group.count.is_multiple_of(7));
                chosen.for_each(|group| group.spec.options.disconnect_ms = Some(20_000));
            }
            if level >= 18 {
                let chosen = body.groups.iter_mut().filter(|group| group.count.is_multiple_of(5));
                chosen.for_each(|group| {
                    group.spec = mounting(group.spec.clone(), "data", false);
                    let blob = BlobReference { digest: Digest([group.count as u8; 32]), size_bytes: 1 << 10 };
                    group.spec.options.trees = Some(vec![TaskTree { place: "/opt/env".to_owned(), blob }]);
                });
            }
        }
        Command::RegisterWorker(body) if body.node.0[0] % 2 == 1 => {
            let tolerates = level >= 35;
            body.abilities = Abilities::for_all_options()
                .with(tolerates.then_some(Ability::Tolerance))
                .with((tolerates && body.slots.is_multiple_of(2)).then_some(Ability::Successor))
                .with((level >= 35).then_some(Ability::Interruption))
                .sorted();
            body.labels.insert(0, ("grey.mount/data".to_owned(), "ro one *".to_owned()));
        }
        _ => {}
    }
    command
}

/// A quota of a tenant, or the cluster's default for tenant 0.
fn random_quota(tenant: u32, limited: u8, amount: Option<u8>) -> Command {
    let (limited, unit) = match limited % 7 {
        0 => (QuotaResource::Memory, 1 << 20),
        1 => (QuotaResource::Cpu, 100),
        2 => (QuotaResource::Devices("gpu".to_owned()), 1),
        3 if tenant == 0 => (QuotaResource::QueuedTasks, 10),
        4 if tenant == 0 => (QuotaResource::TasksPerSecond, 10),
        6 => (QuotaResource::Storage, 1 << 20),
        _ => (QuotaResource::ConcurrentTasks, 1),
    };
    let tenant = (tenant > 0).then_some(TenantId(tenant));
    let limits = [(limited, amount.map(|amount| u64::from(amount) * unit))].into_iter().collect();
    Command::SetResourceQuota(SetResourceQuota { tenant, limits })
}

/// Retention times, a release of storage, or the deletion of a job's content.
fn random_storage(kind: u8, number: u8, ms: u64) -> Command {
    match kind {
        0 => {
            let time_ms = |retained| match retained {
                Retained::Inputs => 86_400_000 + ms,
                Retained::History => 20_000,
                _ => ms,
            };
            let times = Retained::ALL.into_iter().map(|retained| (retained, time_ms(retained)));
            Command::SetRetention(SetRetention { times_ms: times.collect() })
        }
        1 => {
            let until = Retained::ALL
                .into_iter()
                .filter(|retained| u16::from(*retained) % 4 != u16::from(number % 4));
            Command::ReleaseStorage(ReleaseStorage {
                until_ms: until.map(|retained| (retained, ms)).collect(),
            })
        }
        _ => Command::DeleteContent(DeleteContent {
            tenant: TenantId(u32::from(number % 4)),
            job: JobId(u64::from(number % 8)),
            tasks: TaskRange { first: TaskId(u64::from(number % 8) * 5), count: 5 },
            ended_at_ms: ms,
            stored: StoredBytes { logs: ms * 1_000, results: 1, inputs: 5_000 },
            added: Default::default(),
        }),
    }
}

pub fn pick_worker(state: &State, number: u8) -> Option<(WorkerId, Worker)> {
    let workers: Vec<WorkerId> = state.workers().keys().copied().collect();
    pick(&workers, number).map(|worker| (worker, state.workers()[&worker].clone()))
}

fn target(state: &State, job: bool, number: u8) -> Target {
    if job {
        let jobs: Vec<JobId> = state.jobs().keys().copied().collect();
        Target::Job(pick(&jobs, number).unwrap_or(JobId(u64::from(number))))
    } else {
        Target::Task(TaskId(u64::from(number)))
    }
}

pub fn pick<T: Copy>(from: &[T], number: u8) -> Option<T> {
    from.get(usize::from(number) % from.len().max(1)).copied()
}

fn random_submit(groups: &[(u8, u8)], key: Option<u8>, tenant: u32) -> Submit {
    let groups = groups
        .iter()
        .map(|(shape, count)| {
            let mut spec = spec(&shape.to_string());
            spec.priority = shape % 4;
            spec.resources.cpu_millicores = u64::from(shape % 16) * 100;
            if shape % 5 == 0 {
                spec.devices =
                    vec![grey_core::Devices { name: "gpu".to_owned(), count: 1 + u32::from(shape % 2) }];
            }
            if shape % 7 == 0 {
                let zone = if shape % 2 == 0 { "a" } else { "b" };
                spec.constraints.labels = vec![("zone".to_owned(), zone.to_owned())];
            }
            spec.retries = Retries { failure: u16::from(shape % 2), infrastructure: u16::from(shape % 3) };
            spec.stdin = shape.is_multiple_of(3).then(|| blob(shape % 2, 5_000));
            (spec, u32::from(*count))
        })
        .collect();
    let mut submit = submit(groups);
    submit.flow = random_flow(&submit.groups);
    submit.tenant = TenantId(tenant);
    submit.key = key.map(|key| IdempotencyKey { key: key.to_string(), body: Digest([key % 3; 32]) });
    submit
}

/// Makes each group a stage that may wait for the previous one in about 50 % of the submissions.
fn random_flow(groups: &[GroupSubmission]) -> FlowSubmission {
    let chance: u32 = groups.iter().map(|group| group.count * 7 + u32::from(group.spec.priority)).sum();
    if chance.is_multiple_of(2) {
        return FlowSubmission::default();
    }
    let stage = |number: u32| StageSubmission {
        groups: 1,
        after: if number > 0 && !(chance >> number).is_multiple_of(3) {
            vec![number - 1]
        } else {
            Vec::new()
        },
        inputs: Vec::new(),
        items: None,
    };
    FlowSubmission {
        parallel: chance.is_multiple_of(3).then_some(chance % 5),
        max_failures: chance.is_multiple_of(5).then_some(chance % 4),
        stages: (0u32..).zip(groups).map(|(number, _)| stage(number)).collect(),
    }
}

pub fn held_by(state: &State, worker: WorkerId) -> Vec<AttemptId> {
    let held = state.live().iter().filter(|(_, live)| live.phase.worker() == Some(worker));
    held.map(|(task, live)| AttemptId { task: *task, epoch: live.epoch }).collect()
}

fn random_register(state: &State, node: u8, restart: bool, hold: u8, slots: u8) -> Command {
    let known = state.workers().iter().find(|(_, worker)| worker.node == Digest([node; 32]));
    let incarnation = known.map_or(1, |(_, worker)| worker.incarnation + u64::from(restart));
    let mut holding = known.map(|(id, _)| held_by(state, *id)).unwrap_or_default();
    holding.retain(|attempt| (attempt.task.0 as u8).wrapping_mul(31) >= hold);
    if hold == 7 {
        holding.push(AttemptId { task: TaskId(9_999), epoch: Epoch(1) });
    }
    let session = known.map_or(1, |(_, worker)| worker.session + u64::from(!slots.is_multiple_of(8)));
    announce(node, incarnation, session, u32::from(slots), holding)
}

fn random_report(state: &State, step: &Step) -> Command {
    let Step::Report { worker, start, finish, outcome, wrong_epoch, again } = step else { unreachable!() };
    let workers: Vec<WorkerId> = state.workers().keys().copied().collect();
    let Some(worker) = pick(&workers, *worker) else { return Command::Tick };
    let mut started = Vec::new();
    let mut runs: Vec<Finished> = Vec::new();
    for attempt in held_by(state, worker) {
        let chance = (attempt.task.0 as u8).wrapping_mul(57);
        if chance < *finish {
            let outcomes = [
                Outcome::Exited(0),
                Outcome::Exited(3),
                Outcome::TimedOut,
                Outcome::Infrastructure,
                Outcome::Cancelled,
            ];
            let outcome = pick(&outcomes, outcome.wrapping_add(chance / 64)).unwrap();
            let epoch = if *wrong_epoch { Epoch(attempt.epoch.0 + 1) } else { attempt.epoch };
            let mut ended = finished(TaskRange::single(attempt.task), epoch, outcome);
            if chance.is_multiple_of(3) {
                ended.result.stdout = Content::Blob(blob(chance, u64::from(chance) * 20_000));
            }
            runs.push(ended);
        } else if chance < *start {
            started.push(attempt);
        }
    }
    let mut report = report(state, worker, started, runs);
    if *again {
        report.sequence -= 1;
    }
    Command::Report(report)
}

fn random_upgrade(seed: u8, other: u8) -> Command {
    let choice = |of: u8| other.is_multiple_of(of);
    match seed % 8 {
        7 => Command::SetNetwork(SetNetwork {
            tenant: choice(2).then(|| TenantId(u32::from(other % 5))),
            widest: (!choice(3)).then(|| TaskNetwork::ALL[usize::from(other % 3)]),
        }),
        6 => Command::SetIsolation(SetIsolation {
            tenant: choice(2).then(|| TenantId(u32::from(other % 5))),
            least: (!choice(3)).then(|| SandboxLevel::ALL[usize::from(other % 4)]),
        }),
        5 => Command::SetSpare(SetSpare {
            node: Digest::of(&[other % 8; 32]),
            spare: choice(2),
            replaces: choice(3).then(|| Digest::of(&[seed % 8; 32])),
        }),
        4 => Command::SetServiceHalfLife(SetServiceHalfLife {
            half_life_ms: (!choice(3)).then_some(u64::from(other) * 1_000),
        }),
        3 => Command::SetIssuingAuthority(SetIssuingAuthority {
            follows: (!choice(3)).then(|| Digest::of(&[other - 1, 9])),
            previous: choice(2).then(|| (Digest::of(b"first"), vec![1])),
            issuer: (Digest::of(&[other, 9]), vec![other]),
            serial: u64::from(other),
            not_after_wall_ms: 1_000 + u64::from(other),
            wall_ms: 1_001,
        }),
        0 => Command::SetNodeVersion(SetNodeVersion {
            node: Digest::of(&[seed; 32]),
            version: NodeVersion { understands: 3 + u16::from(other % 4), name: format!("0.{other}.0") },
        }),
        1 => Command::RaiseFeatureLevel(RaiseFeatureLevel::to(3 + u16::from(other % 4))),
        _ => {
            Command::SetTenantQuota(SetTenantQuota {
                tenant: TenantId(u32::from(seed % 4)),
                weight_milli: choice(3).then_some(u32::from(other) * 500),
                queued_tasks: choice(2).then_some((other > 1).then_some(u64::from(other) * 10)),
                rate: (!choice(2)).then_some((other > 2).then_some(RateLimit {
                    tasks_per_second: u64::from(other),
                    burst: u64::from(other) * 20,
                })),
            })
        }
    }
}

fn random_identity(kind: u8, seed: u8, other: u8, late_ms: u64) -> Command {
    let wall_ms = 1_000_000 + late_ms;
    let (node, id) = (Digest::of(&[seed; 32]), Digest::of(&[other, 3]));
    let role = if seed.is_multiple_of(2) { NodeRole::Server } else { NodeRole::Worker };
    let standing = [NodeStanding::Admitted, NodeStanding::Leaving, NodeStanding::Blocked];
    let token_role = TokenRole::ALL[usize::from(other) % TokenRole::ALL.len()];
    let token = TokenRow {
        id,
        name: "somebody".to_owned(),
        role: token_role,
        tenant: token_role.is_of_tenant().then_some(TENANT),
        expires_wall_ms: wall_ms + 1_000,
        created_wall_ms: wall_ms,
        created_by: String::new(),
    };
    match kind {
        0 => Command::EnrolFounder(EnrolFounder { node: new_node(0, NodeRole::Server), token, wall_ms }),
        // A few tokens and nonces are repeated, so some of them are used or have expired.
        1 | 2 => Command::AdmitNode(AdmitNode {
            token: Digest::of(&[seed, 4]),
            nonce: [other; 32],
            node: new_node(seed, role),
            wall_ms,
        }),
        3 => Command::RenewNode(RenewNode {
            node,
            nonce: [other + 100; 32],
            tls_key: Digest::of(&[other + 50, 1]),
            tier: if other == 0 { Tier::None } else { Tier::Hardware },
            evidence: Digest::of(b"evidence"),
            serial: 100 + u64::from(other),
            certificate: (other > 1).then(|| (Digest::of(&[other + 50, 2]), vec![1])),
            wall_ms,
        }),
        4 if other > 2 => Command::CordonNode(CordonNode { node, cordoned: other == 3 }),
        4 => Command::SetNodeStanding(SetNodeStanding { node, standing: standing[usize::from(other) % 3] }),
        5 => Command::SetNodeAddress(SetNodeAddress { node, address: format!("h{other}:{other}") }),
        6 => Command::ForgetNode(ForgetNode { node }),
        7 => {
            let (expires_wall_ms, created_wall_ms) = (wall_ms + 1_000, wall_ms);
            let token = JoinTokenRow { id: Digest::of(&[seed, 4]), role, expires_wall_ms, created_wall_ms };
            Command::CreateJoinToken(CreateJoinToken { token })
        }
        8 => Command::RevokeJoinToken(RevokeJoinToken { id: Digest::of(&[seed, 4]) }),
        9 => Command::CreateToken(CreateToken::new(token)),
        10 => Command::RevokeToken(RevokeToken { id }),
        11 => announcement(seed),
        13 => Command::Recover(Recover { keeper: RecoverySource::Survivor(node), wall_ms }),
        14 => Command::Recover(Recover {
            keeper: RecoverySource::Newcomer {
                node: Box::new(new_node(seed, role)),
                token,
                issuers: Vec::new(),
            },
            wall_ms,
        }),
        15 => random_upgrade(seed, other),
        _ if other > 2 => Command::SetTenantSuspended(SetTenantSuspended {
            tenant: TenantId(u32::from(seed)),
            suspended: other == 3,
        }),
        _ => {
            let Command::Bootstrap(founding) = bootstrap().command else { unreachable!() };
            Command::CreateTenant(CreateTenant {
                name: format!("tenant-{seed}"),
                defaults: founding.tenants[0].defaults,
                weight_milli: u32::from(other) * 500,
            })
        }
    }
}
