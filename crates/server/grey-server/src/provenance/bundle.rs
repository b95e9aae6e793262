//! A page of a job's bundle. It blocks the thread.

use std::collections::BTreeSet;
use std::sync::Arc;

use grey_api::Problem;
use grey_core::{DirectoryReference, JobId, TaskId};
use grey_node::blobs::directories;
use grey_proof::Digest;
use grey_proof::provenance::{
    BundleWriter, BundledTask, DisclosedInputs, GivenInputs, ManifestSalts, Program,
};
use tokio::runtime::Handle;

use super::inputs::JobGroups;
use crate::history::reports::Results;
use crate::node::Node;
use crate::proofs::ResultProofs;

/// The size after which a page ends, in bytes.
const PAGE_BYTES: usize = 16 << 20;

/// The most files of a directory that a bundle lists. A verifier compares a larger one only as a whole.
const MAX_LISTED_FILES: u64 = 250_000;

/// The tasks of a request, and whether their programs are disclosed.
#[derive(Clone, Copy)]
pub struct Selection {
    pub first: TaskId,
    pub last: TaskId,
    pub has_commands: bool,
}

struct Page<'a> {
    node: &'a Node,
    lines: Vec<u8>,
    listed: BTreeSet<Digest>,
}

impl Page<'_> {
    fn list(&mut self, directory: &DirectoryReference) {
        if directory.files > MAX_LISTED_FILES || !self.listed.insert(directory.digest) {
            return;
        }
        // Its digest stays in the bundle after its content has expired.
        if let Ok(entries) =
            Handle::current().block_on(directories::listing(&self.node.stored.blobs, directory))
        {
            BundleWriter::directory(directory.digest, &entries, &mut self.lines);
        }
    }
}

/// The lines for the selected tasks of a job, and the task at which the next page begins.
pub fn page(node: &Node, job: JobId, selection: Selection) -> Result<(Vec<u8>, Option<TaskId>), Problem> {
    let mut groups = Handle::current().block_on(JobGroups::of(&node.stored, job))?;
    let mut page = Page { node, lines: Vec::new(), listed: BTreeSet::new() };
    let (runtime, mut proofs) =
        (Handle::current(), ResultProofs::new(&node.keys.prover, &node.stored.records));
    let mut writer = BundleWriter::begin(job.0, &mut page.lines);
    let (mut results, mut of_sources) =
        (Results::new(node.stored.records.clone()), Results::new(node.stored.records.clone()));
    let is_deleted = node.stored.retention.applied.is_deleted(job);
    for (tasks, spec) in groups.groups.clone() {
        let inputs = spec.options.directories.iter().flatten().map(|directory| &directory.content);
        if tasks.first < selection.first || is_deleted {
            // An earlier page has them.
            page.listed.extend(inputs.clone().map(|directory| directory.digest));
        }
        let mut shared: Option<(Arc<Program>, Arc<GivenInputs>)> = None;
        let selected =
            tasks.first.max(selection.first).0..tasks.end().0.min(selection.last.0.saturating_add(1));
        for task in selected.map(TaskId) {
            if page.lines.len() >= PAGE_BYTES {
                return Ok((page.lines, Some(task)));
            }
            inputs.clone().for_each(|directory| page.list(directory));
            let mut bundled = BundledTask {
                id: task.0,
                name: spec.name.clone(),
                proof: None,
                manifest: None,
                program: None,
                inputs: None,
            };
            let attempt = results.last(task)?;
            bundled.proof = attempt
                .as_ref()
                .map(|attempt| runtime.block_on(proofs.bundled(task, attempt)))
                .transpose()?;
            if let Some(directory) =
                attempt.as_ref().and_then(|attempt| attempt.result()?.directory()).filter(|_| !is_deleted)
            {
                page.list(directory);
            }
            if let Some((attempt, manifest)) =
                attempt.as_ref().and_then(|attempt| Some((attempt, attempt.manifest()?)))
            {
                let (group, salts) = (
                    groups.group(task)?,
                    ManifestSalts::of(&attempt.report.signed.salt, attempt.signed_leaf()),
                );
                if spec.options.resume.is_some() {
                    group.definition.resume_from(attempt.resumed());
                    shared = None;
                }
                let definition = &group.definition;
                let (program, given) = shared.get_or_insert_with(|| {
                    (Arc::new(definition.program.clone()), Arc::new(definition.given.clone()))
                });
                bundled.manifest = Some(salts.seal(&manifest));
                bundled.program = selection.has_commands.then(|| (salts.program, program.clone()));
                // Unknown inputs stay sealed. A verifier names the task.
                let found = group.of(&node.stored, task, &mut of_sources).ok().filter(|_| !is_deleted);
                bundled.inputs =
                    found.filter(|found| !spec.skips_failures() || found.manifest == manifest).map(|found| {
                        let (given, sources) = (given.clone(), found.gathered.sources);
                        DisclosedInputs {
                            salt: salts.inputs,
                            given,
                            sources,
                            index: found.index,
                            item: found.item,
                        }
                    });
            }
            writer.task(bundled, &mut page.lines);
        }
    }
    Ok((page.lines, None))
}
