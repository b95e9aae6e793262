//! The verdict about a proof or a bundle. A check holds only if it has compared something, and has refused nothing.

use std::collections::{BTreeMap, BTreeSet};

use grey_client::harmless;
use grey_proof::Check;
use serde::Serialize;

/// The most refusals of one check that are listed, and the most characters of each.
const MAX_REFUSALS: usize = 1_000;
const MAX_CHARS: usize = 1_000;

/// A reason why a check is partial. A strict verification refuses all of them.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Gap {
    Entered,
    Unsuccessful,
    Channel,
    Unknown,
    Inputs,
    Commands,
    Extra,
    TaskFile,
    Results,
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

#[derive(PartialEq, Eq, PartialOrd, Ord, Serialize)]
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

#[derive(Default)]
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

    pub(crate) fn finish(mut self, is_strict: bool) -> Verdict {
        while let Some(name) = self.open.keys().next().copied() {
            self.end(name, 0, String::new());
        }
        let mut gaps = core::mem::take(&mut self.gaps);
        gaps.extend(remarks(core::mem::take(&mut self.gaps_of_tasks)));
        if is_strict {
            gaps.iter().for_each(|gap| self.refuse("strict", gap.text.clone()));
            let meaning = "everything was compared, all tasks succeeded, and nobody entered them";
            self.end("strict", usize::from(!self.has_refusals()), meaning.to_owned());
        }
        let accepted = gaps.iter().filter(|_| !is_strict).map(|gap| gap.text.clone());
        Verdict {
            holds: !self.has_refusals(),
            strict: is_strict,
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

/// The members that the JSON for a proof and for a bundle share.
#[derive(Serialize)]
pub(crate) struct Verdict {
    pub(crate) holds: bool,
    strict: bool,
    pub(crate) partial: bool,
    checks: Vec<Check>,
    gaps: BTreeSet<Remark<Gap>>,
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

    /// A line for each check, whose name gets `width` columns.
    pub(crate) fn shown_checks(&self, width: usize) -> String {
        let line = |check: &Check| {
            let (word, said) =
                check.refusal.as_ref().map_or(("holds", &check.meaning), |refusal| ("REFUSED", refusal));
            format!("  {word:8} {:width$} {}\n", check.name, harmless(said))
        };
        self.checks.iter().map(line).collect()
    }

    pub(crate) fn shown_limits(&self) -> String {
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

    /// The gaps that a reader must not miss, as the end of the last line.
    pub(crate) fn caveat(&self) -> &'static str {
        match self.gaps.first().map(|gap| gap.kind) {
            Some(Gap::Entered) => ", and somebody entered a task",
            Some(Gap::Unsuccessful) => ", and not all tasks succeeded",
            _ => "",
        }
    }
}
