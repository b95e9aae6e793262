//! The one way from a task document to the request for a cluster: its files, its variables, and the user's decisions.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use grey_files::{Decided, LinkUse};
use grey_inputs::Inputs;
use grey_taskfile::{Personal, Prepared};

use super::env_file::EnvFile;
use super::unsent;
use super::variables::Shell;
use crate::connection::session::Target;
use crate::decisions::{Answer, Question, Subject, ask, record, unanswered};
use crate::environment;
use crate::error::{Error, REFUSED};
use crate::files::local_inputs::Reading;
use crate::{Progress, Reporter, harmless};

/// The things that the flags of a command say about the reading of a document.
pub struct Preparation<'a> {
    pub reading: Reading,
    /// The directory to which the command fetches results.
    pub results: Option<&'a Path>,
    pub env_file: Option<EnvFile>,
    /// The answer to all questions, from `--ignored`.
    pub answer: Option<Answer>,
    pub mode: Mode,
    pub target: &'a Target,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    Submit,
    /// Nothing is sent, so nothing is asked.
    DryRun,
    /// The same, and files are only listed.
    Preview,
}

/// A job as it will be sent.
pub struct Ready {
    pub prepared: Prepared,
    /// The variables that Grey has passed on by itself.
    pub shell_variables: BTreeSet<String>,
}

/// The answers that no file has.
#[derive(Default)]
struct Answers {
    files: BTreeMap<PathBuf, Decided>,
    granted: BTreeSet<String>,
    withheld: BTreeSet<String>,
    /// All answers, by the project and the name of their question.
    settled: BTreeMap<(PathBuf, String), Answer>,
}

impl Answers {
    /// Returns whether the job changes by this answer.
    fn add(&mut self, question: &Question, answer: Answer) -> bool {
        self.settled.insert((question.project.clone(), question.name()), answer);
        match &question.subject {
            // Without a setup, the packages on this machine need a decision.
            Subject::Setup { .. } | Subject::Environment { .. } => return true,
            Subject::Variable { name, .. } => {
                let names = if answer == Answer::Leave { &mut self.withheld } else { &mut self.granted };
                names.insert(name.clone());
            }
            Subject::Files { .. } if answer == Answer::Leave => {}
            Subject::Files { entries, .. } => {
                let decided = self.files.entry(question.project.clone()).or_default();
                for entry in entries {
                    decided.rules.extend([b"!", &entry.rule[..], b"\n"].concat());
                }
                if question.is_about_link() {
                    let usage = if answer == Answer::InPlace { LinkUse::InPlace } else { LinkUse::Copy };
                    let paths = entries.iter().flat_map(|entry| &entry.entries);
                    decided.links.extend(paths.map(|(path, _)| (grey_files::portable(path), usage)));
                }
            }
        }
        answer != Answer::Leave
    }
}

/// The answer to all questions: the word of `--ignored`, or else that of its variable.
pub fn answer_to_all(word: Option<&str>) -> Result<Option<Answer>, Error> {
    let of_shell = std::env::var(grey_variables::IGNORED).ok().filter(|word| !word.is_empty());
    match word.or(of_shell.as_deref()) {
        None => Ok(None),
        Some("send") => Ok(Some(Answer::Send)),
        Some("leave") => Ok(Some(Answer::Leave)),
        Some(_) => Err(Error::usage(format!("{} must be `send` or `leave`", grey_variables::IGNORED))),
    }
}

