//! The verdict about a proof or a bundle. A check holds only if it has compared something, and has refused nothing.

use std::collections::{BTreeMap, BTreeSet};

use grey_client::harmless;
use grey_proof::Check;
use grey_request::DataName;
use serde::Serialize;

use crate::statements::{OWNERS, REQUIRED};

/// The most refusals of one check that are listed, and the most characters of each.
const MAX_REFUSALS: usize = 1_000;
const MAX_CHARS: usize = 1_000;

/// The most refusals and the most gaps on the short screen.
const MAX_SHOWN: usize = 8;
const STRICT: &str = "strict";

/// A reason why a check is partial. It fails the check unless it is allowed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Gap {
    Entered,
    Unsuccessful,
    Channel,
    Unknown,
    UndeclaredReads,
    Inputs,
    Commands,
    Extra,
    TaskFile,
    Environment,
    Packages,
    Image,
    Files,
    Data,
    Uncommitted,
    EarlierJobs,
    Cache,
    Gang,
    Secrets,
    Results,
}

impl Gap {
    pub const NAMES: [(Gap, &str); 20] = [
        (Gap::Entered, "entered"),
        (Gap::Unsuccessful, "unsuccessful"),
        (Gap::Channel, "channel"),
        (Gap::Unknown, "unknown"),
        (Gap::UndeclaredReads, "undeclared-reads"),
        (Gap::Inputs, "inputs"),
        (Gap::Commands, "commands"),
        (Gap::Extra, "extra"),
        (Gap::TaskFile, "task-file"),
        (Gap::Environment, "environment"),
        (Gap::Packages, "packages"),
        (Gap::Image, "image"),
        (Gap::Files, "files"),
        (Gap::Data, "data"),
        (Gap::Uncommitted, "uncommitted"),
        (Gap::EarlierJobs, "earlier-jobs"),
        (Gap::Cache, "cache"),
        (Gap::Gang, "gang"),
        (Gap::Secrets, "secrets"),
        (Gap::Results, "results"),
    ];

    fn name(self) -> &'static str {
        Gap::NAMES.iter().find(|(gap, _)| *gap == self).map_or("", |(_, name)| name)
    }

    /// Programs compare the member `kind`, in which all parts of a task file have one value.
    fn kind(self) -> &'static str {
        if (Gap::TaskFile..Gap::Results).contains(&self) { Gap::TaskFile.name() } else { self.name() }
    }
}

/// The gaps with which a check still holds.
#[derive(Clone)]
pub struct Strictness {
    is_strict: bool,
    allowed: BTreeSet<Gap>,
}

impl Strictness {
    /// Every gap fails the check, apart from these.
    pub fn allowing(allowed: impl IntoIterator<Item = Gap>) -> Strictness {
        Strictness { is_strict: true, allowed: BTreeSet::from_iter(allowed) }
    }

    /// No gap fails the check.
    pub fn partial() -> Strictness {
        Strictness { is_strict: false, allowed: BTreeSet::from(Gap::NAMES.map(|(gap, _)| gap)) }
    }

