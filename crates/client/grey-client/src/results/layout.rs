//! The layout of a job's results. The job remembers it in labels, so every fetch gives the same files in the same places.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use grey_api::TaskRequest;
use grey_proof::Digest;
use grey_request::LAYOUT_LABELS;
use grey_request::limits::NAME_BYTES;
use grey_taskfile::Prepared;
use grey_taskfile::variables::{Meaning, meaning};

const BY_STAGE: &str = "by-stage";
const BY_TASK: &str = "by-task";
const TOGETHER: &str = "together";
/// Follows the key of a task file of which a job has only some stages.
const PART: &str = "part";
/// Stands in the place of that key for a task file from a pipe.
const NO_FILE: &str = "-";
/// Stands for a list of grids that no label has room for.
const ALL_ROWS: &str = "*";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Layout {
    /// `TASK/out/FILE`, beside the logs and the proof of the task.
    ByTask,
    /// `STAGE/FILE`, or `STAGE/ITEM/FILE`.
    ByStage,
    /// `FILE`, as the tasks of `grey map` would write it in a shell.
    Together,
}

/// The layout of a job, with the facts that it needs.
#[derive(Debug, Clone)]
pub struct Remembered {
    pub layout: Layout,
    /// Tells the job's task file from others.
    pub task_file: Option<String>,
    /// Whether that file has further stages, whose earlier results must stay.
    pub lacks_stages: bool,
    /// Each word has the key of a stage and the signature of its rows.
    grids: String,
}

fn key_of_stage(name: &str) -> String {
    format!("{:.6}", Digest::of(name.as_bytes()).to_string())
}

pub fn key_of_task_file(real_path: &Path) -> String {
    format!("{:.16}", Digest::of(real_path.as_os_str().as_encoded_bytes()).to_string())
}

impl Remembered {
    pub fn of(labels: &BTreeMap<String, String>) -> Remembered {
        let [layout, grids] = LAYOUT_LABELS.map(|label| labels.get(label).map_or("", String::as_str));
        let mut words = layout.split(' ');
        let layout = match words.next() {
            Some(BY_STAGE) => Layout::ByStage,
            Some(TOGETHER) => Layout::Together,
            _ => Layout::ByTask,
        };
        let task_file = words.next().filter(|key| *key != NO_FILE).map(str::to_owned);
        Remembered { layout, task_file, lacks_stages: words.next() == Some(PART), grids: grids.to_owned() }
    }

    /// For a grid: a text that is the same as long as the command and the inputs of its rows are. It is empty if that is
    /// unknown. `has_rows` tells whether the items of the stage have columns.
    pub fn signature_of_grid(&self, stage: &str, has_rows: bool) -> Option<&str> {
        if self.grids == ALL_ROWS {
            return has_rows.then_some("");
        }
        let key = key_of_stage(stage);
        self.grids.split(' ').find_map(|word| word.strip_prefix(&key))
    }
}

fn is_part_of_array_or_pipeline(task: &TaskRequest) -> bool {
    task.count.is_some()
        || task.items_from.is_some()
        || !task.items_after.is_empty()
        || !task.inputs_from.is_empty()
        || !task.after.is_empty()
        || !task.after_any.is_empty()
}

/// Adds the values that a stage has got from the shell to its signature. `PATH` and `HOME` differ between two terminals
/// that compute the same.
fn with_variables(
    signature: Digest,
    stage: &str,
    prepared: &Prepared,
    of_shell: &BTreeSet<String>,
) -> Digest {
    let mut values = BTreeSet::new();
    for task in prepared.request.tasks.iter().filter(|task| task.name.as_deref().unwrap_or_default() == stage)
    {
        values.extend(
            task.env.iter().filter(|(name, _)| of_shell.contains(*name) && meaning(name) != Meaning::Place),
        );
    }
    if values.is_empty() {
        return signature;
    }
    Digest::of(serde_json::json!([signature.to_string(), values]).to_string().as_bytes())
}

/// The labels of a job that is about to be submitted. `of_shell` has the variables that Grey has passed on by itself.
pub fn labels(prepared: &Prepared, of_shell: &BTreeSet<String>, is_map: bool) -> Vec<(String, String)> {
    let [layout_label, grids_label] = LAYOUT_LABELS.map(str::to_owned);
    if is_map {
        return vec![(layout_label, TOGETHER.to_owned())];
    }
    // Scripts rely on a directory for each of several plain tasks.
    if !prepared.lacks_stages && !prepared.request.tasks.iter().any(is_part_of_array_or_pipeline) {
        return Vec::new();
    }
    let mut layout = if prepared.results_by_stage { BY_STAGE } else { BY_TASK }.to_owned();
    match prepared.file.as_deref() {
        Some(file) => layout += &format!(" {}", key_of_task_file(file)),
        None if prepared.lacks_stages => layout += &format!(" {NO_FILE}"),
        None => {}
    }
    if prepared.lacks_stages {
        layout += &format!(" {PART}");
    }
    let mut labels = vec![(layout_label, layout)];
    if !prepared.results_by_stage {
        return labels;
    }
    let mut words = Vec::new();
    for (stage, signature) in &prepared.grids {
        let signature = signature.map(|digest| with_variables(digest, stage, prepared, of_shell));
        let signature = signature.map(|digest| digest.to_string()).unwrap_or_default();
        words.push(format!("{}{signature:.10}", key_of_stage(stage)));
    }
    let grids = words.join(" ");
    if !grids.is_empty() {
        labels.push((grids_label, if grids.len() <= NAME_BYTES { grids } else { ALL_ROWS.to_owned() }));
    }
    labels
}
