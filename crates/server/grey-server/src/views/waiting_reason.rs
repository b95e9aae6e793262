//! The reasons why a task waits, for people.

use std::collections::BTreeMap;

use grey_core::{
    Ability, Demand, Exclusion, InputRole, Job, JobId, JobWait, NetworkObstacle, Presence, Resources,
    SandboxLevel, State, TaskId, TaskMount, TaskMounts, TaskSpec, Worker, WorkerHealth, WorkerId, amount,
    has_mount,
};
use grey_machine::restrictions::Restrictions;
use grey_node::attempts::room_wait::is_waiting_for_room;

use super::{placement, quota};
use crate::node::StoredWork;
use crate::pools::ReportedPools;

/// A worker keeps the shim of its earlier version, and so its abilities, while that shim holds tasks.
const UPGRADE: &str =
    "upgrade the workers, and wait until the tasks that they ran during the upgrade have finished";

/// Why a task waits for its secrets, if it does.
pub(crate) fn secrets_reason(state: &State, spec: &TaskSpec) -> Option<String> {
    state.waits_for_secrets_key(spec).then(|| {
        "no server has the key of the tenants' secrets; it starts once an operator starts a server with the key's file"
            .to_owned()
    })
}

/// Why a task waits at the gate of its job, if it does.
fn gate_reason(
    state: &State,
    pools: &ReportedPools,
    task: TaskId,
    spec: &TaskSpec,
    job: JobId,
) -> Option<String> {
    let gate = state.gates().get(&job)?;
    if gate.unresolved.contains(task) {
        return Some(match state.workers_for(state.jobs().get(&job)?.info.tenant, spec).next() {
            Some(_) => "it waits for its lookup in the cache, or for an equal task that runs".to_owned(),
            None if spec.options.run_as.is_some() && suited(state, spec).next().is_none() => {
                no_room_reason(state, spec)
            }
            None => {
                let of_pools = pool_reason(state, pools, task, spec).map(|reason| format!("; {reason}"));
                format!(
                    "it waits for its lookup in the cache, which needs a worker that could run it{}",
                    of_pools.unwrap_or_default()
                )
            }
        });
    }
    let (_, stage) = state.flow(job).filter(|_| gate.waiting.contains(task))?.stage_of(task)?;
    let mut sources = stage
        .inputs_as(spec, InputRole::SameItem)
        .filter_map(|input| input.task_at(task.0 - stage.tasks.first.0));
    Some(match sources.find(|source| state.is_unfinished(*source)) {
        Some(source) => format!("it waits for {source}, which has the same item"),
        None => "the leader lists its items, or waits for room in its tenant's quota of tasks".to_owned(),
    })
}

/// The reason why a task waits.
pub(crate) fn waiting_reason(
    state: &State,
    pools: &ReportedPools,
    task: TaskId,
    spec: &TaskSpec,
    job: &Job,
    id: JobId,
) -> String {
    if let Some(wait) = state.job_wait(id) {
        return earlier_jobs_reason(state, id, wait);
    }
    if let Some(flow) = state.flow(id) {
        let stage = flow.stage_of(task).map(|(_, stage)| stage);
        let waits_for = stage.into_iter().flat_map(|stage| &stage.after).find_map(|number| {
            let other = flow.stages.get(*number as usize)?.tasks;
            let (progress, links) = (state.stage_progress(other.first)?, spec.options.links.as_ref());
            let unfinished = progress.awaited(*number, links);
            (unfinished > 0).then(|| {
                let name = state.spec(other.first).map_or("", |spec| spec.name.as_str());
                let done = u64::from(other.count).saturating_sub(unfinished);
                let how = if links.is_some_and(|links| links.after_any.contains(number)) {
                    "ended"
                } else {
                    "succeeded"
                };
                format!("it waits for `{name}`: {done} of {} task(s) have {how}", other.count)
            })
        });
        if let Some(reason) = waits_for {
            return reason;
        }
    }
    if let Some(reason) = gate_reason(state, pools, task, spec, id) {
        return reason;
    }
    let limit = state.flow(id).and_then(|flow| flow.parallel);
    if let Some(most) = limit.filter(|most| job.held() >= u64::from(*most)) {
        return format!("{most} task(s) of its job run, which is the limit of the job");
    }
    if state.group_of(task).is_some_and(|(_, group)| state.has_parked(group.job)) {
        return "another task of its job waits for room on the servers, or for the bucket".to_owned();
    }
    if let Some(reason) = secrets_reason(state, spec) {
        return reason;
    }
    let of_workers =
        || exclusion_reason(state, task, spec).unwrap_or_else(|| room_reason(state, task, spec, job));
    match pool_reason(state, pools, task, spec) {
        Some(of_pools) if suited(state, spec).next().is_none() => of_pools,
        Some(of_pools) => format!("{of_pools}; until then, {}", of_workers()),
        None => of_workers(),
    }
}

