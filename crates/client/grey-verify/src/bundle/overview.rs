//! The verdict about a bundle on one screen.

use std::collections::BTreeSet;

use grey_client::clock::minute;
use grey_client::harmless;
use grey_proof::{RootClass, RootFile};

use super::Comparisons;
use super::chain::Chain;
use super::commit::Commit;
use super::summary::{Step, listed};
use super::task_file::Checked;
use crate::verdict::{Outcome, Verdict};

const MAX_STAGES: usize = 12;
const MAX_ADDED_LINES: usize = 30;
const MAX_NAME_CHARS: usize = 24;

/// The identities of all keys, because a root file can have more than that of its cluster.
pub(super) fn fingerprints(root: &RootFile) -> Vec<String> {
    root.verifying_keys().unwrap_or_default().iter().map(|key| key.id().to_string()).collect()
}

/// The days on which the tasks ran, in UTC. A cache hit counts with the run that has computed it.
fn days(chain: &Chain) -> String {
    let own = chain.own_tasks().into_iter().filter_map(|id| chain.tasks.get(&id)?.attempt.as_ref());
    let starts = Vec::from_iter(own.map(|attempt| attempt.circumstances.usage[0]));
    let day = |at_ms: &u64| minute(*at_ms).split(' ').next().unwrap_or_default().to_owned();
    let days = BTreeSet::from_iter(starts.iter().min().into_iter().chain(starts.iter().max()).map(day));
    Vec::from_iter(days).join(" to ")
}

pub(super) fn heading(chain: &Chain, root: &RootFile, commit: &Commit) -> String {
    let tenant = chain.tenants.get(&chain.job).map_or("unknown", String::as_str);
    let class = match root.class {
        RootClass::Local => "local, so its owner could sign anything",
        other => other.name(),
    };
    format!(
        "job     j{} of tenant {}, run on {}\ncommit  {}\nroot    {} ({class})\n\n",
        chain.job,
        harmless(tenant),
        days(chain),
        harmless(&commit.text),
        fingerprints(root).join(" and ")
    )
}

/// The parts of a job that its publication has, and its commit has not. A reader who reads only the clone would miss them.
pub(super) fn additions(given: &Comparisons<'_>) -> String {
    let Some(published) = given.publication else { return String::new() };
    let of_document =
        given.document().into_iter().flat_map(str::lines).filter(|line| !line.trim().is_empty());
    let mut lines = Vec::from_iter(of_document.map(str::to_owned).chain(published.description.changes()));
    if lines.is_empty() {
        return String::new();
    }
    if lines.len() > MAX_ADDED_LINES && !given.is_verbose {
        let more = lines.split_off(MAX_ADDED_LINES).len();
        lines.push(format!("and {more} more line(s), which --verbose lists"));
    }
    let title = match given.document() {
        Some(_) => "The commit has no task file for this job. The author ran:",
        None => "The author's flags have changed the task file:",
    };
    format!("{title}\n{}\n", String::from_iter(lines.iter().map(|line| format!("  | {}\n", harmless(line)))))
}

pub(super) fn stages(steps: &[Step], environments: &[Checked]) -> String {
    let of_environments = environments.iter().map(|one| {
        let python =
            one.python.as_ref().map(|version| format!("Python {}, ", harmless(version))).unwrap_or_default();
        (one.source.clone(), format!("{python}{} package(s)", one.packages.len()))
    });
    let of_steps = steps.iter().filter(|step| !step.is_build).map(|step| {
        let outputs = if step.outputs.is_empty() {
            String::new()
        } else {
            format!(": {}", listed(step.outputs.iter()))
        };
        (step.title(), format!("{}{outputs}", step.counts()))
    });
    let rows = Vec::from_iter(of_environments.chain(of_steps));
    let width = rows
        .iter()
        .take(MAX_STAGES)
        .map(|(name, _)| name.chars().count())
        .max()
        .unwrap_or(0)
        .min(MAX_NAME_CHARS);
    let mut text = String::from_iter(
        rows.iter().take(MAX_STAGES).map(|(name, rest)| format!("  {name:width$}  {rest}\n")),
    );
    if rows.len() > MAX_STAGES {
        text += &format!("  and {} more stages\n", rows.len() - MAX_STAGES);
    }
    text + "\n"
}

pub(super) fn last_line(verdict: &Verdict, commit: &Commit, has_task_file: bool) -> String {
    match verdict.outcome {
        Outcome::Verified if commit.differences.is_empty() && commit.id.is_some() => {
            "The study is verified.".to_owned()
        }
        Outcome::Verified if commit.named => {
            "The study is verified, with files that its commit lacks.".to_owned()
        }
        Outcome::Verified => {
            "The study is verified against your files, which are not those of a commit.".to_owned()
        }
        Outcome::Incomplete if verdict.holds => {
            let why =
                if has_task_file { "You have allowed its gaps" } else { "Only --task-file can verify it" };
            format!("The study is incomplete{}. {why}.", verdict.caveat())
        }
        Outcome::Incomplete => format!("The study is incomplete{}.", verdict.caveat()),
        Outcome::Contradicted => "The study is contradicted.".to_owned(),
    }
}