    pub(crate) fn refusing(mut self, gap: Gap) -> Strictness {
        self.allowed.remove(&gap);
        self
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Outcome {
    Verified,
    /// It has a gap, or does not meet a requirement.
    Incomplete,
    Contradicted,
}

#[derive(Serialize)]
struct NamedGap {
    kind: &'static str,
    name: &'static str,
    text: String,
    allowed: bool,
}

/// An influence on a result that no digest covers. The reader decides whether it matters.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Door {
    Isolation,
    Network,
    Mount,
    Secret,
    UndeclaredReads,
    Checkpoint,
    Warning,
}

impl Door {
    fn phrase(self) -> &'static str {
        match self {
            Door::Isolation => "the worker's own files",
            Door::Network => "the network",
            Door::Mount => "a mount",
            Door::Secret => "a secret",
            Door::UndeclaredReads => "undeclared reads",
            Door::Checkpoint => "a checkpoint",
            Door::Warning => "a signal before the timeout",
        }
    }
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
struct Remark<Kind> {
    kind: Kind,
    text: String,
}

/// For each thing that is said about tasks, the first of them and their number.
type Tally<Kind> = BTreeMap<(Kind, &'static str), (u64, u64)>;

fn remarks<Kind>(tally: Tally<Kind>) -> impl Iterator<Item = Remark<Kind>> {
    tally.into_iter().map(|((kind, predicate), (first, count))| {
        let others = if count > 1 { format!(" and {} more", count - 1) } else { String::new() };
        Remark { kind, text: format!("Task t{first}{others} {predicate}.") }
    })
}

#[derive(Clone, Default)]
pub(crate) struct Findings {
    pub(crate) checks: Vec<Check>,
    /// The refusals of the checks that have not ended, and the number of further ones. Many tasks have the same.
    open: BTreeMap<&'static str, (BTreeSet<String>, u64)>,
    gaps: BTreeSet<Remark<Gap>>,
    gaps_of_tasks: Tally<Gap>,
    doors: Tally<Door>,
    not_checked: Vec<String>,
    /// The limits that each proof has. They come last.
    pub(crate) limits: BTreeSet<String>,
}

impl Findings {
    pub(crate) fn refuse(&mut self, check: &'static str, refusal: String) {
        let (refusals, more) = self.open.entry(check).or_default();
        let refusal =
            if refusal.len() > MAX_CHARS { refusal.chars().take(MAX_CHARS).collect() } else { refusal };
        if refusals.len() < MAX_REFUSALS {
            refusals.insert(refusal);
        } else {
            *more += u64::from(!refusals.contains(&refusal));
        }
    }

    pub(crate) fn has_refusals(&self) -> bool {
        !self.open.is_empty() || self.checks.iter().any(|check| check.refusal.is_some())
    }

    pub(crate) fn has_refused(&self, name: &str) -> bool {
        let has_refused = |check: &Check| check.name == name && check.refusal.is_some();
        self.open.contains_key(name) || self.checks.iter().any(has_refused)
    }

    /// Whether tasks differ from the task file, or exist beside it.
    pub(crate) fn has_other_tasks(&self) -> bool {
        self.has_refused("inputs")
            || self.has_refused("commands")
            || self.has_gap(Gap::Extra)
            || self.gaps_of_tasks.keys().any(|(gap, _)| *gap == Gap::Extra)
    }

    pub(crate) fn has_gap(&self, kind: Gap) -> bool {
        self.gaps.iter().any(|gap| gap.kind == kind)
    }

    /// Ends a check that has compared `count` things.
    pub(crate) fn end(&mut self, name: &'static str, count: usize, meaning: String) {
        let (refusals, more) = self.open.remove(name).unwrap_or_default();
        let refusals = refusals.into_iter().chain((more > 0).then(|| format!("and up to {more} more")));
        let refusals: Vec<Option<String>> = refusals.map(Some).collect();
        let outcomes = if refusals.is_empty() && count > 0 { vec![None] } else { refusals };
        self.checks.extend(outcomes.into_iter().map(|refusal| Check {
            name,
            meaning: meaning.clone(),
            refusal,
        }));
    }

    pub(crate) fn gap(&mut self, kind: Gap, sentence: impl Into<String>) {
        self.gaps.insert(Remark { kind, text: sentence.into() });
    }

    /// `predicate` continues a sentence that names one or more tasks.
    pub(crate) fn gap_of_task(&mut self, kind: Gap, task: u64, predicate: &'static str) {
        self.gaps_of_tasks.entry((kind, predicate)).or_insert((task, 0)).1 += 1;
    }

    pub(crate) fn door(&mut self, kind: Door, task: u64, predicate: &'static str) {
        self.doors.entry((kind, predicate)).or_insert((task, 0)).1 += 1;
    }

    /// Names a limit that no other file or option would remove.
    pub(crate) fn not_checked(&mut self, sentence: impl Into<String>) {
        self.not_checked.push(sentence.into());
    }

    pub(crate) fn finish(mut self, Strictness { is_strict, allowed }: &Strictness) -> Verdict {
        while let Some(name) = self.open.keys().next().copied() {
            self.end(name, 0, String::new());
        }
        let mut gaps = core::mem::take(&mut self.gaps);
        gaps.extend(remarks(core::mem::take(&mut self.gaps_of_tasks)));
        let gaps = Vec::from_iter(gaps.into_iter().map(|Remark { kind: gap, text }| NamedGap {
            kind: gap.kind(),
            name: gap.name(),
            text,
            allowed: allowed.contains(&gap),
        }));
        let refused = || self.checks.iter().filter(|check| check.refusal.is_some());
        let outcome = if refused().any(|check| ![REQUIRED, OWNERS].contains(&check.name)) {
            Outcome::Contradicted
        } else if gaps.is_empty() && refused().next().is_none() {
            Outcome::Verified
        } else {
            Outcome::Incomplete
        };
        gaps.iter().filter(|gap| !gap.allowed).for_each(|gap| self.refuse(STRICT, gap.text.clone()));
        let meaning = "everything was compared, all tasks succeeded, and nobody entered them";
        self.end(STRICT, usize::from(*is_strict && outcome == Outcome::Verified), meaning.to_owned());
        let accepted = gaps.iter().filter(|gap| gap.allowed).map(|gap| gap.text.clone());
        Verdict {
            holds: !self.has_refusals(),
            outcome,
            strict: *is_strict,
            partial: !gaps.is_empty(),
            checks: self.checks,
            open_doors: remarks(self.doors).collect(),
            not_checked: accepted.chain(self.not_checked).chain(self.limits).collect(),
            gaps,
        }
    }
}

/// The outcome of a verification.
pub struct Report {
    pub holds: bool,
    /// For programs.
    pub document: serde_json::Value,
    /// For people.
    pub text: String,
}

impl Report {
    /// The id of the commit that was compared.
    pub fn commit(&self) -> Option<&str> {
        self.document.pointer("/commit/id")?.as_str()
    }

    /// The paths of the compared files that the commit lacks.
    pub fn files_beside_commit(&self) -> Vec<String> {
        let paths = self.document.pointer("/commit/differences").and_then(|paths| paths.as_array());
        paths.into_iter().flatten().filter_map(|path| path.as_str()).map(str::to_owned).collect()
    }

    /// The data sets of the job, each with its digest.
    pub fn data_sets(&self) -> Vec<(DataName, String)> {
        let named = |data: &serde_json::Value| {
            let version = data.get("version").and_then(|version| version.as_u64()?.try_into().ok());
            let name = DataName { name: data.get("name")?.as_str()?.to_owned(), version };
            Some((name, data.get("digest")?.as_str()?.to_owned()))
        };
        let all = self.document.get("data").and_then(|all| all.as_array());
        all.into_iter().flatten().filter_map(named).collect()
    }

    /// The names of the variables and options whose disclosed values look like credentials.
    pub fn credentials(&self) -> Vec<&str> {
        let names = self.document.get("credentials").and_then(|names| names.as_array());
        names.into_iter().flatten().filter_map(|name| name.as_str()).collect()
    }

    /// The names of its gaps, each once.
    pub fn gaps(&self) -> Vec<String> {
        let gaps = self.document.get("gaps").and_then(|gaps| gaps.as_array());
        let names =
            BTreeSet::from_iter(gaps.into_iter().flatten().filter_map(|gap| gap.get("name")?.as_str()));
        names.into_iter().map(str::to_owned).collect()
    }
}

/// The members that the JSON for a proof and for a bundle share.
#[derive(Serialize)]
pub(crate) struct Verdict {
    pub(crate) holds: bool,
    pub(crate) outcome: Outcome,
    strict: bool,
    partial: bool,
    checks: Vec<Check>,
    gaps: Vec<NamedGap>,
    open_doors: Vec<Remark<Door>>,
    not_checked: Vec<String>,
}

impl Verdict {
    /// Adds its members to those of an object.
    pub(crate) fn added_to(&self, mut report: serde_json::Value) -> serde_json::Value {
        if let (Some(members), serde_json::Value::Object(own)) =
            (report.as_object_mut(), serde_json::json!(self))
        {
            members.extend(own);
        }
        report
    }

    /// The checks, whose names get `width` columns, and what they leave open. Only with `is_verbose` does it have the
    /// limits of all proofs.
    pub(crate) fn shown(&self, width: usize, is_verbose: bool) -> String {
        let width = self.gaps.iter().map(|gap| gap.name.len()).fold(width, usize::max);
        let line = |check: &Check| {
            let (word, said) =
                check.refusal.as_ref().map_or(("holds", &check.meaning), |refusal| ("REFUSED", refusal));
            format!("  {word:8} {:width$} {}\n", check.name, harmless(said))
        };
        if is_verbose {
            return String::from_iter(self.checks.iter().map(line)) + &self.shown_limits();
        }
        let (refused, held): (Vec<&Check>, Vec<&Check>) = self
            .checks
            .iter()
            .filter(|check| check.name != STRICT)
            .partition(|check| check.refusal.is_some());
        let mut text = String::from_iter(held.into_iter().map(line))
            + &first_lines(refused.into_iter().map(line).collect());
        let gap = |gap: &NamedGap| {
            format!(
                "  {:8} {:width$} {}\n",
                if gap.allowed { "gap" } else { "GAP" },
                gap.name,
                harmless(&gap.text)
            )
        };
        text += &first_lines(self.gaps.iter().map(gap).collect());
        let doors = BTreeSet::from_iter(self.open_doors.iter().map(|door| door.kind));
        if !doors.is_empty() {
            let doors = Vec::from_iter(doors.into_iter().map(Door::phrase)).join(", ");
            text += &format!("\nNo hash covers {doors}; --verbose says more.\n");
        }
        text
    }

    fn shown_limits(&self) -> String {
        let doors = Vec::from_iter(self.open_doors.iter().map(|door| &door.text));
        let lists = [
            ("Could also have influenced the results", doors),
            ("Not checked", Vec::from_iter(&self.not_checked)),
        ];
        let mut text = String::new();
        for (title, sentences) in lists.into_iter().filter(|(_, sentences)| !sentences.is_empty()) {
            text.push_str(&format!("\n{title}:\n"));
            text.extend(sentences.into_iter().map(|sentence| format!("  {}\n", harmless(sentence))));
        }
        text
    }

    /// Whether nothing but gaps keeps it from holding.
    pub(crate) fn fails_by_gaps(&self) -> bool {
        !self.holds && self.checks.iter().all(|check| check.refusal.is_none() || check.name == STRICT)
    }

    /// The gaps that a reader must not miss, as a part of the last line.
    pub(crate) fn caveat(&self) -> &'static str {
        match self.gaps.first().map(|gap| gap.name) {
            Some(name) if name == Gap::Entered.name() => ", and somebody entered a task",
            Some(name) if name == Gap::Unsuccessful.name() => ", and not all tasks succeeded",
            _ => "",
        }
    }
}

fn first_lines(mut lines: Vec<String>) -> String {
    if lines.len() > MAX_SHOWN {
        let more = lines.split_off(MAX_SHOWN).len();
        lines.push(format!("  and {more} more, which --verbose lists\n"));
    }
    lines.concat()
}
