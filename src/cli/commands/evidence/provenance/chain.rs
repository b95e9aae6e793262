//! Reads a bundle and checks it by itself: each proof, and that each task got the files that the tasks before it wrote.

use std::collections::BTreeMap;
use std::io::{BufRead, Read};
use std::sync::Arc;

use grey_directory::{WHOLE_RESULT, digest_of_listing, gathered_inputs};
use grey_proof::provenance::{
    BundleEntry, BundleReader, BundledTask, DisclosedInputs, Input, InputKind, ListedEntry, ListedKind,
    Program, Source, attempt_inputs_digest, inputs_digest,
};
use grey_proof::{
    DIRECTORY_MARK, Digest, Evidence, MAX_BUNDLE_BYTES, ResultFile, ResultManifest, RootFile, Verifier,
    seal_exec_key,
};

use super::findings::Findings;

/// The most bytes of a bundle without its compression: those of some millions of tasks.
const MAX_BYTES: u64 = 8 << 30;

/// A task whose proof was checked.
pub(super) struct Task {
    pub(super) job: u64,
    pub(super) name: String,
    pub(super) result: Option<ResultManifest>,
    /// The worker that signed its result, and that worker's tier.
    pub(super) worker: Option<(Digest, String)>,
    /// Whether its proof is that of another task.
    pub(super) is_cached: bool,
    pub(super) has_undeclared_reads: bool,
    pub(super) program: Option<Arc<Program>>,
    pub(super) inputs: Option<DisclosedInputs>,
    sealed_inputs: Option<Digest>,
}

impl Task {
    /// Its result, if it has succeeded.
    pub(super) fn success(&self) -> Option<&ResultManifest> {
        self.result.as_ref().filter(|result| result.outcome_class == "exited" && result.exit_code == Some(0))
    }
}