/// The things that autoscalers do for a task, unless it waits for a quota, which no machine would give it.
fn pool_reason(state: &State, pools: &ReportedPools, task: TaskId, spec: &TaskSpec) -> Option<String> {
    if pools.is_empty() || state.lacking_quota(task).is_some() {
        return None;
    }
    let demand = Demand::of_one(state, state.group_of(task)?.0)?;
    let has_workers = suited(state, spec).any(|(id, _)| state.exclusion(*id, demand.applicant).is_none());
    pools.waiting_reason(&demand, has_workers)
}

/// The reason for a task that only lacks room, on a worker or in a quota.
fn room_reason(state: &State, task: TaskId, spec: &TaskSpec, job: &Job) -> String {
    // A task that no worker takes waits for a worker first.
    let is_feasible =
        state.workers().values().any(|worker| worker.suits(spec)) && closed_reason(state, spec).is_none();
    let quota = is_feasible.then(|| quota::wait::waits_for(state, task)).flatten();
    quota
        .or_else(|| quota_reserved(state, task, spec))
        .or_else(|| owners_reason(state, job, spec))
        .unwrap_or_else(|| no_room_reason(state, spec))
}

/// The reason for a task that may use only some of the workers that suit it. The room of the others explains nothing.
fn owners_reason(state: &State, job: &Job, spec: &TaskSpec) -> Option<String> {
    let tenant = job.info.tenant;
    suited(state, spec).any(|(_, worker)| !state.permits(tenant, worker.owner())).then(|| {
        format!(
            "it waits for room among {} worker(s) of the owners that its tenant permits ({})",
            state.workers_for(tenant, spec).count(),
            state.permitted_owners(tenant).join(", ")
        )
    })
}

/// The reason for a task that all present workers exclude which could run it otherwise.
fn exclusion_reason(state: &State, task: TaskId, spec: &TaskSpec) -> Option<String> {
    let applicant = state.applicant(state.group_of(task)?.0)?;
    let mut present = suited(state, spec).filter(|(_, worker)| worker.presence == Presence::Present);
    let exclusion =
        present.try_fold(None, |most, (id, _)| Some(most.max(Some(state.exclusion(*id, applicant)?))))??;
    Some(match exclusion {
        Exclusion::Tenant => "every worker that could run it is for other tenants".to_owned(),
        Exclusion::Owner => format!(
            "no worker that could run it belongs to an owner that its tenant permits ({}); see `grey tenant owners`",
            state.permitted_owners(applicant.tenant).join(", ")
        ),
        Exclusion::User => "it has a mount and so needs the Unix user of its tenant, but every worker that could run it is not root, or is too old".to_owned(),
        Exclusion::Deadline => format!(
            "it is expected to take {}, and every worker that could run it shuts down before then; \
             a lower `timeout` or `resume` lets it start",
            amount::time(applicant.needs_ms)
        ),
    })
}

/// The reason for a task that has room, but whose quota an earlier task has taken with its reservation.
fn quota_reserved(state: &State, task: TaskId, spec: &TaskSpec) -> Option<String> {
    let (usage, earlier) = state.quota_reserved(task)?;
    suited(state, spec).any(|worker| has_room(state, worker, spec)).then(|| {
        let limit = usage.limited.name();
        format!(
            "its tenant's quota `{limit}` is kept for the earlier task {earlier}, which waits for a worker"
        )
    })
}

