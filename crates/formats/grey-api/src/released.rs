//! The facts in the sentences of nodes up to version 0.4.0, which send no typed ones. Outside of the core's `legacy`, no
//! other module searches Grey's own messages.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::problem::{ErrorCode, Problem, Reason};
use crate::types::jobs::cache::ONLY_INDEX_DIFFERS;
use crate::types::jobs::notes::{NoteKind, ResultNote};
use crate::types::jobs::{TaskExplanation, TaskResult};

/// The words with which a note begins in the message of a result.
const NOTES: [(NoteKind, &str); 9] = [
    (NoteKind::FilesLeftOut, "left out: "),
    (NoteKind::FilesLeftOut, "its output files are lost: "),
    (NoteKind::FilesRemoved, "the task has removed files that stay in your project: "),
    (NoteKind::ProcessesKilled, "background processes were killed when the task exited"),
    (NoteKind::NewFilesDropped, "new files were dropped: "),
    (NoteKind::CachesSkipped, "caches and environments stay behind unless you name them: "),
    (NoteKind::LeaseExpired, "the worker's lease expired"),
    (NoteKind::Returned, "its worker returned it: "),
    (NoteKind::CheckpointDropped, "its last checkpoint was dropped"),
];

/// The words of each reason in the detail of a refusal.
const REASONS: [(Reason, ErrorCode, &str); 8] = [
    (Reason::UnknownField, ErrorCode::InvalidRequest, UNKNOWN_FIELD),
    (Reason::BlobNotSent, ErrorCode::InvalidRequest, " was not sent"),
    (Reason::DigestMismatch, ErrorCode::InvalidRequest, " were announced"),
    (Reason::DigestMismatch, ErrorCode::InvalidRequest, "the parts in the bucket do not have the digest "),
    (Reason::ContentDeleted, ErrorCode::NotRetained, " is deleted"),
    (Reason::UnknownEndpoint, ErrorCode::NotFound, "there is no such endpoint"),
    (Reason::UnknownParameter, ErrorCode::InvalidRequest, "` is not a parameter of "),
    (Reason::UnknownIsolation, ErrorCode::InvalidRequest, "` is none of none, process-group, pid-namespace"),
];
const UNKNOWN_FIELD: &str = " cannot be read: unknown field `";

/// The facts in the message of a result whose worker has sent no notes. Each text reaches up to the next one.
pub fn facts_in(message: &str) -> Vec<ResultNote> {
    let mut starts: Vec<_> =
        NOTES.iter().filter_map(|(kind, words)| Some((message.find(words)?, *kind))).collect();
    starts.sort_by_key(|(start, _)| *start);
    let ends = starts.iter().skip(1).map(|(start, _)| *start).chain([message.len()]);
    let notes = starts.iter().zip(ends).map(|((start, kind), end)| {
        let text = message.get(*start..end).unwrap_or_default();
        ResultNote { kind: *kind, text: text.trim_end_matches([';', ':', ' ']).to_owned() }
    });
    notes.collect()
}

/// Whether the failure that a server names for an upload in parts says that it must begin again.
pub fn names_bad_parts(failure: &str) -> bool {
    failure.contains("of an output")
}

/// Whether the runner of a Slurm job has refused a step because it is larger than the job.
pub fn names_too_large_step(refusal: &str) -> bool {
    refusal.contains("More processors requested than permitted")
}

fn complete_result(result: &mut TaskResult) {
    if result.notes.is_empty() && !result.message.is_empty() {
        result.notes = ResultNote::list(facts_in(&result.message), &result.message);
    }
}

fn complete_explanation(explanation: &mut TaskExplanation) {
    explanation.only_index_differs |=
        explanation.cache.iter().any(|line| line.starts_with(ONLY_INDEX_DIFFERS));
}

fn complete_problem(problem: &mut Problem) {
    let detail = problem.detail.as_str();
    if problem.reason.is_none() {
        let found = REASONS.iter().find(|(_, code, words)| *code == problem.code && detail.contains(words));
        problem.reason = found.map(|(reason, ..)| *reason);
    }
    problem.field =
        problem.field.take().or_else(|| word_after(detail, UNKNOWN_FIELD, '`').map(str::to_owned));
    problem.job =
        problem.job.take().or_else(|| word_after(detail, "key was used for job ", ' ').map(str::to_owned));
    problem.line = problem.line.or_else(|| {
        let (number, rest) = detail.strip_prefix("line ")?.split_once([' ', ':'])?;
        // Such a line belongs to a list of items, and not to the body.
        number.parse().ok().filter(|_| !rest.starts_with("of the list"))
    });
}

fn word_after<'a>(text: &'a str, words: &str, end: char) -> Option<&'a str> {
    text.split_once(words)?.1.split(end).next()
}

/// Completes a type whenever it is read, in whichever response it stands. With `#[serde(remote = "Self")]`, the derived
/// code is a pair of inherent functions, which these implementations wrap.
macro_rules! completed_when_read {
    ($($name:ident by $complete:ident;)*) => {$(
        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                $name::serialize(self, serializer)
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<$name, D::Error> {
                let mut read = $name::deserialize(deserializer)?;
                $complete(&mut read);
                Ok(read)
            }
        }
    )*};
}

completed_when_read! {
    TaskResult by complete_result;
    TaskExplanation by complete_explanation;
    Problem by complete_problem;
}
