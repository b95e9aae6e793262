//! The part of a plan that only the tasks of mapped users have.

use std::collections::BTreeSet;
use std::os::unix::ffi::OsStrExt;
use std::sync::Arc;

use grey_agent::{Execution, SharedDirectory};
use grey_core::Outcome;

use super::{Ground, NotStarted};
use crate::protocol::plan::Plan;
use crate::user::database::{Account, AccountError};
use crate::user::{Login, closed_above, obstacle};

/// The account that a task runs as, if it names one.
pub(super) fn account(
    ground: &Ground<'_>,
    execution: &Execution,
) -> Result<Option<Arc<Account>>, NotStarted> {
    let Some(user) = &execution.spec.options.run_as else { return Ok(None) };
    if let Some(why) = obstacle(ground.fence) {
        return Err(NotStarted::Ended(
            Outcome::Infrastructure,
            format!("the task cannot run as {user}: {why}"),
        ));
    }
    ground.accounts.find(user).map(Some).map_err(|error| match error {
        AccountError::Refused(..) => NotStarted::Ended(Outcome::InputRefused, error.to_string()),
        AccountError::Unavailable(..) => NotStarted::Ended(Outcome::Infrastructure, error.to_string()),
    })
}

/// Lets the task of a plan run as this account.
pub(super) fn log_in(
    account: &Account,
    execution: &Execution,
    cache: Option<&SharedDirectory>,
    plan: &mut Plan,
) -> Result<(), NotStarted> {
    plan.set_default_variable("USER", &account.name);
    plan.set_default_variable("LOGNAME", &account.name);
    plan.set_default_variable("SHELL", &account.shell);
    let default_home = [b"HOME=", plan.known_path().as_os_str().as_bytes()].concat();
    let has_default_home = plan.environment.iter().any(|variable| variable.starts_with(&default_home));
    let home = (has_default_home && account.home.is_absolute()).then(|| account.home.clone());
    let mut login =
        Login { identity: account.identity.clone(), home, closed: Vec::new(), reached: Vec::new() };
    if execution.spec.options.full_isolation.is_none() {
        let files = execution.surroundings.files.iter().filter(|file| file.source == file.place);
        let others =
            plan.layers.iter().chain(files.map(|file| &file.source)).chain(cache.map(|cache| &cache.source));
        login.reached = others.chain([&plan.directory]).cloned().collect();
        let find = || login.reached.iter().filter_map(|path| closed_above(path)).collect::<BTreeSet<_>>();
        let closed = (account.identity.run(find)).map_err(|error| {
            NotStarted::failed("the worker cannot take the rights of the task's user", error)
        })?;
        // The attempt's directory is always a mount of its own, so no hard link leads into it or out of it.
        login
            .reached
            .retain(|path| *path == plan.directory || closed.iter().any(|above| path.starts_with(above)));
        login.closed = closed.into_iter().collect();
    }
    plan.login = Some(login);
    Ok(())
}