/// Why a worker offers no slots: words that follow a number of workers, and words that follow 1 worker.
fn closure_words(worker: &Worker) -> (&'static str, &'static str) {
    match worker.abilities.closure() {
        Some(grey_core::Closure::Stopping) => ("stopping", "is stopping"),
        Some(grey_core::Closure::DiskFull) => ("with a full disk", "has a full disk"),
        None => ("with a full disk or stopping", "has a full disk or is stopping"),
    }
}

/// Why an assigned task has not started, if its worker is the reason.
pub(crate) fn assigned_reason(
    state: &State,
    pools: &ReportedPools,
    task: TaskId,
    worker: WorkerId,
) -> Option<String> {
    let row = state.workers().get(&worker)?;
    if row.slots == 0 {
        return Some(format!("worker {} {}", row.name, closure_words(row).1));
    }
    if !state.is_prefetched(task) {
        let (first, group) = state.group_of(task)?;
        let stage = state.flow(group.job).and_then(|flow| flow.stage_of(task));
        let gathers = stage.is_some_and(|(_, stage)| !stage.inputs.is_empty());
        let has_inputs = gathers || state.spec(first)?.blobs().next().is_some();
        return has_inputs.then(|| format!("worker {} prepares its inputs", row.name));
    }
    let running = state.running_on(worker);
    let next = format!("it is next on worker {}, where {running} task(s) run and leave no room", row.name);
    let demand = Demand::of_one(state, state.group_of(task)?.0)?;
    Some(match pools.waiting_reason(&demand, true) {
        Some(of_pools) => format!("{of_pools}; until then, {next}"),
        None => next,
    })
}

fn suited<'a>(state: &'a State, spec: &TaskSpec) -> impl Iterator<Item = (&'a WorkerId, &'a Worker)> {
    state.workers().iter().filter(move |(_, worker)| worker.suits(spec))
}

fn no_room_reason(state: &State, spec: &TaskSpec) -> String {
    let any = |suits: &dyn Fn(&Worker) -> bool| state.workers().values().any(suits);
    if let Some(reason) = no_other_worker(state, spec) {
        return reason;
    }
    if state.workers().is_empty() {
        return "no worker is registered".to_owned();
    }
    if let Some(reason) = closed_reason(state, spec) {
        return reason;
    }
    if !any(&|worker| worker.presence == Presence::Present) {
        // A recovery removes the nodes, and leaves their workers as lost ones.
        if !any(&|worker| state.node(&worker.node).is_some()) {
            return "no worker is registered".to_owned();
        }
        return "every worker is lost; `grey node list` shows them".to_owned();
    }
    if let Some(members) = spec.options.gang.filter(|_| suited(state, spec).next().is_some()) {
        if let Some(reason) = placement::gang_reason(state, spec, &Vec::from_iter(suited(state, spec))) {
            return reason;
        }
        return match suited(state, spec).map(|(_, worker)| u64::from(worker.most_members(spec))).sum::<u64>()
        {
            most if most < members.into() => {
                format!("its gang has {members} members, and all workers together fit {most}")
            }
            _ if state.most_members_together(spec, suited(state, spec).map(|(id, _)| *id)) < members => {
                format!(
                    "its gang has {members} members, and no site fits them all; a gang stays on workers with the same \
                 label `grey.site`"
                )
            }
            _ => format!("its gang waits until all {members} members have room"),
        };
    }
    if suited(state, spec).any(|worker| has_room(state, worker, spec)) {
        // A task has just ended, or a worker has a reservation. Only a plan could tell which.
        return "earlier tasks get the free room, or it is reserved for an earlier task that needs more room"
            .to_owned();
    }
    if suited(state, spec).any(|(id, worker)| state.has_free_devices((*id, worker), spec)) {
        return "every worker that could run it is full".to_owned();
    }
    if any(&|worker| worker.suits(spec)) {
        return "every worker that could run it is full: the devices are in use".to_owned();
    }
    unmet_need(state, spec)
}

