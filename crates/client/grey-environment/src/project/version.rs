//! Versions from Git's tags. Tasks get no `.git`, so the client writes the files that `git archive` would.
//!
//! They describe the commit and never a dirty work tree, because an edit would otherwise mean a new build.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::{Command, Stdio};

use serde_json::json;

use super::order::{DUNAMAI_FILE, PDM_VARIABLE, SCM_FILE, VersionFacts};

/// The libraries that ask Git.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Reader {
    SetuptoolsScm,
    Dunamai,
    Pdm,
    /// It has no replacement for the repository.
    Other,
}

/// The words that reveal them, in a text without spaces and quotes, and with `_` for `-`.
const READERS: [(&str, Reader); 10] = [
    ("setuptools_scm", Reader::SetuptoolsScm),
    ("hatch_vcs", Reader::SetuptoolsScm),
    ("flit_scm", Reader::SetuptoolsScm),
    ("vcs_versioning", Reader::SetuptoolsScm),
    ("_dynamic_versioning", Reader::Dunamai),
    ("dunamai", Reader::Dunamai),
    ("source=scm", Reader::Pdm),
    ("versioneer", Reader::Other),
    ("versioningit", Reader::Other),
    ("setuptools_git_versioning", Reader::Other),
];

/// The repository of a project.
pub(super) struct Repository<'a> {
    root: &'a Path,
    /// The members of a workspace mostly ask the same.
    answers: BTreeMap<String, Option<String>>,
    /// The path of the project in it, once a package has asked.
    pub(super) place: String,
    pub(super) warnings: Vec<String>,
}

impl<'a> Repository<'a> {
    pub(super) fn of(root: &'a Path) -> Self {
        Repository { root, answers: BTreeMap::new(), place: String::new(), warnings: Vec::new() }
    }

    /// No question may look at the work tree, because Git would run the filters that the repository configures.
    fn git(&mut self, question: &str) -> Option<String> {
        let ask = || {
            let mut git = Command::new("git");
            git.args(question.split(' ')).current_dir(self.root).env("GIT_NO_LAZY_FETCH", "1");
            let output = git.stdin(Stdio::null()).output().ok().filter(|output| output.status.success())?;
            Some(String::from_utf8_lossy(&output.stdout).trim_end().to_owned())
        };
        self.answers.entry(question.to_owned()).or_insert_with(ask).clone()
    }

    /// The facts for a package whose `pyproject.toml`, `setup.py` and `setup.cfg` have this text.
    pub(super) fn facts(&mut self, scripts: &str) -> VersionFacts {
        let plain = scripts.replace([' ', '"', '\''], "").replace('-', "_");
        let Some((name, reader)) = READERS.into_iter().find(|(word, _)| plain.contains(word)) else {
            return VersionFacts::default();
        };
        // Without a commit, the backend does what it does here: it fails, or takes its fallback.
        let Some(facts) = self.describe(reader, scripts) else { return VersionFacts::default() };
        if reader == Reader::Other {
            self.warnings.push(format!(
                "{name} needs .git, which tasks do not get, so the project may have another version number there"
            ));
        }
        facts
    }

    fn describe(&mut self, reader: Reader, scripts: &str) -> Option<VersionFacts> {
        let head = self.git("rev-parse --show-prefix HEAD")?;
        let (place, commit) = head.rsplit_once('\n')?;
        self.place = place.trim_end_matches('/').to_owned();
        let short = commit.get(..7)?;
        let described =
            self.git(&format!("describe --tags --long --abbrev=40 --match={}", tag_pattern(scripts)));
        let (tag, distance) =
            match described.as_ref().and_then(|text| text.rsplit_once('-')?.0.rsplit_once('-')) {
                Some((tag, distance)) => (tag, distance.to_owned()),
                None if reader == Reader::Dunamai => ("v0.0.0", self.git("rev-list --count HEAD --")?),
                None => ("0.0", self.git("rev-list --count HEAD --")?),
            };
        let described = format!("{tag}-{distance}-g{commit}");
        let mut facts = VersionFacts::default();
        match reader {
            Reader::SetuptoolsScm => {
                let text = format!("node: {commit}\ndescribe-name: {described}\n");
                facts.files.insert(SCM_FILE.to_owned(), text);
            }
            Reader::Dunamai => {
                let text = json!({ "hash-full": commit, "hash-short": short, "describe": described });
                facts.files.insert(DUNAMAI_FILE.to_owned(), text.to_string());
            }
            Reader::Pdm => {
                facts.variables.insert(PDM_VARIABLE.to_owned(), pdm_version(tag, &distance, short));
            }
            Reader::Other => {}
        }
        Some(facts)
    }
}

/// The tags that count: the `--match` of a `git describe` in the settings, which is itself never run.
fn tag_pattern(scripts: &str) -> &str {
    let words = scripts.split(|letter: char| letter.is_whitespace() || "\"',=\\".contains(letter));
    let words = words.filter(|word| !word.is_empty()).skip_while(|word| *word != "describe");
    words.skip_while(|word| *word != "--match").nth(1).unwrap_or("*[0-9]*")
}

/// The default scheme of pdm-backend, which takes only a finished version.
fn pdm_version(tag: &str, distance: &str, commit: &str) -> String {
    let release = tag.trim_start_matches(|letter: char| !letter.is_ascii_digit());
    let start = release.trim_end_matches(|letter: char| letter.is_ascii_digit());
    match release.strip_prefix(start).and_then(|last| last.parse::<u32>().ok()) {
        Some(last) if distance != "0" => format!("{start}{}.dev{distance}+g{commit}", u64::from(last) + 1),
        _ => release.to_owned(),
    }
}
