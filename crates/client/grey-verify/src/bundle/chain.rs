//! The tasks of a bundle, and the check that each got the files that the tasks before it wrote.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use grey_client::results::bundle::UNSUCCESSFUL_ATTACHMENT;
use grey_directory::{MAX_FILES, WHOLE_RESULT, gathered_inputs};
use grey_proof::provenance::{
    DisclosedInputs, GivenInputs, Input, InputKind, ListedEntry, ListedKind, Program, Source,
    attempt_inputs_digest, inputs_digest,
};
use grey_proof::{CheckedResult, Digest, Reproductions, ResultFile, ResultManifest, seal_exec_key};
use grey_request::{ListedItem, UnusablePath};

use crate::statements::Circumstances;
use crate::verdict::Findings;

/// The most bytes that the paths of one task's gathered files, or of one array's items, have together.
const MAX_PATHS_BYTES: usize = 256 << 20;
/// The most tasks that the sources of one task name.
const MAX_SOURCE_TASKS: usize = 16_000_000;

/// The last attempt of a task, as its proof has it.
pub(super) struct Attempt {
    /// The job, the task and the epoch that the proof names. For a cache hit, they are those of another task.
    pub(super) origin: (u64, u64, u32),
    pub(super) circumstances: Circumstances,
    pub(super) result: ResultManifest,
    pub(super) reproductions: Reproductions,
    pub(super) program: Option<(Digest, Arc<Program>)>,
    pub(super) inputs: Option<DisclosedInputs>,
    pub(super) sealed_inputs: Option<Digest>,
    /// The digest of its checked inputs, without a checkpoint. A re-execution has the same.
    pub(super) work: Option<Digest>,
}

/// A task. No signature covers its job and its name.
pub(super) struct Task {
    pub(super) job: u64,
    pub(super) name: String,
    pub(super) attempt: Option<Box<Attempt>>,
}

impl Task {
    pub(super) fn result(&self) -> Option<&ResultManifest> {
        Some(&self.attempt.as_ref()?.result)
    }

    /// Its result, if it has succeeded.
    pub(super) fn success(&self) -> Option<&ResultManifest> {
        self.result().filter(|result| result.is_success())
    }

    pub(super) fn inputs(&self) -> Option<&DisclosedInputs> {
        self.attempt.as_ref()?.inputs.as_ref()
    }

    pub(super) fn program(&self) -> Option<&Arc<Program>> {
        Some(&self.attempt.as_ref()?.program.as_ref()?.1)
    }
}

/// The content of a bundle.
#[derive(Default)]
pub(super) struct Chain {
    /// The job of its first header.
    pub(super) job: u64,
    pub(super) tasks: BTreeMap<u64, Task>,
    /// The tenant of each job that has a proof.
    pub(super) tenants: BTreeMap<u64, String>,
    /// The directories whose entries have their digest.
    pub(super) listings: BTreeMap<Digest, Vec<ListedEntry>>,
    pub(super) attachments: BTreeMap<String, String>,
}

/// A task that resumes has saved its checkpoint itself, so no task file names it.
pub(super) fn without_checkpoint(given: &GivenInputs) -> GivenInputs {
    let mut given = given.clone();
    given.files.retain(|file| file.kind != InputKind::State);
    given
}

fn within_limits(files: usize, paths_bytes: usize) -> Result<(), String> {
    let fits = files as u64 <= MAX_FILES && paths_bytes <= MAX_PATHS_BYTES;
    if fits { Ok(()) } else { Err("its sources have more files than a task gets".to_owned()) }
}

/// The numbers of the tasks of a source.
pub(super) fn tasks_of(source: &Source) -> impl Iterator<Item = u64> {
    source.tasks.iter().flat_map(|(first, count)| *first..first.saturating_add((*count).into()))
}

/// The value for the last of many shared parts, because neighbouring tasks have the same.
pub(super) struct ForLast<K, V>(Option<(Arc<K>, V)>);

impl<K, V> ForLast<K, V> {
    pub(super) fn new() -> ForLast<K, V> {
        ForLast(None)
    }