/// Names the first requirement of a task that no worker meets.
pub(crate) fn unmet_need(state: &State, spec: &TaskSpec) -> String {
    let any = |suits: &dyn Fn(&Worker) -> bool| state.workers().values().any(suits);
    let gpu = spec.needs().gpu;
    if !any(&|worker| spec.resources.fits(&worker.capacity)) {
        return beyond_every_worker(state, &spec.resources);
    }
    for kind in &spec.devices {
        if !any(&|worker| worker.has(core::slice::from_ref(kind))) {
            return format!("no worker has {} device(s) `{}`", kind.count, kind.name);
        }
    }
    const FOUND: &str = "a worker detects its GPUs with `--device auto`";
    if let Some(model) = gpu.model.filter(|_| !any(&|one| gpu.accepts_model(&one.labels))) {
        return format!("no worker has only GPUs of the model `{model}`; {FOUND}");
    }
    if let Some(size) = gpu.memory_bytes.filter(|_| !any(&|one| gpu.accepts_memory(&one.labels))) {
        return format!("no worker has only GPUs with at least {}; {FOUND}", amount::size(size));
    }
    if let Some(reason) = placement::unmet_rule(state, spec) {
        return reason;
    }
    let constraints = &spec.constraints;
    for label in &constraints.labels {
        if !any(&|worker| worker.has_label(label)) {
            return format!("no worker has the label {}={}", label.0, label.1);
        }
    }
    if let Some(wanted) =
        spec.options.architecture.filter(|wanted| !any(&|one| one.architecture() == Some(*wanted)))
    {
        return format!("no worker has the architecture {}", wanted.name().unwrap_or("that it names"));
    }
    if !any(&|worker| worker.tier >= constraints.tier) {
        return format!("no worker has the tier {}", constraints.tier.name());
    }
    if !any(&|worker| worker.sandbox >= constraints.sandbox) {
        return format!("no worker enforces {}", constraints.sandbox.name());
    }
    if spec.options.limits.is_some() && !any(&|worker| worker.isolation() >= SandboxLevel::Limits) {
        let obstacle = state.workers().values().find_map(|worker| {
            Some(Restrictions::of(&worker.abilities).explain_limits(worker.abilities.limits_obstacle()?))
        });
        let why = obstacle.as_deref().unwrap_or(UPGRADE);
        return format!("no worker enforces limits: {why}");
    }
    if spec.options.full_isolation.is_some() && !any(&|worker| worker.isolation() >= SandboxLevel::Full) {
        let obstacle = state.workers().values().find_map(|worker| {
            Some(Restrictions::of(&worker.abilities).explain_full(worker.abilities.full_obstacle()?))
        });
        let why = obstacle.as_deref().unwrap_or(UPGRADE);
        return format!("no worker enforces the isolation level `full`: {why}");
    }
    if let Some(mounts) = &spec.options.mounts
        && let Some(reason) = no_mount(state, mounts)
    {
        return reason;
    }
    if spec.options.internet.is_some() && !any(&|worker| worker.abilities.has(Ability::Internet)) {
        let obstacle = state.workers().values().find_map(|worker| worker.abilities.internet_obstacle());
        let why = obstacle.map_or(UPGRADE, NetworkObstacle::explanation);
        return format!("no worker can give it the network `internet`: {why}");
    }
    if spec.options.trees.is_some() && !any(&|worker| worker.abilities.has(Ability::Trees)) {
        let why = "upgrade the workers, or load the module `overlay` of their kernel";
        return format!("no worker can mount archives and images for tasks: {why}");
    }
    if let Some(user) = &spec.options.run_as {
        let mut unmapped = spec.clone();
        unmapped.options.run_as = None;
        if any(&|worker| worker.suits(&unmapped)) || !any(&|worker| worker.abilities.has(Ability::RunAs)) {
            return format!(
                "it runs as {user}, and no worker that could run it can switch users; that needs root, and `grey doctor` on a worker says more"
            );
        }
    }
    if let Some(reason) = no_separation(state, spec) {
        return reason;
    }
    for (name, ability) in spec.options.required().iter() {
        if !any(&|worker| worker.abilities.has(ability)) {
            return format!("no worker understands the option `{name}`; {UPGRADE}");
        }
    }
    let among = spec.partition().map_or_else(String::new, |name| format!(" of the partition `{name}`"));
    format!("no single worker{among} meets all its requirements")
}

