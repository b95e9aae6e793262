//! Tells whether two versions of a grid compute the same for a row: whether its command and inputs are unchanged.

use std::collections::BTreeMap;

use grey_api::TaskRequest;
use grey_proof::Digest;
use serde_json::json;

use super::builder::{EARLIER_JOB, Prepared};
use super::items::roots;

struct Signer<'a> {
    prepared: &'a Prepared,
    /// The digest of the task file. It has the grid, so it changes with it, and is no input that counts.
    file: Option<Digest>,
    stages: BTreeMap<&'a str, Vec<&'a TaskRequest>>,
    known: BTreeMap<&'a str, Option<Digest>>,
}

impl<'a> Signer<'a> {
    /// `None` if the rows have inputs of their own, which the job knows only for its present rows.
    fn stage(&mut self, name: &'a str) -> Option<Digest> {
        if let Some(known) = self.known.get(name) {
            return *known;
        }
        // The job of a stage that does not run is still unknown.
        if name.strip_prefix(EARLIER_JOB).is_some() {
            return None;
        }
        // A stage of an earlier job is named by its id.
        let Some(tasks) = self.stages.get(name).cloned() else { return Some(Digest::of(name.as_bytes())) };
        self.known.insert(name, None);
        let mut parts = Vec::new();
        for task in tasks {
            parts.push(self.task(task)?);
        }
        let digest = Some(Digest::of(json!(parts).to_string().as_bytes()));
        self.known.insert(name, digest);
        digest
    }

    fn task(&mut self, task: &'a TaskRequest) -> Option<serde_json::Value> {
        if !task.item_inputs.is_empty() {
            return None;
        }
        let mut sources = Vec::new();
        for input in &task.inputs_from {
            // A task that gathers a stage also depends on the items of that stage.
            let gathered =
                self.stages.get(input.task.as_str()).filter(|_| !task.items_after.contains(&input.task));
            let items = Vec::from_iter(
                gathered.into_iter().flatten().map(|one| (&one.items, one.count, one.first_item)),
            );
            sources.push(json!([input, items, self.stage(&input.task)?.to_string()]));
        }
        let file = self.file.map(|digest| digest.to_string());
        let inputs = Vec::from_iter(task.inputs.iter().filter(|input| Some(&input.digest) != file.as_ref()));
        let directories = Vec::from_iter(task.directories.iter().map(|one| (&one.path, &one.digest)));
        let program =
            json!([task.command, task.env, task.workdir, task.columns, task.image, task.trees, task.mounts]);
        let mut parts = vec![json!([program, inputs, directories, task.stdin, task.outputs, sources])];
        for data in &self.prepared.data {
            if self.prepared.request.tasks.get(data.task).is_some_and(|other| core::ptr::eq(other, task)) {
                // Only a version with a number is known to be the same next time.
                parts.push(json!([data.name.name, data.name.version?, data.place]));
            }
        }
        if parts.len() == 1 { parts.pop() } else { Some(json!(parts)) }
    }
}

/// Adds the stages that follow a grid row by row to the grids of a job, and gives each its digest.
pub(super) fn sign(prepared: &mut Prepared) {
    if prepared.grids.is_empty() {
        return;
    }
    let name_of = |task: &'_ TaskRequest| task.name.clone().unwrap_or_default();
    let file =
        prepared.file.as_ref().and_then(|path| std::fs::read(path).ok()).map(|bytes| Digest::of(&bytes));
    let mut signer = Signer { prepared, file, stages: BTreeMap::new(), known: BTreeMap::new() };
    for task in &prepared.request.tasks {
        signer.stages.entry(task.name.as_deref().unwrap_or_default()).or_default().push(task);
    }
    let mut grids = BTreeMap::new();
    for (task, root) in roots(&prepared.request.tasks) {
        if prepared.grids.contains_key(&name_of(root)) {
            grids.insert(name_of(task), signer.stage(task.name.as_deref().unwrap_or_default()));
        }
    }
    prepared.grids = grids;
}
