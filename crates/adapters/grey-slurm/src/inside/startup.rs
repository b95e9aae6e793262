//! Keeps the commands of a job in the `PATH` of `bash -l`, whose profile may reset it.

use std::path::{Path, PathBuf};

use grey_io::shell::shell_word;

use super::variables::Variables;
use crate::error::{Result, io};
use crate::text::variable;

/// A shell that runs a script reads the file in this variable after its profile.
const VARIABLE: &str = "BASH_ENV";
/// The user's own value of it. Lmod defines its command `module` in that way.
const USERS_OWN: &str = grey_variables::BASH_ENV;
const FILE: &str = "bash-env";

pub(super) struct StartupFile {
    path: PathBuf,
    text: String,
}

impl StartupFile {
    /// `commands` is the directory of the job's commands, which gets the file.
    pub(super) fn add_to(variables: &mut Variables, commands: &Path) -> StartupFile {
        let path = commands.join(FILE);
        let users_own = variables.insert(VARIABLE.to_owned(), path.display().to_string());
        variables.extend(users_own.map(|own| (USERS_OWN.to_owned(), own)));
        let commands = shell_word(&commands.display().to_string()).to_string();
        let text = format!(
            "if shopt -q login_shell; then PATH={commands}:$PATH; fi\n\
             if [ -r \"${{{USERS_OWN}-}}\" ]; then . \"${USERS_OWN}\"; fi\n"
        );
        StartupFile { path, text }
    }

    pub(super) fn write(&self) -> Result<()> {
        std::fs::write(&self.path, &self.text).map_err(io("write", self.path.display()))
    }
}

/// Gives the variables that a job exports to another one the user's own value again.
pub(crate) fn restore_startup_file(variables: &mut Variables) {
    let ending = format!("/{}/{FILE}", super::RUNNER_DIRECTORY);
    if variables.get(VARIABLE).is_some_and(|path| path.ends_with(&ending)) {
        variables.remove(VARIABLE);
        variables.extend(variable(USERS_OWN).map(|own| (VARIABLE.to_owned(), own)));
    }
}