/// Why no worker separates a task or holds it to its network rule, if that alone keeps it waiting.
fn no_separation(state: &State, spec: &TaskSpec) -> Option<String> {
    let mut free = spec.clone();
    free.options.separated = None;
    free.options.closed_network = None;
    free.options.gateway_network = None;
    let suited: Vec<&Worker> = state.workers().values().filter(|worker| worker.suits(&free)).collect();
    if suited.is_empty() {
        return None;
    }
    let separates = suited.iter().any(|worker| worker.abilities.has(Ability::Separated));
    if spec.options.separated.is_some() && !separates {
        return Some(
            "no worker that could run it can separate it from other people's files; an operator can upgrade the \
             workers and drain them once, run them as root or allow them user namespaces (`grey doctor` on a worker says more), or set \
             `trusted_submitters = true` for workers whose users all trust each other"
                .to_owned(),
        );
    }
    let rule = spec.needs().network_rule;
    (rule != grey_core::TaskNetwork::Host).then(|| {
        format!(
            "no worker that could run it can enforce the network rule `{}`; `grey doctor` on a worker says why, and \
             `grey tenant network NAME host` lifts the rule",
            rule.name()
        )
    })
}

pub(super) fn has_room(state: &State, (id, worker): (&WorkerId, &Worker), spec: &TaskSpec) -> bool {
    let needed = worker.charged.checked_add(&spec.resources);
    worker.held < worker.usable_slots()
        && needed.is_some_and(|needed| needed.fits(&worker.capacity))
        && state.has_free_devices((*id, worker), spec)
}

/// Why no worker that could run a task takes any; `None` if one does, or if there is no such worker.
pub(crate) fn closed_reason(state: &State, spec: &TaskSpec) -> Option<String> {
    let (mut counts, mut closed) = (BTreeMap::<&str, usize>::new(), None);
    for (id, worker) in suited(state, spec) {
        let is_quarantined = matches!(worker.quarantine.standing, WorkerHealth::Quarantined { .. });
        let why = match worker.presence {
            Presence::Lost => "lost",
            _ if worker.cordoned => "cordoned",
            _ if is_quarantined => "quarantined",
            _ if worker.slots == 0 => {
                let (of_many, of_one) = closure_words(worker);
                closed = Some(of_one);
                of_many
            }
            _ if state.executor_room(*id, spec.executor) != u32::MAX => "with a failing executor",
            _ => return None,
        };
        *counts.entry(why).or_default() += 1;
    }
    let only = counts.keys().next().filter(|_| counts.len() == 1);
    Some(match only.copied() {
        Some("lost") => "every worker that could run it is lost; `grey node list` shows them".to_owned(),
        Some("cordoned") => "every worker that could run it is cordoned".to_owned(),
        Some("quarantined") => {
            "every worker that could run it is quarantined; `grey node release` ends that".to_owned()
        }
        Some(_) if closed.is_some() => {
            format!("every worker that could run it {}", closed.unwrap_or_default())
        }
        Some(_) => format!(
            "the executor `{}` failed too often on every worker that could run it; Grey tries it again within 1 min",
            spec.executor.name()
        ),
        None if counts.is_empty() => return None,
        None => {
            let counts = counts.iter().map(|(why, count)| format!("{count} {why}"));
            let counts = counts.collect::<Vec<String>>().join(", ");
            format!("no worker that could run it takes tasks: {counts}; `grey node list` shows them")
        }
    })
}