impl Preparation<'_> {
    /// Builds a job, and again after each decision that changes its files.
    pub fn run(
        &self,
        reporter: &dyn Reporter,
        build: impl Fn(Inputs) -> Result<Prepared, grey_inputs::Error>,
    ) -> Result<Ready, Error> {
        let sources = self.reading.inputs(self.results, reporter);
        let mut answers = Answers::default();
        loop {
            let mut inputs =
                sources.afresh().reading(self.reading.settings(self.results, answers.files.clone()));
            if self.mode == Mode::Preview {
                inputs = inputs.previewing();
            }
            let mut prepared = reporter.during_blocking("reading the inputs", || build(inputs))?;
            if let Some(remark) = prepared.inputs.lost_link()
                && self.mode == Mode::Submit
                && self.answer != Some(Answer::Leave)
            {
                return Err(Error { exit_status: REFUSED, ..Error::failed(harmless(&remark.to_string())) }
                    .hint("add its path to .greyignore if tasks do not need it, or send it as a symlink with --keep-links"));
            }
            let of_packages = environment::decide(&mut prepared, self.target.is_local(), &answers.settled)?;
            let (shell_variables, mut questions) = self.add_variables(&mut prepared, &answers)?;
            questions.retain(|question| {
                !answers.settled.contains_key(&(question.project.clone(), question.name()))
            });
            let has_setup = prepared.environments.iter().any(|(_, wanted)| wanted.setup.is_some());
            questions.extend(of_packages);
            environment::drop_needless(&mut questions, has_setup);
            if !self.settle(&prepared, questions, &mut answers, reporter)? {
                return Ok(Ready { prepared, shell_variables });
            }
        }
    }

    /// Returns the names that come from the shell, and all questions about the job.
    fn add_variables(
        &self,
        prepared: &mut Prepared,
        answers: &Answers,
    ) -> Result<(BTreeSet<String>, Vec<Question>), Error> {
        let Prepared { request, inputs, .. } = prepared;
        let project = request.tasks.iter().find_map(|task| Some(inputs.project_of(task)?.0));
        let project = project.unwrap_or_else(|| ".".into());
        let env_file = match &self.env_file {
            Some(file) => file.apply(&mut request.tasks, &project)?,
            None => None,
        };
        // A command without files also works in a directory that was removed.
        let project = project.canonicalize().unwrap_or(project);
        let mut granted = answers.granted.clone();
        granted.extend(Personal::read(&project)?.secret_variables);
        let passed =
            Shell::here(&project, self.target.is_local())?.pass(prepared, &granted, &answers.withheld)?;
        let mut questions = unsent::questions(prepared, env_file.as_deref());
        for (name, place) in passed.undecided {
            questions.push(Question { project: project.clone(), subject: Subject::Variable { name, place } });
        }
        Ok((passed.names, questions))
    }

    /// Finds answers to the questions. Returns whether the job has to be built again.
    fn settle(
        &self,
        prepared: &Prepared,
        questions: Vec<Question>,
        answers: &mut Answers,
        reporter: &dyn Reporter,
    ) -> Result<bool, Error> {
        let mut rules = unsent::Rules::of(prepared, self.target);
        let mut has_changed = false;
        let mut open = Vec::new();
        for question in questions {
            // `--ignored leave` also keeps back what Grey would send by itself.
            let is_left = self.answer == Some(Answer::Leave) && !question.is_about_link();
            let answer = match question.subject {
                // `--ignored` is about the things of this machine, and accepts no command.
                Subject::Setup { lock: None, .. } => None,
                Subject::Setup { lock: Some(_), .. } => self.answer.and(Some(Answer::Leave)),
                _ if is_left => self.answer,
                _ => rules.answer(&question)?.or(self.answer),
            };
            match answer {
                Some(answer) => has_changed |= answers.add(&question, answer),
                None => open.push(question),
            }
        }
        // The files that are now sent can raise questions too, and all belong on one screen.
        if has_changed || open.is_empty() || self.mode != Mode::Submit {
            return Ok(has_changed);
        }
        // One command of `grey init` settles one project.
        let project = open.first().map(|first| first.project.clone());
        open.retain(|question| Some(&question.project) == project.as_ref());
        let proposed = Vec::from_iter(open.iter().map(|question| question.proposal(self.target.is_local())));
        let Some(given) = ask(&open, &proposed, reporter) else {
            return Err(unanswered(&open, &proposed));
        };
        let mut files = BTreeSet::new();
        for (question, answer) in open.iter().zip(given) {
            files.insert(record(question, answer)?);
            answers.add(question, answer);
        }
        reporter.note(&format!("your answers are in {}", Vec::from_iter(files).join(" and ")));
        Ok(true)
    }
}