    pub(super) fn get(&mut self, key: &Arc<K>, compute: impl FnOnce() -> V) -> &V {
        self.0.take_if(|(last, _)| !Arc::ptr_eq(last, key));
        &self.0.get_or_insert_with(|| (key.clone(), compute())).1
    }
}

impl Chain {
    /// The places at which tasks got files of a file manager.
    pub(super) fn signed_litter(&self) -> BTreeSet<String> {
        let mut places = BTreeSet::new();
        let mut seen = ForLast::new();
        for inputs in self.tasks.values().filter_map(Task::inputs) {
            seen.get(&inputs.given, || {
                for input in &inputs.given.files {
                    let name = input.path.rsplit('/').next().unwrap_or_default();
                    if grey_files::is_of_file_manager(name.as_bytes()) {
                        places.insert(input.path.clone());
                    }
                }
            });
        }
        places
    }

    pub(super) fn attempts(&self) -> impl Iterator<Item = (u64, &Attempt)> {
        self.tasks.iter().filter_map(|(id, task)| Some((*id, task.attempt.as_deref()?)))
    }

    /// The attempt of a re-execution that a verdict names, if the bundle has its proof.
    pub(super) fn attempt_of(&self, check: &CheckedResult) -> Option<&Attempt> {
        let attempt = self.tasks.get(&check.task)?.attempt.as_deref()?;
        ((attempt.origin.1, attempt.origin.2) == (check.task, check.epoch)).then_some(attempt)
    }

    /// The tasks of the first job.
    pub(super) fn own_tasks(&self) -> Vec<u64> {
        self.tasks.iter().filter(|(_, task)| task.job == self.job).map(|(id, _)| *id).collect()
    }

    pub(super) fn has_succeeded(&self, task: u64) -> bool {
        self.tasks.get(&task).is_some_and(|task| task.success().is_some())
    }

    /// Whether the bundle itself shows that its job has not succeeded. A task without a proof need not: an empty array
    /// has one such task, and only the task file or the author's note tells it from one that never ran.
    pub(super) fn shows_failure(&self) -> bool {
        let mut sizes = BTreeMap::<_, usize>::new();
        for task in self.tasks.values().filter(|task| !task.name.is_empty()) {
            *sizes.entry((task.job, &task.name)).or_default() += 1;
        }
        let has_failed = |task: &Task| match task.result() {
            Some(result) => !result.is_success(),
            None => {
                self.attachments.contains_key(UNSUCCESSFUL_ATTACHMENT)
                    || sizes.get(&(task.job, &task.name)).is_some_and(|size| *size > 1)
            }
        };
        self.tasks.values().any(has_failed)
    }

