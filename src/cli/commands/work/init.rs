//! `grey init`: writes the defaults of a project, and asks about the files and variables that tasks would lack.

use std::io::IsTerminal;
use std::path::{Path, PathBuf};

use grey_client::environment::file_name;
use grey_client::error::Error;
use grey_client::setup::{
    BEST_MATCH, DOWNLOAD_CACHE, LIKE_SHELL, add_default, add_rule, add_variable, create_defaults,
    environment_lines, is_env_file, undecided_entries, variable_entry,
};
use grey_client::submission::not_sent::undecided_variables;
use grey_client::system::home;
use grey_client::units::shown_size;
use grey_client::{NoticeKind, Progress, Reporter, harmless};
use grey_environment::Survey;
use grey_taskfile::{DEFAULTS_FILE, ProjectDefaults};
use serde::Serialize;

use crate::cli::output::Output;

/// The most entries that are listed or asked about.
const MAX_ENTRIES: usize = 30;

/// Arguments of `grey init`.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  grey init                     write grey-project.toml
  grey run python train.py      run with the project's files and packages, and get changed files back

`grey run`, `shell`, `map` and `submit` use the file from any directory below it. Flags override it.

It lists the files that Git ignores, which tasks do not get. On a terminal it asks about each, and writes your answers to
.greyignore. Run it again whenever a command prints \"not sent\".

Every task then has the whole project as its input, so any edit makes all cached tasks run again. To cache the stages of
a pipeline separately, list the files of each in `project_files`.")]
pub struct InitArguments {
    /// The top directory of the project
    #[arg(default_value = ".", value_name = "DIR")]
    directory: PathBuf,
}

#[derive(Serialize)]
struct Initialised<'a> {
    file: &'a Path,
    created: bool,
    /// The file that lists the dependencies.
    environment: Option<&'a Path>,
    /// The ignored paths and the variables about which no rule decides.
    not_sent: Vec<String>,
}

pub fn init(arguments: &InitArguments, output: &Output) -> Result<u8, Error> {
    output.must_not_be_names()?;
    let named = arguments.directory.display();
    let root = arguments.directory.canonicalize().ok().filter(|root| root.is_dir());
    let root = root.ok_or_else(|| Error::usage(format!("there is no directory {named}")))?;
    let mut shared =
        [home(), Some(std::env::temp_dir())].into_iter().flatten().flat_map(|path| path.canonicalize());
    if root.parent().is_none() || shared.any(|path| path == root) {
        let message =
            format!("every task that you start below {} would get all of its files", root.display());
        return Err(Error::usage(message).hint("run `grey init` in the directory of one project"));
    }
    let file = root.join(DEFAULTS_FILE);
    let survey = Survey::of(&root);
    let others = harmless(&survey.others.join(", "));
    let summary = match &survey.source {
        Some(source) if others.is_empty() => format!("the environment of {}", file_name(&source.file)),
        Some(source) => format!("the environment of {}, but not that of {others}", file_name(&source.file)),
        None if others.is_empty() => "its Python packages once it has a Python lock file".to_owned(),
        None => format!("its Python packages once you export {others} as a requirements.txt"),
    };
    let lines = environment_lines(&root, &survey);
    let created = create_defaults(&root, &lines)?;
    let defaults = ProjectDefaults::read(&root, &root)?;
    output.note(&match created {
        true => format!("wrote {DEFAULTS_FILE}: tasks get this project, and {summary}"),
        false => format!("{DEFAULTS_FILE} exists"),
    });
    if survey.lacks_poetry_python && defaults.get("python").is_none() {
        output.note("`poetry run grey init` also finds the version of Python that Poetry uses");
    }
    let can_ask =
        std::io::stdin().is_terminal() && std::io::stderr().is_terminal() && !output.is_for_programs();
    let dialogue = Dialogue { root: &root, can_ask, output };
    dialogue.offer_keys(&defaults)?;
    dialogue.offer_environment(&defaults, &lines, survey.has_extra_index)?;
    let mut not_sent = dialogue.offer_entries()?;
    not_sent.extend(dialogue.offer_variables(&defaults)?);
    let environment = survey.source.as_ref().map(|source| source.file.as_path());
    output.result(&Initialised { file: &file, created, environment, not_sent }, String::new)?;
    output
        .note("next: `grey run --dry-run` lists the files, and `grey run COMMAND` runs a command among them");
    Ok(0)
}

/// The questions about a project. Each one that gets no answer becomes a note with the line to write.
struct Dialogue<'a> {
    root: &'a Path,
    can_ask: bool,
    output: &'a Output,
}

