//! The secrets that a task names.

use grey_proof::Digest;
use serde::{Deserialize, Serialize};

use super::spec::TaskSpec;
use crate::model::limits;
use crate::model::rejection::Rejection;

/// The names of the secrets that a task gets, by the form in which it gets them.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct TaskSecrets {
    /// Secrets in environment variables of the same name, ascending.
    pub variables: Vec<String>,
    /// Secrets in files of the same name below `GREY_SECRETS`, ascending.
    pub files: Vec<String>,
}

impl TaskSecrets {
    /// All names, first those of variables. A name can be in both lists.
    pub fn names(&self) -> impl Iterator<Item = &String> {
        self.variables.iter().chain(&self.files)
    }
}

/// The encrypted variables that a submission brings for its own tasks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SealedVariables {
    /// The id of the secrets key.
    pub key: Digest,
    pub nonce: [u8; 12],
    /// The ciphertext with its authentication tag.
    pub sealed: Vec<u8>,
}

/// Checks the name of a secret. It can be the name of a file.
pub fn check_secret_name(field: &str, name: &str) -> Result<(), Rejection> {
    let refuse = |problem: String, limit: usize| {
        Err(Rejection::OutOfBounds { field: field.to_owned(), problem, limit: limit as u64 })
    };
    if name.len() > limits::NAME_BYTES {
        return refuse("has a name that is too long".to_owned(), limits::NAME_BYTES);
    }
    let is_usual = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'.' | b'-');
    let begins_well = name.bytes().next().is_some_and(|first| first.is_ascii_alphabetic() || first == b'_');
    if !begins_well || !name.bytes().all(is_usual) {
        let allowed = "a name begins with a letter or `_`, and has letters, digits, `_`, `.` and `-`";
        return refuse(format!("has the name `{}`; {allowed}", name.escape_debug()), 0);
    }
    Ok(())
}

impl TaskSpec {
    /// Checks the names of its secrets.
    pub(crate) fn check_secrets(&self) -> Result<(), Rejection> {
        let Some(secrets) = &self.options.secrets else { return Ok(()) };
        let refuse = |field: &str, problem: String, limit: usize| {
            Err(Rejection::OutOfBounds { field: field.to_owned(), problem, limit: limit as u64 })
        };
        let count = secrets.names().count();
        if count == 0 {
            return refuse("secrets", "are an empty option".to_owned(), 0);
        }
        if count > limits::TASK_SECRETS {
            return refuse("secrets", "are too many".to_owned(), limits::TASK_SECRETS);
        }
        for (field, names) in [("secrets", &secrets.variables), ("secret_files", &secrets.files)] {
            names.iter().try_for_each(|name| check_secret_name(field, name))?;
            if !names.is_sorted_by(|left, right| left < right) {
                return refuse(field, "name a secret twice or are not sorted".to_owned(), 0);
            }
        }
        for name in &secrets.variables {
            if name.contains(['.', '-']) {
                let problem = format!("name `{name}`, which cannot be a variable; use `secret_files`");
                return refuse("secrets", problem, 0);
            }
            if name.starts_with("GREY_") {
                return refuse("secrets", "set a GREY_ variable, which Grey sets itself".to_owned(), 0);
            }
            if self.environment.binary_search_by(|(variable, _)| variable.cmp(name)).is_ok() {
                return refuse("secrets", format!("must not name `{name}`, which `env` sets as well"), 0);
            }
        }
        Ok(())
    }
}
