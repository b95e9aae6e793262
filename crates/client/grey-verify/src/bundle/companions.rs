//! The files that Grey saves beside the results of a task. People and scripts read them, so they must not contradict the
//! bundle.

use std::path::Path;

use grey_api::TaskResult;
use grey_client::files::reading::read_text;
use grey_proof::{MAX_BUNDLE_BYTES, Proof};
use serde_json::{Value, json};

use super::chain::{Attempt, Task};
use crate::statements::Circumstances;

/// Whether a file in the directory of a task is one of these, and agrees with the bundle.
pub(super) fn is_companion(name: &str, path: &Path, task: &Task) -> bool {
    let Some(attempt) = &task.attempt else { return false };
    let read = || read_text(path, MAX_BUNDLE_BYTES as u64).unwrap_or_default();
    let is_same = |proof: Proof| {
        *proof.result() == attempt.result && Circumstances::of(&proof) == attempt.circumstances
    };
    match name {
        "stderr" => true,
        "proof.json" => Proof::decode(&read()).is_ok_and(is_same),
        "result.json" => serde_json::from_slice(&read())
            .is_ok_and(|saved| has_place(&saved, task) && has_result(&saved, attempt)),
        _ => false,
    }
}

fn has_place(saved: &Value, task: &Task) -> bool {
    saved["name"] == task.name
        && task.inputs().is_none_or(|inputs| match &inputs.item {
            Some(item) => saved.get("item").is_none_or(|own| *own == item.text),
            None => saved["item"].is_null() && saved.get("index").is_none_or(|own| *own == inputs.index),
        })
}

fn has_result(saved: &Value, Attempt { result, circumstances, .. }: &Attempt) -> bool {
    let Ok(own) = serde_json::from_value::<TaskResult>(saved.clone()) else { return false };
    let (known, mut members) = (json!(own), saved.as_object().into_iter().flatten());
    let files = own.files.iter().map(|file| (file.path.as_str(), file.size_bytes, &file.digest));
    let files = files.chain(own.directory.iter().map(|whole| (".", whole.size_bytes, &whole.digest)));
    let signed = result
        .files
        .iter()
        .map(|file| json!((String::from_utf8_lossy(&file.path), file.size_bytes, file.digest)));
    members.all(|(name, _)| known.get(name).is_some() || ["name", "index", "item"].contains(&name.as_str()))
        && files.map(|file| json!(file)).eq(signed)
        && (own.stdout.size_bytes, own.stdout.digest)
            == (result.stdout_size_bytes, result.stdout_digest.to_string())
        && own.outcome == result.outcome_class
        && result.exit_code.is_none_or(|code| saved["exit_code"] == code)
        && own.sandbox == circumstances.isolation
        && own.worker == circumstances.worker.to_string()
        && [own.started_at_ms, own.duration_us, own.cpu_time_us, own.peak_memory_bytes] == circumstances.usage
}