impl Dialogue<'_> {
    fn ask(&self, question: &str) -> Option<bool> {
        let mut answers = std::iter::from_fn(|| {
            self.output.notify(NoticeKind::Prompt, &format!("{question} [y or n; Enter decides later]"));
            std::io::stdin().lines().next()?.ok()
        });
        let understood = |answer: String| match answer.trim().to_lowercase().as_str() {
            "y" | "yes" => Some(Some(true)),
            "n" | "no" => Some(Some(false)),
            "" => Some(None),
            _ => None,
        };
        self.can_ask.then(|| answers.find_map(understood))??
    }

    /// Offers the keys of a new file to one that lacks them.
    fn offer_keys(&self, defaults: &ProjectDefaults) -> Result<(), Error> {
        for (line, is_set, is_in_table) in [
            (LIKE_SHELL, defaults.like_shell.is_some(), false),
            (DOWNLOAD_CACHE, defaults.get("download_cache").is_some(), true),
        ] {
            let Some((setting, effect)) = line.split_once('#').filter(|_| !is_set) else { continue };
            let offer = format!("`{}` ({})", setting.trim(), effect.trim());
            let chosen = self
                .ask(&format!("add {offer}?"))
                .map(|is_wanted| line.replacen("true", &is_wanted.to_string(), 1));
            if !chosen.map_or(Ok(false), |line| add_default(self.root, &line, is_in_table))? {
                let place = if is_in_table { "below" } else { "above" };
                self.output.note(&format!("you can add {offer} {place} [defaults]"));
            }
        }
        Ok(())
    }

    /// Offers the lines about the environment that the file lacks. A file that names a source keeps it.
    fn offer_environment(
        &self,
        defaults: &ProjectDefaults,
        lines: &[String],
        has_extra_index: bool,
    ) -> Result<(), Error> {
        for line in lines.iter().map(String::as_str).chain(has_extra_index.then_some(BEST_MATCH)) {
            let Some((setting, effect)) = line.rsplit_once("  # ") else { continue };
            let Some((key, value)) = setting.trim().split_once(" = ") else { continue };
            let is_open = |old: &serde_json::Value| {
                (old == "none" || old == "auto") && old.to_string().as_str() != value
            };
            if !defaults.get(key).is_none_or(is_open) {
                continue;
            }
            let offer = harmless(&format!("`{}` ({effect})", setting.trim()));
            match self.ask(&format!("set {offer}?")) {
                Some(false) => {}
                Some(true) if add_default(self.root, line, true)? => {}
                _ => self.output.note(&format!("you can set {offer} below [defaults]")),
            }
        }
        Ok(())
    }

    /// Returns the entries that stay undecided.
    fn offer_entries(&self) -> Result<Vec<String>, Error> {
        let entries =
            self.output.during_blocking("listing the ignored files", || undecided_entries(self.root))?;
        let mut undecided = Vec::new();
        for (number, (entry, size_bytes)) in entries.iter().enumerate() {
            let what = format!("{} ({})", harmless(&entry.shown), shown_size(*size_bytes));
            let rule = harmless(&String::from_utf8_lossy(&entry.rule));
            if number >= MAX_ENTRIES {
                // The next call asks about it.
            } else if is_env_file(entry) {
                let path = harmless(&entry.shown);
                self.output.note(&format!(
                    "not sent: {what}; --env-file {path} or GREY_ENV_FILE={path} passes its values as secrets, and `{rule}` in .greyignore leaves it out"
                ));
            } else if let Some(is_wanted) = self.ask(&format!("Git ignores {what}; send it to tasks?")) {
                add_rule(self.root, &[if is_wanted { &b"!"[..] } else { b"" }, &entry.rule].concat())?;
                continue;
            } else {
                self.output.note(&format!(
                    "not sent: {what}; in .greyignore, `!{rule}` sends it, and `{rule}` leaves it out"
                ));
            }
            undecided.push(entry.shown.clone());
        }
        if let Some(more @ 1..) = entries.len().checked_sub(MAX_ENTRIES) {
            self.output.note(&format!("not sent: {more} more, which `grey run --dry-run` lists"));
        }
        Ok(undecided)
    }

    /// Returns the variables that stay undecided.
    fn offer_variables(&self, defaults: &ProjectDefaults) -> Result<Vec<String>, Error> {
        let is_set = |name: &str| defaults.get("env").is_some_and(|variables| variables.get(name).is_some());
        let mut undecided = Vec::new();
        for (name, value) in undecided_variables(self.root).into_iter().filter(|(name, _)| !is_set(name)) {
            let entry = variable_entry(self.root, name, &value);
            let shown = harmless(&entry);
            let is_decided = match self.ask(&format!("your shell sets {name}; give tasks `{shown}`?")) {
                Some(true) => add_variable(self.root, &entry)?,
                Some(false) => add_rule(self.root, format!("${name}").as_bytes()).map(|()| true)?,
                None => false,
            };
            if !is_decided {
                self.output.note(&format!("not sent: ${name}; `{shown}` in the defaults' `env` sets it, and `${name}` in .greyignore leaves it out"));
                undecided.push(format!("${name}"));
            }
        }
        Ok(undecided)
    }
}