    /// The tasks that sources name, each with its path. [`Chain::check_inputs`] refuses a source that names a missing one.
    pub(super) fn named_by<'a>(&'a self, sources: &'a [Source]) -> impl Iterator<Item = (&'a str, u64)> {
        let named = sources.iter().flat_map(|source| {
            tasks_of(source)
                .take_while(|task| self.tasks.contains_key(task))
                .map(|task| (source.path.as_str(), task))
        });
        named.take(MAX_SOURCE_TASKS)
    }

    /// The output files of a task that has succeeded, also if its result has them as one directory.
    pub(super) fn files_of(&self, task: u64) -> Option<Vec<ResultFile>> {
        let files = &self.tasks.get(&task)?.success()?.files;
        let [ResultFile { path, digest, .. }] = files.as_slice() else { return Some(files.clone()) };
        if path != WHOLE_RESULT {
            return Some(files.clone());
        }
        let listed = self.listings.get(digest)?.iter().filter_map(|entry| match entry.kind {
            ListedKind::File { executable, size_bytes, digest } => {
                Some(ResultFile { path: entry.path.clone().into_bytes(), executable, size_bytes, digest })
            }
            ListedKind::Directory | ListedKind::Link(_) => None,
        });
        Some(listed.collect())
    }

    /// The files of tasks as the items of an array, in its order.
    pub(super) fn items_from(&self, tasks: impl Iterator<Item = u64>) -> Result<Vec<Input>, String> {
        let (mut items, mut paths_bytes) = (Vec::new(), 0);
        for task in tasks {
            for file in self.files_of(task).ok_or_else(|| format!("the bundle lacks the files of t{task}"))? {
                let item =
                    match ListedItem::of_output(&file.path, file.executable, file.digest, file.size_bytes) {
                        Ok(item) => item.and_then(|item| item.manifest_entry().file),
                        // The array has failed without items. No task has an empty path, so none can match this one.
                        Err(UnusablePath) => {
                            Some(Input { path: String::new(), kind: InputKind::File, digest: file.digest })
                        }
                    };
                paths_bytes += file.path.len();
                items.extend(item);
            }
            within_limits(items.len(), paths_bytes)?;
        }
        Ok(items)
    }

    /// The digest of the files that these sources give a task, and the ascending files among which its item must be.
    fn given_by(&self, sources: &[Source]) -> Result<(Digest, Option<Vec<Input>>), String> {
        if sources.iter().flat_map(tasks_of).nth(MAX_SOURCE_TASKS).is_some() {
            return Err(format!("its sources name more than {MAX_SOURCE_TASKS} tasks"));
        }
        let (of_items, of_files): (Vec<&Source>, Vec<&Source>) =
            sources.iter().partition(|source| source.path.is_empty());
        let (mut files, mut paths_bytes) = (Vec::new(), 0);
        for (source, task) in
            of_files.into_iter().flat_map(|source| tasks_of(source).map(move |task| (source, task)))
        {
            let result = self.tasks.get(&task).and_then(Task::success);
            let result = result.ok_or_else(|| format!("the bundle has no successful result of t{task}"))?;
            files.extend(result.files.iter().map(|file| (source.path.as_str(), file)));
            paths_bytes += result.files.iter().map(|file| source.path.len() + file.path.len()).sum::<usize>();
            within_limits(files.len(), paths_bytes)?;
        }
        let digest = inputs_digest(&gathered_inputs(files).map_err(|error| error.to_string())?);
        let mut items = (!of_items.is_empty())
            .then(|| self.items_from(of_items.into_iter().flat_map(tasks_of)))
            .transpose()?;
        items.iter_mut().for_each(|items| items.sort_unstable());
        Ok((digest, items))
    }

    pub(super) fn check_inputs(&mut self, findings: &mut Findings) {
        let (mut sources, mut given, mut checked) = (ForLast::new(), ForLast::new(), Vec::new());
        for (id, task) in &self.tasks {
            let Some((attempt, inputs)) = task.attempt.as_ref().zip(task.inputs()) else { continue };
            let mut refuse =
                |problem: &str| findings.refuse("chain", format!("t{id} `{}`: {problem}", task.name));
            let found = sources.get(&inputs.sources, || self.given_by(&inputs.sources));
            let Ok((gathered, items)) = found.as_ref().map_err(|problem| refuse(problem)) else { continue };
            let [given, plain] = given
                .get(&inputs.given, || [inputs.given.digest(), without_checkpoint(&inputs.given).digest()]);
            let digest_with =
                |given| attempt_inputs_digest(given, inputs.index, inputs.item.as_ref(), gathered);
            let (digest, file) =
                (digest_with(given), inputs.item.as_ref().and_then(|item| item.file.as_ref()));
            if attempt.sealed_inputs != Some(seal_exec_key(&inputs.salt, &digest)) {
                refuse("its worker signed other inputs than the bundle names");
            } else if items
                .as_ref()
                .is_some_and(|items| file.is_none_or(|file| items.binary_search(file).is_err()))
            {
                refuse("its item is no output file of the tasks before it");
            } else {
                checked.push((*id, if given == plain { digest } else { digest_with(plain) }));
            }
        }
        let count = checked.len();
        findings.end(
            "chain",
            count,
            format!("{count} task(s) got the named inputs, and the files that the tasks before them wrote"),
        );
        for (id, work) in checked {
            if let Some(attempt) = self.tasks.get_mut(&id).and_then(|task| task.attempt.as_mut()) {
                attempt.work = Some(work);
            }
        }
    }
}
