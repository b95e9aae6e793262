//! Finds tasks that the only worker of a local cluster cannot run. No other one can join, so they wait until the cluster
//! restarts with other settings.

use grey_api::{ErrorCode, Problem};
use grey_core::{SandboxLevel, State, TaskSpec, Worker};

use crate::node::Node;
use crate::views::unmet_need;

/// Each task that cannot run costs a read of the state, so these stand for any further ones.
const MAX_NOTES: usize = 5;

/// The treatment of a task that the local cluster cannot run, or that fits no pool of machines.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unplaceable {
    /// The task waits, and the answer has a note.
    Queue,
    /// The sender would wait for ever.
    Refuse,
    /// A local cluster queues it, because a restart with other settings is quick. Pools refuse it.
    Usual,
}

/// The notes about the tasks that have to wait, of those with these positions in a request.
pub async fn unplaceable_notes(
    node: &Node,
    specs: Vec<(usize, &TaskSpec)>,
    unplaceable: Unplaceable,
) -> Result<Vec<String>, Problem> {
    let mut notes = Vec::new();
    for (position, spec) in specs {
        notes.extend(check(node, position, spec, unplaceable).await?);
        if notes.len() == MAX_NOTES {
            break;
        }
    }
    notes.dedup();
    Ok(notes)
}

/// Checks one task by the planner's own rule.
async fn check(
    node: &Node,
    position: usize,
    spec: &TaskSpec,
    unplaceable: Unplaceable,
) -> Result<Option<String>, Problem> {
    let Some(local) = &node.workers.local_worker else { return Ok(None) };
    if local.get().is_some_and(|worker| can_run(worker, spec) && spec.partition().is_none()) {
        return Ok(None);
    }
    // The state has the last word, because mounts and partitions appear and vanish.
    let copy = spec.clone();
    let Some((reason, hint)) =
        node.live.control.read_local(move |replica| obstacle(replica.state(), &copy)).await?
    else {
        return Ok(None);
    };
    if unplaceable != Unplaceable::Refuse {
        let task =
            if spec.name.is_empty() { "a task".to_owned() } else { format!("the task `{}`", spec.name) };
        return Ok(Some(format!("{task} cannot run on the local cluster, so it waits: {reason}; {hint}")));
    }
    let field = format!("tasks[{position}]");
    let detail = format!("`{field}` cannot run on the local cluster: {reason}");
    Err(Problem::new(ErrorCode::OutOfBounds, detail).field(field).hint(hint))
}

fn needs_several(spec: &TaskSpec) -> bool {
    spec.members() > 1 && spec.options.placement.as_ref().is_some_and(|rules| rules.distinct)
}

fn can_run(worker: &Worker, spec: &TaskSpec) -> bool {
    worker.suits(spec)
        && !needs_several(spec)
        && spec.options.gang.is_none_or(|members| members <= worker.most_members(spec))
}

/// The reason why the worker cannot run a task, and the remedy.
fn obstacle(state: &State, spec: &TaskSpec) -> Option<(String, String)> {
    let worker = state.workers().values().next().filter(|worker| !can_run(worker, spec))?;
    if needs_several(spec) {
        let reason =
            format!("its gang needs {} distinct workers, and there is only this machine", spec.members());
        return Some((reason, "leave `distinct_workers` out, or use another cluster".to_owned()));
    }
    if let Some(members) = spec.options.gang.filter(|_| worker.suits(spec)) {
        let reason =
            format!("its gang has {members} members, and this machine fits {}", worker.most_members(spec));
        return Some((reason, "ask for fewer or smaller members".to_owned()));
    }
    let hint = match missing_setting(worker, spec) {
        Some(setting) => {
            format!(
                "the local cluster reads its settings only when it starts: run `grey down`, then set {setting}"
            )
        }
        None if spec
            .options
            .placement
            .as_ref()
            .is_some_and(|rules| !rules.workers.accepts_name(&worker.name)) =>
        {
            format!("the local cluster's only worker is `{}`; allow it, or use another cluster", worker.name)
        }
        None => "ask for less, or use another cluster; `grey doctor` shows what this machine can enforce"
            .to_owned(),
    };
    Some((unmet_need(state, spec), hint))
}

/// The variable with which the worker would offer something that it lacks.
fn missing_setting(worker: &Worker, spec: &TaskSpec) -> Option<String> {
    if let Some(kind) = spec.devices.iter().find(|kind| !worker.has(core::slice::from_ref(kind))) {
        let counted = format!("GREY_WORKER_DEVICES={}={}", kind.name, kind.count);
        return Some(if kind.name == "gpu" {
            format!("GREY_WORKER_DEVICES=auto to detect this machine's GPUs, or {counted}")
        } else {
            counted
        });
    }
    let gpu = spec.needs().gpu;
    if !gpu.accepts_model(&worker.labels) || !gpu.accepts_memory(&worker.labels) {
        return Some("GREY_WORKER_DEVICES=auto".to_owned());
    }
    if let Some((key, value)) = spec.constraints.labels.iter().find(|label| !worker.has_label(label)) {
        return Some(format!("GREY_WORKER_LABELS={key}={value}"));
    }
    let wanted = spec.options.mounts.as_ref().filter(|_| worker.isolation() >= SandboxLevel::Full)?;
    let mount = wanted.mounts.iter().find(|mount| !wanted.is_granted_by(mount, &worker.labels))?;
    Some(format!("GREY_WORKER_MOUNTS={}=PATH{}", mount.name, if mount.writable { ":rw" } else { "" }))
}
