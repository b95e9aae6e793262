//! The one step for the packages of other languages: a command of the project, such as `npm ci`, whose files tasks get.

#[cfg(feature = "hosting")]
mod run;

use std::path::{Path, PathBuf};

use grey_files::{Found, Purpose, Walk};
use grey_io::pattern::{Hidden, Pattern};
#[cfg(feature = "hosting")]
pub(crate) use run::run;

use crate::error::EnvironmentError;
use crate::settings::{Settings, Urls};
use crate::step::{BUILD_ARGUMENT, Content, LAYER_FILE, Step};
use crate::{planning, text};

/// The argument of a build that selects this step. Its command follows.
pub(crate) const SETUP_ARGUMENT: &str = "setup";
/// The input with the settings. The other inputs are files of the project, at their own paths.
pub(crate) const SETUP_SETTINGS_FILE: &str = "grey-setup.json";
/// A task has at most 1,024 inputs.
const MAX_FILES: usize = 1_000;

/// The lock files of other languages, each with its command and with the other files that this reads.
const PROPOSALS: [(&str, &[&str], &[&str]); 5] = [
    ("package-lock.json", &["npm", "ci"], &["**/package.json", ".npmrc"]),
    (
        "pnpm-lock.yaml",
        &["pnpm", "install", "--frozen-lockfile"],
        &["**/package.json", ".npmrc", "pnpm-workspace.yaml", "patches"],
    ),
    (
        "yarn.lock",
        &["yarn", "install", "--frozen-lockfile"],
        &["**/package.json", ".npmrc", ".yarnrc", ".yarnrc.yml", ".yarn"],
    ),
    ("renv.lock", &["Rscript", "-e", "renv::restore()"], &[".Rprofile", "renv"]),
    ("Manifest.toml", &["julia", "--project", "-e", "using Pkg; Pkg.instantiate()"], &["Project.toml"]),
];
/// The directories in which such commands install.
const INSTALLED: [&str; 2] = ["node_modules", "renv/library"];

/// A command that installs packages, and the files on which it depends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Setup {
    pub command: Vec<String>,
    /// Patterns of files and directories, from the top of the project.
    pub files: Vec<String>,
}

/// Whether a path of a project has the packages that a setup installs again.
pub fn is_installed_by_setup(path: &Path) -> bool {
    INSTALLED.iter().any(|name| path.ends_with(name))
}

impl Setup {
    /// The step for the lock file at the top of a project, with the name of that file.
    pub fn proposed(root: &Path) -> Option<(&'static str, Setup)> {
        let (lock, command, others) = PROPOSALS.into_iter().find(|(lock, ..)| root.join(lock).is_file())?;
        let mut files = vec![lock.to_owned()];
        for other in others {
            if root.join(other.trim_start_matches("**/")).exists() {
                files.push((*other).to_owned());
            }
        }
        Some((lock, Setup { command: command.iter().map(|word| (*word).to_owned()).collect(), files }))
    }

    /// Its command as a line of shell.
    pub fn line(&self) -> String {
        grey_io::shell::shell_line(&self.command)
    }

    /// The task that runs it. `walk` finds the files that the project sends, and the step gets no others. `programs` is
    /// the directory of its program, if workers share this machine.
    pub fn step(
        &self,
        root: &Path,
        walk: &Walk,
        settings: &Settings,
        programs: Option<PathBuf>,
    ) -> Result<Step, EnvironmentError> {
        let mut tools = settings.of_machine();
        tools.search_path.extend(programs);
        let mut step = Step {
            name: format!("setup `{}`", self.line()),
            arguments: [&[BUILD_ARGUMENT.to_owned(), SETUP_ARGUMENT.to_owned()], &self.command[..]].concat(),
            outputs: vec![LAYER_FILE.to_owned()],
            in_environment: true,
            is_in_project: true,
            ..Step::default()
        };
        // The command of a project gets no login of the user.
        let (mut credentials, _) = settings.credentials(&Urls::default());
        credentials.hosts.clear();
        step.secrets = planning::secrets(&credentials)?;
        step.inputs
            .extend(self.list(root, walk)?.into_iter().map(|(path, file)| (path, Content::File(file))));
        step.inputs.insert(SETUP_SETTINGS_FILE.to_owned(), Content::Bytes(text::json(&tools)?.into()));
        Ok(step)
    }

    fn list(&self, root: &Path, walk: &Walk) -> Result<Vec<(String, PathBuf)>, EnvironmentError> {
        let wrong = |problem: String| EnvironmentError::Unsupported(format!("`setup.files`: {problem}"));
        let mut patterns = Vec::new();
        for text in &self.files {
            let pattern = Pattern::new(text.trim_start_matches("./").trim_end_matches('/'));
            patterns.push((text, pattern.map_err(|error| wrong(format!("`{text}`: {error}")))?, false));
        }
        let mut files = Vec::new();
        walk.run::<EnvironmentError>(root, Purpose::Project, &mut |entry| {
            let (Found::File(_), Ok(path)) = (entry.found, String::from_utf8(entry.path)) else {
                return Ok(());
            };
            // A project can send the packages of this machine, too.
            if Path::new(&path).ancestors().any(is_installed_by_setup) {
                return Ok(());
            }
            let mut is_wanted = false;
            for (_, pattern, is_used) in &mut patterns {
                let mut ends = path.match_indices('/').map(|(end, _)| end).chain([path.len()]);
                if ends.any(|end| pattern.matches(&path[..end], Hidden::Matched)) {
                    *is_used = true;
                    is_wanted = true;
                }
            }
            if is_wanted {
                files.push((path, entry.local));
            }
            Ok(())
        })?;
        if let Some((text, ..)) = patterns.iter().find(|(.., is_used)| !is_used) {
            return Err(wrong(format!(
                "`{text}` matches no file that the project sends; to send an ignored one, list it with a leading `!` in \
                 .greyignore"
            )));
        }
        if files.len() > MAX_FILES {
            return Err(wrong(format!(
                "these are {} files, and the limit is {MAX_FILES}; name fewer",
                files.len()
            )));
        }
        Ok(files)
    }
}