/// Names the first directory that no worker shows to the task.
fn no_mount(state: &State, wanted: &TaskMounts) -> Option<String> {
    let any = |suits: &dyn Fn(&Worker) -> bool| state.workers().values().any(suits);
    let missing =
        wanted.mounts.iter().find(|mount| !any(&|worker| wanted.is_granted_by(mount, &worker.labels)))?;
    let (name, tenant) = (&missing.name, &wanted.tenant);
    let reading = TaskMount { writable: false, ..missing.clone() };
    Some(if !any(&|worker| has_mount(&worker.labels, name)) {
        format!(
            "no worker has the directory `{name}`; its operator declares it in `[worker.mounts]`, and the worker's log \
             says if a declared one has vanished"
        )
    } else if any(&|worker| wanted.is_granted_by(&reading, &worker.labels)) {
        format!("no worker lets the tenant `{tenant}` write to the directory `{name}`; it can read there")
    } else {
        format!("no worker offers the directory `{name}` to the tenant `{tenant}`")
    })
}

/// Why a re-execution cannot start although workers could run its task.
fn no_other_worker(state: &State, spec: &TaskSpec) -> Option<String> {
    let avoided = spec.options.avoided_nodes.as_ref()?.len();
    let mut anywhere = spec.clone();
    anywhere.options.avoided_nodes = None;
    let workers = || state.workers().values();
    let is_only_obstacle =
        workers().any(|worker| worker.suits(&anywhere)) && !workers().any(|worker| worker.suits(spec));
    is_only_obstacle.then(|| {
        format!(
            "it verifies a result, and no other worker could run it: {avoided} owner(s) have the task's result \
             or run another re-execution; add a worker of another owner, or cancel the job"
        )
    })
}

/// Names the resource of which no worker has enough.
fn beyond_every_worker(state: &State, needs: &Resources) -> String {
    let most = |of: fn(&Resources) -> u64| {
        state.workers().values().map(|worker| of(&worker.capacity)).max().unwrap_or(0)
    };
    let cpu: fn(&Resources) -> u64 = |resources| resources.cpu_millicores;
    let memory: fn(&Resources) -> u64 = |resources| resources.memory_bytes;
    let disk: fn(&Resources) -> u64 = |resources| resources.disk_bytes;
    let found = [
        ("cpu_millicores", "", cpu),
        ("memory_bytes", " of memory", memory),
        ("disk_bytes", " of disk", disk),
    ]
    .into_iter()
    .find_map(|(field, what, of)| (of(needs) > most(of)).then(|| (of(needs), most(of), field, what)));
    match found {
        Some((needs, most, field, what)) => {
            let shown = |value| amount::of_field(field, value);
            format!(
                "no worker has the {}{what} that it asks for; the largest has {}",
                shown(needs),
                shown(most)
            )
        }
        None => "no single worker has all the resources that it asks for".to_owned(),
    }
}

/// Why a task on a worker may not go on. A server knows only its own disk, which a local cluster shares with its worker.
pub(crate) fn disk_reason(stored: &StoredWork) -> Option<String> {
    let is_full =
        is_waiting_for_room() || stored.blobs.local.has_refused_lately() || stored.disk.refusal().is_some();
    is_full
        .then(|| "the cluster's disk is nearly full, so large inputs and outputs wait for space".to_owned())
}

/// Why the tasks of a job wait.
pub(crate) fn earlier_jobs_reason(state: &State, job: JobId, wait: &JobWait) -> String {
    let more = wait.after.len().saturating_sub(1);
    let others = if more == 0 { String::new() } else { format!(", and for {more} other job(s)") };
    match wait.after.first() {
        Some(after) if after.any_result => format!("it waits for the end of job {}{others}", after.job),
        Some(after) if state.awaits_failure(job, after.job) => {
            format!("it waits for the failure of job {}{others}", after.job)
        }
        Some(after) => format!("it waits for the success of job {}{others}", after.job),
        None => "it waits for other jobs".to_owned(),
    }
}

/// Why the cluster cancelled a job that waited for others.
pub(crate) fn unmet_job_reason(first: &TaskSpec) -> Option<String> {
    let job = first.job_facts().unmet_job?;
    Some(if first.job_settings().awaits_failure_of(job) {
        format!("it waited for the failure of job {job}, which succeeded")
    } else {
        format!("it waited for the success of job {job}, and not every task of {job} succeeded")
    })
}
