//! The decisions about packages: whether a setup may run, and whether the user's environment is copied.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use grey_api::TaskRequest;
use grey_environment::installed::Installed;
use grey_environment::{Setup, is_installed_by_setup};
use grey_taskfile::{EnvironmentChoice, Personal, Prepared, ProjectDefaults, WantedEnvironment, WantedSetup};

use super::placement::sees_this_machine;
use super::source;
use crate::decisions::{Answer, Question, Subject, recorded_answer, unanswered};
use crate::error::Error;

/// The answers of one command, by the project and the name of their question.
type Given = BTreeMap<(PathBuf, String), Answer>;

/// Applies the user's answers to the environments of a job, and returns the questions that have none.
pub(crate) fn decide(prepared: &mut Prepared, is_local: bool, given: &Given) -> Result<Vec<Question>, Error> {
    let mut decider = Decider { is_local, given, open: Vec::new() };
    for (position, wanted) in &mut prepared.environments {
        let Some(task) = prepared.request.tasks.get(*position) else { continue };
        let is_open = matches!(wanted.choice, EnvironmentChoice::IfLocked | EnvironmentChoice::IfAtTop);
        decider.decide_setup(wanted)?;
        if is_open && wanted.is_command && source::find(wanted, &task.command, true)?.is_none() {
            wanted.choice = decider.without_source(wanted, task)?;
        }
    }
    Ok(decider.open)
}

/// The same for a command that asks nothing. It does without the things that Grey would only propose.
pub fn decide_as_recorded(prepared: &mut Prepared, is_local: bool) -> Result<(), Error> {
    let mut open = decide(prepared, is_local, &Given::new())?;
    open.retain(|question| matches!(question.subject, Subject::Setup { lock: None, .. }));
    if open.is_empty() { Ok(()) } else { Err(unanswered(&open, &[Answer::Send])) }
}

/// Removes the questions about directories such as `node_modules`, if a setup installs them or may do so.
pub fn drop_needless(questions: &mut Vec<Question>, has_setup: bool) {
    let may_get_setup = questions.iter().any(|question| matches!(question.subject, Subject::Setup { .. }));
    let is_installed = |question: &Question| match &question.subject {
        Subject::Files { entries, .. } => {
            entries.iter().all(|one| is_installed_by_setup(Path::new(&one.shown)))
        }
        _ => false,
    };
    if has_setup || may_get_setup {
        questions.retain(|question| !is_installed(question));
    }
}

/// The questions about the packages of a project that `grey init` can answer, also if they have an answer.
pub fn questions_of_project(root: &Path, defaults: Option<&ProjectDefaults>) -> Vec<Question> {
    let named = defaults.and_then(|defaults| WantedSetup::of(defaults.get("setup")?, true));
    let setup = match named {
        Some(named) => Some(Subject::Setup { line: source::setup_of(&named).line(), lock: None }),
        None => {
            Setup::proposed(root).map(|(lock, setup)| Subject::Setup { line: setup.line(), lock: Some(lock) })
        }
    };
    let environment =
        Installed::active(root).map(|active| Subject::Environment { prefix: real(&active.prefix) });
    setup
        .into_iter()
        .chain(environment)
        .map(|subject| Question { project: root.to_owned(), subject })
        .collect()
}

fn real(path: &Path) -> PathBuf {
    path.canonicalize().unwrap_or_else(|_| path.to_owned())
}

struct Decider<'a> {
    is_local: bool,
    given: &'a Given,
    open: Vec<Question>,
}

impl Decider<'_> {
    fn answer(&self, question: &Question) -> Result<Option<Answer>, Error> {
        let recorded = recorded_answer(question, &Personal::read(&question.project)?);
        Ok(recorded.or(self.given.get(&(question.project.clone(), question.name())).copied()))
    }

    fn ask(&mut self, question: Question) {
        if self.open.iter().all(|other| other.entry() != question.entry()) {
            self.open.push(question);
        }
    }

    fn decide_setup(&mut self, wanted: &mut WantedEnvironment) -> Result<(), Error> {
        let may_be_proposed = wanted.is_command && wanted.project.is_some();
        let project = source::root_of(wanted);
        let (setup, lock) = match &wanted.setup {
            Some(named) if named.needs_acceptance => (source::setup_of(named), None),
            None if may_be_proposed => match Setup::proposed(&project) {
                Some((lock, setup)) => (setup, Some(lock)),
                None => return Ok(()),
            },
            _ => return Ok(()),
        };
        let question = Question { project, subject: Subject::Setup { line: setup.line(), lock } };
        match self.answer(&question)? {
            Some(Answer::Leave) => wanted.setup = None,
            Some(_) => {
                let Setup { command, files } = setup;
                wanted.setup = Some(WantedSetup { command, files, needs_acceptance: false });
            }
            // A local cluster has the packages that the shell has.
            None if lock.is_some() && self.is_local => {}
            None => self.ask(question),
        }
        Ok(())
    }

    /// The environment of a command whose project has no source.
    fn without_source(
        &mut self,
        wanted: &WantedEnvironment,
        task: &TaskRequest,
    ) -> Result<EnvironmentChoice, Error> {
        let project = source::root_of(wanted);
        let Some(active) = Installed::active(&project) else { return Ok(EnvironmentChoice::None) };
        let prefix = real(&active.prefix);
        if self.is_local && sees_this_machine(task) {
            return Ok(EnvironmentChoice::InPlace(prefix));
        }
        let question = Question { project, subject: Subject::Environment { prefix } };
        match self.answer(&question)? {
            Some(Answer::Leave) => {}
            Some(_) => return Ok(EnvironmentChoice::Local),
            None => self.ask(question),
        }
        Ok(EnvironmentChoice::None)
    }
}
