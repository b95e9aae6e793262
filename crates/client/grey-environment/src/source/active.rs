//! Finds the environment in which the user works on a project.

use std::path::Path;

use super::{VENV_NAMES, poetry};
use crate::installed::Installed;

impl Installed {
    /// The environment in which the user works on the project in `directory`. Conda's `base` belongs to no project.
    pub fn active(directory: &Path) -> Option<Installed> {
        let variable = |name| std::env::var_os(name).filter(|value| !value.is_empty());
        let is_base = variable("CONDA_DEFAULT_ENV").is_some_and(|name| name == "base");
        let conda = if is_base { None } else { variable("CONDA_PREFIX") };
        if let Some(prefix) = variable("VIRTUAL_ENV").or(conda) {
            return Installed::at(Path::new(&prefix));
        }
        let [usual, others @ ..] = VENV_NAMES.map(|name| directory.join(name));
        let other = || others.iter().find(|prefix| prefix.join("pyvenv.cfg").is_file());
        Installed::at(&usual)
            .or_else(|| Installed::at(&poetry::environment_of(directory)?))
            .or_else(|| Installed::at(other()?))
    }
}
