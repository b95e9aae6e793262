//! Refuses tasks that the only worker of a local cluster cannot run. No other one can join, so they would wait for ever.

use grey_api::{ErrorCode, Problem};
use grey_core::{SandboxLevel, State, TaskSpec, Worker};

use crate::node::Node;
use crate::views::unmet_need;

/// Checks the task at this position of a request by the planner's own rule.
pub(super) async fn must_suit(node: &Node, position: usize, spec: &TaskSpec) -> Result<(), Problem> {
    let Some(local) = &node.local_worker else { return Ok(()) };
    if local.get().is_some_and(|worker| can_run(worker, spec) && spec.partition().is_none()) {
        return Ok(());
    }
    // The state has the last word, because mounts and partitions appear and vanish.
    let spec = spec.clone();
    let Some((reason, hint)) =
        node.control.read_local(move |replica| obstacle(replica.state(), &spec)).await?
    else {
        return Ok(());
    };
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
