//! The files, credentials and packages that a shell has, and that a task gets only if its user says so.

mod dialogue;
mod record;

use std::collections::BTreeMap;
use std::fs::Metadata;
use std::path::{Path, PathBuf};

pub use dialogue::{ask, screen, settling_command, unanswered};
use grey_files::{Cause, Purpose, Unsent, Walk, unsent};
pub use record::record;

use crate::error::Error;

/// The most entries that count for a size.
const MAX_MEASURED: usize = 200_000;
/// The most bytes of ignored files that Grey sends without asking, where it may.
pub(crate) const MAX_UNASKED_BYTES: u64 = 1 << 30;
/// The endings of names that tools write and that programs hardly ever read.
const LITTER: [&str; 9] = [".log", ".out", ".err", ".tmp", ".bak", ".orig", ".coverage", "htmlcov/", "logs/"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Answer {
    /// For a symlink, send a copy of its data. For a credential, send it as a secret.
    Send,
    Leave,
    /// Send a symlink as it is.
    InPlace,
}

impl Answer {
    pub fn word(self) -> &'static str {
        match self {
            Answer::Send => "send",
            Answer::Leave => "leave",
            Answer::InPlace => "in-place",
        }
    }

    pub fn of_word(word: &str) -> Option<Answer> {
        [Answer::Send, Answer::Leave, Answer::InPlace].into_iter().find(|answer| answer.word() == word)
    }
}

#[derive(Debug, Clone)]
pub enum Subject {
    /// All that one rule of Git ignores, a secret file, or a symlink.
    Files { cause: Cause, entries: Vec<Unsent> },
    /// A credential of this shell, with the place that mentions it.
    Variable { name: String, place: String },
    /// The command of a setup. Grey proposes it for the lock file `lock`, or else the project names it.
    Setup { line: String, lock: Option<&'static str> },
    /// The user's environment, for a project without a source of packages.
    Environment { prefix: PathBuf },
}

#[derive(Debug, Clone)]
pub struct Question {
    /// The real path of the project.
    pub project: PathBuf,
    pub subject: Subject,
}

impl Question {
    /// One question for each rule of Git, and for each other entry.
    pub(crate) fn about_files(project: &Path, entries: impl IntoIterator<Item = Unsent>) -> Vec<Question> {
        let mut groups: BTreeMap<(Cause, Option<String>), Vec<Unsent>> = BTreeMap::new();
        for entry in entries {
            let own_name = (!matches!(entry.cause, Cause::Ignored(_))).then(|| entry.shown.clone());
            groups.entry((entry.cause.clone(), own_name)).or_default().push(entry);
        }
        let mut questions = Vec::new();
        for ((cause, _), entries) in groups {
            questions
                .push(Question { project: project.to_owned(), subject: Subject::Files { cause, entries } });
        }
        questions.sort_by_cached_key(Question::name);
        questions
    }

    /// The names by which `grey init` takes an answer.
    pub fn names(&self) -> Vec<String> {
        match &self.subject {
            Subject::Files { entries, .. } => entries.iter().map(|entry| entry.shown.clone()).collect(),
            Subject::Variable { name, .. } => vec![format!("${name}")],
            Subject::Setup { .. } => vec!["@setup".to_owned()],
            Subject::Environment { .. } => vec!["@environment".to_owned()],
        }
    }

    pub fn name(&self) -> String {
        self.names().into_iter().next().unwrap_or_default()
    }

    /// The text that stands for a setup or an environment in the user's own file. Another command needs another answer.
    pub(crate) fn entry(&self) -> Option<String> {
        match &self.subject {
            Subject::Setup { line, .. } => Some(format!("setup {line}")),
            Subject::Environment { prefix } => Some(format!("environment {}", prefix.display())),
            Subject::Files { .. } | Subject::Variable { .. } => None,
        }
    }

    pub fn is_about_link(&self) -> bool {
        matches!(self.subject, Subject::Files { cause: Cause::Link(_), .. })
    }

    /// The files of its entries, by their paths in the project. `None` if they are too many, or cannot be read.
    pub(crate) fn files(&self) -> Option<Vec<(PathBuf, Metadata)>> {
        let Subject::Files { entries, .. } = &self.subject else { return Some(Vec::new()) };
        let mut waiting = Vec::from_iter(entries.iter().flat_map(|entry| entry.entries.iter().cloned()));
        let mut files = Vec::new();
        for _ in 0..MAX_MEASURED {
            let Some((path, local)) = waiting.pop() else { return Some(files) };
            let facts = local.symlink_metadata().ok()?;
            if !facts.is_dir() {
                files.push((path, facts));
                continue;
            }
            for entry in local.read_dir().ok()? {
                let name = entry.ok()?.file_name();
                waiting.push((path.join(&name), local.join(&name)));
            }
        }
        None
    }

    fn size_bytes(&self) -> Option<u64> {
        Some(self.files()?.iter().map(|(_, facts)| facts.len()).sum())
    }

    /// The answer that most people would give.
    pub fn proposal(&self, is_local: bool) -> Answer {
        match &self.subject {
            Subject::Variable { .. } | Subject::Files { cause: Cause::Secret, .. } => Answer::Leave,
            Subject::Setup { .. } => Answer::Send,
            // Workers can run only the packages of Linux.
            Subject::Environment { .. } if cfg!(target_os = "linux") => Answer::Send,
            Subject::Environment { .. } => Answer::Leave,
            Subject::Files { cause: Cause::Link(_), .. } if is_local => Answer::InPlace,
            // The link may come with somebody else's repository, and lead to private files.
            Subject::Files { cause: Cause::Link(_), .. } => Answer::Leave,
            Subject::Files { cause: Cause::Ignored(_), entries } => {
                let is_litter = |entry: &Unsent| LITTER.iter().any(|ending| entry.shown.ends_with(ending));
                let is_small = self.size_bytes().is_some_and(|size_bytes| size_bytes <= MAX_UNASKED_BYTES);
                if is_small && !entries.iter().all(is_litter) { Answer::Send } else { Answer::Leave }
            }
        }
    }
}

/// The questions about all files of the project whose real path is `root`.
pub fn open_questions(root: &Path) -> Result<Vec<Question>, Error> {
    let walk = Walk { is_confined: true, holds_back_secrets: true, ..Walk::default() };
    let report = walk.run(root, Purpose::Project, &mut |_| Ok::<(), grey_inputs::Error>(()))?;
    let mut questions = Question::about_files(root, unsent(&report, None));
    // An empty directory needs no decision.
    questions.retain(|question| question.files().is_none_or(|files| !files.is_empty()));
    Ok(questions)
}

/// The user's earlier answer about a symlink, a setup or an environment.
pub fn recorded_answer(question: &Question, personal: &grey_taskfile::Personal) -> Option<Answer> {
    if let Some(entry) = question.entry() {
        if personal.declined.contains(&entry) {
            return Some(Answer::Leave);
        }
        return personal.accepted.contains(&entry).then_some(Answer::Send);
    }
    if !question.is_about_link() {
        None
    } else if personal.links_in_place.contains(&question.name()) {
        Some(Answer::InPlace)
    } else if personal.copied_links.contains(&question.name()) {
        Some(Answer::Send)
    } else {
        None
    }
}
