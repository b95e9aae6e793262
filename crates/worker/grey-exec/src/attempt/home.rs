//! The home directory of a task, and the download cache in it.

use std::io;
use std::os::unix::ffi::OsStrExt;

use grey_agent::{Execution, SharedDirectory};
use grey_core::UnixUser;
use rustix::fs::{AtFlags, Gid, Mode, Uid};

use crate::directory::{AttemptDirectory, HOME};
use crate::protocol::plan::Plan;

const CACHE_VARIABLE: &[u8] = b"XDG_CACHE_HOME=";
/// The variables that tell Hugging Face's libraries where their login is. By default it is in the cache.
const HUB_HOME_VARIABLE: &[u8] = b"HF_HOME=";
const HUB_TOKEN_VARIABLE: &[u8] = b"HF_TOKEN_PATH=";

pub(super) fn create(directory: &AttemptDirectory, user: Option<UnixUser>) -> io::Result<()> {
    create_directory(directory, HOME, user)
}

fn create_directory(directory: &AttemptDirectory, path: &str, user: Option<UnixUser>) -> io::Result<()> {
    rustix::fs::mkdirat(directory.descriptor(), path, Mode::RWXU)?;
    let (uid, gid) = user.map(|user| (Uid::from_raw(user.uid), Gid::from_raw(user.gid))).unzip();
    Ok(rustix::fs::chownat(directory.descriptor(), path, uid, gid, AtFlags::SYMLINK_NOFOLLOW)?)
}

fn is_set(plan: &Plan, prefix: &[u8]) -> bool {
    plan.environment.iter().any(|variable| variable.starts_with(prefix))
}

/// Makes `~/.cache` lead to the download cache.
pub(super) fn link_cache(
    directory: &AttemptDirectory,
    cache: &SharedDirectory,
    execution: &Execution,
    plan: &mut Plan,
) -> io::Result<()> {
    // Programs store absolute paths in their caches, and the path of the home changes with each attempt. A mapped user
    // may have a real home, whose cache counts then.
    if !is_set(plan, CACHE_VARIABLE) && execution.spec.options.run_as.is_none() {
        plan.environment.push([CACHE_VARIABLE, cache.place.as_os_str().as_bytes()].concat());
        // A login in the cache would stay for as long as any task of this person runs.
        if !is_set(plan, HUB_HOME_VARIABLE) && !is_set(plan, HUB_TOKEN_VARIABLE) {
            let logins = format!("{HOME}/.huggingface");
            create_directory(directory, &logins, plan.user())?;
            let token = plan.directory.join(logins).join("token");
            plan.environment.push([HUB_TOKEN_VARIABLE, token.as_os_str().as_bytes()].concat());
        }
    }
    Ok(rustix::fs::symlinkat(&cache.place, directory.descriptor(), format!("{HOME}/.cache"))?)
}
