//! The parts of a plan that separate a task, and that hold it to a network rule, below the isolation level `full`.

use grey_agent::{Execution, SharedDirectory};
use grey_core::{Outcome, TaskNetwork};

use super::{Ground, NotStarted};
use crate::protocol::plan::Plan;
use crate::sandbox::network::spec::{Gateway, Network};
use crate::separation::separator::{Needed, Separator};

/// NCCL connects the members of a gang on one host by shared memory and abstract sockets, which separated tasks do not
/// share. With different values, it uses the network.
const NCCL_HOST: &str = "NCCL_HOSTID";

/// The separator for an attempt that needs one. The level `full` separates by itself.
pub(super) fn separator<'a>(
    ground: &Ground<'a>,
    execution: &Execution,
) -> Result<Option<&'a Separator>, NotStarted> {
    let options = &execution.spec.options;
    if options.separated.is_none() || options.full_isolation.is_some() {
        return Ok(None);
    }
    ground.separator.map_err(|why| {
        NotStarted::Ended(Outcome::Infrastructure, format!("this worker cannot separate tasks: {why}"))
    })
}

/// Gives a task the network that the rule of its tenant allows.
pub(super) fn follow_network_rule(ground: &Ground<'_>, execution: &Execution, plan: &mut Plan) {
    match execution.spec.needs().network_rule {
        TaskNetwork::Host => {}
        TaskNetwork::None => plan.set_own_network(None),
        TaskNetwork::Internet => plan.set_own_network(Some(Network::Internet(Gateway::new(ground.network)))),
    }
}

pub(super) fn separate(
    separator: &Separator,
    execution: &Execution,
    cache: Option<&SharedDirectory>,
    plan: &mut Plan,
) -> Result<(), NotStarted> {
    let files = execution.surroundings.files.iter().filter(|file| file.source == file.place);
    let mut shown = Vec::from_iter(files.map(|file| file.source.clone()));
    // A place beside the attempt's directory would be hidden.
    shown.extend(plan.stable_path.clone().filter(|path| path.parent() == plan.directory.parent()));
    let needed = Needed { shown, writable: cache.iter().map(|cache| cache.source.clone()).collect() };
    separator
        .separate(&execution.tenant, execution.spec.attempt_facts().user, needed, plan)
        .map_err(|error| NotStarted::failed("the task cannot be separated", error))?;
    if execution.spec.options.gang.is_some() {
        plan.set_default_variable(NCCL_HOST, &execution.attempt.task.to_string());
    }
    check_workdir(plan)
}

/// Refuses a working directory that the task does not see. It would fail with a misleading error, or succeed in its own
/// `/tmp` and lose its files.
fn check_workdir(plan: &Plan) -> Result<(), NotStarted> {
    let Some(workdir) = plan.workdir.as_deref().filter(|path| path.is_absolute()) else { return Ok(()) };
    let real = workdir.canonicalize().unwrap_or_else(|_| workdir.to_owned());
    let mut covered = plan.separation.iter().flat_map(|separation| separation.covered());
    let Some(hidden) = covered.find(|hidden| workdir.starts_with(hidden) || real.starts_with(hidden)) else {
        return Ok(());
    };
    let message = format!(
        "the working directory {} cannot be used: the task is separated, so it does not see the worker's {}; choose \
         another directory, or ask an operator to map you to a Unix user with `grey user map`",
        workdir.display(),
        hidden.display()
    );
    Err(NotStarted::Ended(Outcome::InputRefused, message))
}
