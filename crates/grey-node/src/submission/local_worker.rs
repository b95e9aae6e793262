//! Refuses tasks that the only worker of a local cluster cannot run. No other one can join, so they would wait for ever.

use std::time::Duration;

use grey_api::{ErrorCode, Problem};
use grey_core::{SandboxLevel, State, TaskSpec, Worker};

use crate::node::{LocalWorker, Node};
use crate::views::unmet_need;

/// How long after the start of the cluster a submission waits for the registration of its worker.
const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(10);
const REGISTRATION_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Checks the task at this position of a request by the planner's own rule.
pub(super) async fn must_suit(node: &Node, position: usize, spec: &TaskSpec) -> Result<(), Problem> {
    let Some(local) = &node.local_worker else { return Ok(()) };
    if registered(node, local).await?.is_none_or(|worker| can_run(worker, spec) && spec.partition().is_none())
    {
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

/// Waits until the state has the labels of a local cluster's worker.
pub(super) async fn await_registration(node: &Node) -> Result<(), Problem> {
    let Some(local) = &node.local_worker else { return Ok(()) };
    registered(node, local).await.map(drop)
}

/// The worker of this process. Until it registers, the state has the labels and devices of the previous start.
async fn registered<'a>(node: &Node, local: &'a LocalWorker) -> Result<Option<&'a Worker>, Problem> {
    let incarnation = local.incarnation;
    while local.registered.get().is_none() {
        let found = node.control.read_local(move |replica| {
            replica.state().workers().values().find(|worker| worker.incarnation >= incarnation).cloned()
        });
        match found.await? {
            Some(worker) => return Ok(Some(local.registered.get_or_init(|| Box::new(worker)))),
            None if local.started.elapsed() >= REGISTRATION_TIMEOUT => break,
            None => tokio::time::sleep(REGISTRATION_POLL_INTERVAL).await,
        }
    }
    Ok(local.registered.get().map(Box::as_ref))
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
