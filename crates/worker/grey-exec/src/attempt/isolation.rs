//! The parts of a plan that only the isolation levels `limits` and `full` have.

use std::path::Path;

use grey_agent::{Execution, SharedDirectory};
use grey_core::{Outcome, UnixUser};

use super::limits::Capped;
use super::{Ground, NotStarted};
use crate::protocol::plan::{Allotment, Plan};
use crate::sandbox::network::spec::Network;
use crate::sandbox::prepare::{Confined, Sees, show_account};
use crate::sandbox::private_root::{SHARED_MEMORY, TEMPORARY_FILES};
use crate::sandbox::surroundings;
use crate::user::database::Account;

/// Adds the caps of a task at the level `limits` to its plan.
pub(super) fn cap<'a>(
    ground: &Ground<'a>,
    execution: &Execution,
    plan: &mut Plan,
) -> Result<Option<Capped<'a>>, NotStarted> {
    let Some(named) = &execution.spec.options.limits else { return Ok(None) };
    let limits = ground.limits.map_err(|why| {
        NotStarted::Ended(Outcome::Infrastructure, format!("this worker cannot limit tasks: {why}"))
    })?;
    let resource_caps = limits
        .reserve(&execution.spec, named)
        .map_err(|error| NotStarted::failed("the attempt's cgroup cannot be prepared", error))?;
    plan.resource_caps = Some(resource_caps.clone());
    plan.allotment = limits.core_locks.clone().map(|core_locks| Allotment {
        core_locks,
        millicores: execution.spec.resources.cpu_millicores.max(named.cpu_millicores.unwrap_or(0)),
        turn: execution.attempt.task.0 as u32,
        hidden_nodes: execution.surroundings.hidden_nodes.clone(),
    });
    Ok(Some(Capped::new(limits, resource_caps)))
}

/// Adds the surroundings of a task at the level `full` to its plan.
pub(super) fn confine<'a>(
    ground: &Ground<'a>,
    execution: &Execution,
    capped: Option<&Capped<'_>>,
    account: Option<&Account>,
    cache: Option<&SharedDirectory>,
    plan: &mut Plan,
) -> Result<Option<Confined<'a>>, NotStarted> {
    if execution.spec.options.full_isolation.is_none() {
        return Ok(None);
    }
    let Some((confiner, capped)) = ground.confiner.zip(capped) else {
        let message = "this worker cannot run tasks at the level `full`: see `grey doctor`";
        return Err(NotStarted::Ended(Outcome::Infrastructure, message.to_owned()));
    };
    check_workdir(execution)?;
    plan.network = Network::of(&execution.spec, ground.network);
    let mut shown = execution.surroundings.clone();
    shown.directories.extend(cache.cloned());
    let common = surroundings::common(&shown, &plan.directory);
    let sees = common.map_or(Sees::Own, Sees::Common);
    // An account may have a group of the system, such as `users`. It gets that below, since this machine has named it.
    let mapped = account.map(|account| UnixUser::with_own_group(account.identity.user.uid));
    let (mut confinement, confined) = confiner
        .confine(
            mapped.or(execution.spec.attempt_facts().user),
            &plan.work(),
            capped.memory_cap_bytes(),
            plan.network.as_ref(),
            sees,
        )
        .map_err(|error| NotStarted::failed("the attempt's user and network cannot be prepared", error))?;
    if let Some(account) = account {
        let mut mounts = execution.surroundings.directories.iter();
        let has_home = mounts.any(|mount| mount.writable && account.home.starts_with(&mount.place));
        show_account(account, &if has_home { account.home.clone() } else { plan.work() }, &mut confinement);
    }
    if confinement.prepared().is_none() {
        surroundings::add(&shown, &plan.directory, &mut confinement)
            .map_err(|message| NotStarted::Ended(Outcome::InputRefused, message))?;
    }
    plan.confinement = Some(confinement);
    Ok(Some(confined))
}

/// Refuses a working directory whose path the sandbox has, too. The task would succeed there, without the worker's files,
/// and lose its own. With an image, nobody expects the worker's directory.
fn check_workdir(execution: &Execution) -> Result<(), NotStarted> {
    let Some(workdir) = &execution.spec.options.workdir else { return Ok(()) };
    let has_image = execution.surroundings.trees.iter().any(|tree| tree.place == Path::new("/"));
    match [TEMPORARY_FILES, SHARED_MEMORY].into_iter().find(|own| Path::new(workdir).starts_with(own)) {
        Some(own) if !has_image => Err(NotStarted::Ended(
            Outcome::InputRefused,
            format!(
                "the working directory {workdir} cannot be used: at the level `full`, the task has its own empty {own}, \
                 whose files are lost when it exits; choose a directory in a mount that is granted to the tenant"
            ),
        )),
        _ => Ok(()),
    }
}
