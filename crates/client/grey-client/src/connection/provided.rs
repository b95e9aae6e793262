//! The contexts that others provide: the operator for all users of a machine, and a worker for its task. They are JSON,
//! which Python and Go read without a library.

use std::path::{Path, PathBuf};

use grey_inputs::read_bounded;
use serde::{Deserialize, Serialize};

use crate::error::Error;
use crate::system::{home, home_of_account, is_open_to_others};

const MACHINE_FILE: &str = "/etc/grey/context.json";
/// Names another file than [`MACHINE_FILE`], or none if it is empty.
const MACHINE_VARIABLE: &str = grey_variables::MACHINE_CONTEXT;
const MAX_FILE_BYTES: u64 = 1024 * 1024;

/// The content of such a file. Workers and clients can have different versions, so unknown fields are ignored.
#[derive(Serialize, Deserialize)]
pub struct Provided {
    /// Only a machine's context has a name.
    #[serde(default)]
    pub name: String,
    pub addresses: Vec<String>,
    pub ca: Option<String>,
    /// Only a task's context has a token.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
}

impl Provided {
    pub fn read(path: &Path) -> Result<Provided, Error> {
        serde_json::from_slice(&read_bounded(path, MAX_FILE_BYTES)?)
            .map_err(|error| Error::usage(format!("{} is not a context: {error}", path.display())))
    }
}

/// The file of the task in which this command runs, if that has `api_access`.
pub fn task_file() -> Option<PathBuf> {
    std::env::var_os(grey_api::TASK_CONTEXT).filter(|path| !path.is_empty()).map(PathBuf::from)
}

/// The place of the machine's file, whether it exists or not.
pub fn machine_path() -> Option<PathBuf> {
    match std::env::var_os(MACHINE_VARIABLE) {
        Some(path) => (!path.is_empty()).then(|| path.into()),
        // On Windows, every user could create it.
        None => cfg!(unix).then(|| MACHINE_FILE.into()),
    }
}

/// The machine's file. One that the variable names has to exist, or a mistake would lead to a local cluster.
pub fn machine_file() -> Option<PathBuf> {
    machine_path()
        .filter(|path| std::env::var_os(MACHINE_VARIABLE).is_some() || path.symlink_metadata().is_ok())
}

fn token_path_in(home: &Path, name: &str) -> PathBuf {
    home.join(format!(".config/grey/{name}.token"))
}

/// The place for a new token of this user for the machine's context.
pub fn token_path(name: &str) -> Result<PathBuf, Error> {
    let home = home().or_else(home_of_account);
    Ok(token_path_in(&home.ok_or_else(|| Error::usage("the home directory is unknown; set HOME"))?, name))
}

/// The file with this user's token for the machine's context. Tools that call `sbatch` hide or replace `HOME`.
pub fn token_file(name: &str) -> Result<Option<PathBuf>, Error> {
    let found = |home: PathBuf| {
        let path = token_path_in(&home, name);
        Some((path.metadata().ok()?, path))
    };
    match home().and_then(found).or_else(|| home_of_account().and_then(found)) {
        Some((facts, path)) if is_open_to_others(&facts) => {
            let error =
                Error::usage(format!("{} has a token, and other users can read or write it", path.display()));
            Err(error.hint(format!("chmod 600 {}", path.display())))
        }
        found => Ok(found.map(|(_, path)| path)),
    }
}

/// The error for a user without a token for the machine's context.
pub fn no_token(name: &str) -> Error {
    Error::usage(format!("you have no token for `{name}`, the cluster of this machine"))
        .hint("run `grey login`; or ask the operator for a token, and paste it into `grey context token`")
}