/// The tasks of a bundle.
#[derive(Default)]
pub(super) struct Chain {
    /// The job of its first header.
    pub(super) job: u64,
    pub(super) tasks: BTreeMap<u64, Task>,
    /// The directories whose entries have their digest.
    pub(super) listings: BTreeMap<Digest, Vec<ListedEntry>>,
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
    /// The error says why the file is no bundle.
    pub(super) fn read(
        lines: impl BufRead,
        root: &RootFile,
        quorum: Option<u32>,
        findings: &mut Findings,
    ) -> Result<Chain, String> {
        let (mut chain, mut reader, mut job) = (Chain::default(), BundleReader::default(), None);
        let (mut lines, mut line) = (lines.take(MAX_BYTES), Vec::new());
        let (mut verifier, evidence) = (Verifier::new(root), Evidence { quorum, ..Evidence::default() });
        let mut programs = ForLast::new();
        for number in 1_u64.. {
            line.clear();
            let read = lines.by_ref().take(MAX_BUNDLE_BYTES as u64).read_until(b'\n', &mut line);
            let size_bytes =
                read.map_err(|error| format!("it is damaged or cut short at line {number}: {error}"))?;
            if size_bytes == MAX_BUNDLE_BYTES || lines.limit() == 0 {
                return Err(format!(
                    "line {number} is beyond the limits of 16 MiB for a line and 8 GiB for a bundle"
                ));
            }
            if size_bytes == 0 {
                break;
            }
            match (reader.read(&line).map_err(|error| format!("line {number} is {error}"))?, job) {
                (Some(BundleEntry::Header(header)), _) => {
                    chain.job = if job.replace(header.job_id).is_none() { header.job_id } else { chain.job };
                }
                (_, None) => break,
                (Some(BundleEntry::Directory(part)), _) => {
                    let entries = chain.listings.entry(part.digest).or_default();
                    entries.truncate(part.offset);
                    entries.extend(part.entries);
                }
                (Some(BundleEntry::Task(task)), Some(job)) => {
                    let id = task.id;
                    let task = checked(*task, job, (&mut verifier, &evidence), &mut programs, findings);
                    chain.tasks.entry(id).or_insert(task);
                }
                (None, _) => {}
            }
        }
        if job.is_none() {
            return Err("it is no bundle; `grey job proof JOB --bundle FILE` writes one".to_owned());
        }
        chain.listings.retain(|digest, entries| digest_of_listing(entries.iter()).ok() == Some(*digest));
        let proofs = chain.tasks.values().filter(|task| task.result.is_some()).count();
        if proofs == 0 {
            findings.refuse("proofs", "the bundle has no proof".to_owned());
        }
        findings.end(
            "proofs",
            proofs,
            format!("certified workers signed {proofs} result(s), and the cluster's log has them"),
        );
        chain.check_inputs(findings);
        Ok(chain)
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

    /// The files of tasks as the items of an array, ascending.
    pub(super) fn items_from(&self, tasks: impl Iterator<Item = u64>) -> Result<Vec<Input>, String> {
        let mut items = Vec::new();
        for task in tasks {
            for file in self.files_of(task).ok_or_else(|| format!("the bundle lacks the files of t{task}"))? {
                let path = String::from_utf8_lossy(&file.path).into_owned();
                let is_mark = path.rsplit('/').next() == Some(DIRECTORY_MARK);
                items.extend((!is_mark).then(|| Input {
                    path,
                    kind: InputKind::of_file(file.executable),
                    digest: file.digest,
                }));
            }
        }
        items.sort_unstable();
        Ok(items)
    }

    /// The digest of the files that these sources give a task, and the files among which its item must be.
    fn given_by(&self, sources: &[Source]) -> Result<(Digest, Option<Vec<Input>>), String> {
        let (of_items, of_files): (Vec<&Source>, Vec<&Source>) =
            sources.iter().partition(|source| source.path.is_empty());
        let mut files = Vec::new();
        for (source, task) in
            of_files.into_iter().flat_map(|source| tasks_of(source).map(move |task| (source, task)))
        {
            let result = self.tasks.get(&task).and_then(Task::success);
            let result = result.ok_or_else(|| format!("the bundle has no successful result of t{task}"))?;
            files.extend(result.files.iter().map(|file| (source.path.as_str(), file)));
            if files.len() as u64 > grey_directory::MAX_FILES {
                return Err("its sources have more files than a task gets".to_owned());
            }
        }
        let digest = inputs_digest(&gathered_inputs(files).map_err(|error| error.to_string())?);
        let items = (!of_items.is_empty()).then(|| self.items_from(of_items.into_iter().flat_map(tasks_of)));
        Ok((digest, items.transpose()?))
    }

    fn check_inputs(&self, findings: &mut Findings) {
        let (mut sources, mut given, mut count) = (ForLast::new(), ForLast::new(), 0);
        for (id, task) in &self.tasks {
            let Some(inputs) = &task.inputs else { continue };
            count += 1;
            let problem = match sources.get(&inputs.sources, || self.given_by(&inputs.sources)) {
                Err(problem) => Some(problem.as_str()),
                Ok((gathered, items)) => {
                    let given = given.get(&inputs.given, || inputs.given.digest());
                    let digest = attempt_inputs_digest(given, inputs.index, inputs.item.as_ref(), gathered);
                    let file = inputs.item.as_ref().and_then(|item| item.file.as_ref());
                    if task.sealed_inputs != Some(seal_exec_key(&inputs.salt, &digest)) {
                        Some("its worker signed other inputs than the bundle names")
                    } else if items
                        .as_ref()
                        .is_some_and(|items| file.is_none_or(|file| items.binary_search(file).is_err()))
                    {
                        Some("its item is no output file of the tasks before it")
                    } else {
                        None
                    }
                }
            };
            problem
                .into_iter()
                .for_each(|problem| findings.refuse("chain", format!("t{id} `{}`: {problem}", task.name)));
        }
        findings.end(
            "chain",
            count,
            format!("{count} task(s) got the named inputs, and the files that the tasks before them wrote"),
        );
        let sealed = self.tasks.values().filter(|task| task.result.is_some()).count().saturating_sub(count);
        if sealed > 0 {
            findings.not_checked(format!("The bundle does not have the inputs of {sealed} task(s)."));
        }
    }
}

/// Checks the proof and the program of a task.
fn checked(
    task: BundledTask,
    job: u64,
    (verifier, evidence): (&mut Verifier<'_>, &Evidence),
    programs: &mut ForLast<Program, Digest>,
    findings: &mut Findings,
) -> Task {
    let id = task.id;
    let mut refusals = Vec::new();
    if let Some(proof) = &task.proof {
        let verification = proof.verify_with(verifier, evidence);
        refusals.extend(verification.checks.into_iter().find_map(|check| check.refusal));
        findings.limits.extend(
            verification.not_checked.into_iter().filter(|sentence| !sentence.contains("not compared")),
        );
    }
    if !task.has_signed_manifest() {
        refusals.push("its worker has not signed its manifest".to_owned());
    }
    if let Some((salt, program)) = &task.program
        && task.manifest.map(|manifest| manifest.program)
            != Some(seal_exec_key(salt, programs.get(program, || program.digest())))
    {
        refusals.push("its worker signed another command than the bundle names".to_owned());
    }
    refusals
        .into_iter()
        .for_each(|refusal| findings.refuse("proofs", format!("t{id} `{}`: {refusal}", task.name)));
    let claims = task.proof.as_ref().map(grey_proof::Proof::claims);
    Task {
        job,
        result: task.proof.as_ref().map(|proof| proof.result().clone()),
        worker: claims.map(|claims| (claims.worker_id, claims.tier.to_owned())),
        is_cached: claims.is_some_and(|claims| claims.task_id != id),
        has_undeclared_reads: task.proof.as_ref().is_some_and(|proof| proof.has_undeclared_reads()),
        name: task.name,
        program: task.program.map(|(_, program)| program),
        inputs: task.inputs,
        sealed_inputs: task.manifest.map(|manifest| manifest.inputs),
    }
}
