//! Fetches the bundle of a job or a task, with the earlier tasks from which they got files, the builds of their
//! environments, and the tasks that have reproduced their results.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::Write;
use std::path::Path;

use flate2::Compression;
use flate2::write::GzEncoder;
use grey_api::{Client, ErrorCode, JobStatus, calls};
use grey_environment::{DISCLOSED_INPUTS, REPORT_FILE};
use grey_proof::provenance::{BundleEntry, BundleHeader, BundleReader, BundleWriter, InputKind};
use grey_proof::{Digest, Flag};
use grey_request::{BUILDS_LABEL, GAPS_LABELS};

use super::attachments;
use super::producer::if_known;
use super::reexecutions::Reexecutions;
use crate::error::Error;
use crate::files::atomic_file::AtomicFile;
use crate::{NoticeKind, Progress, Reporter};

/// The attachment with the state of a job that has not succeeded, if the bundle has a task without a proof. An empty
/// array has such a task, too.
pub const UNSUCCESSFUL_ATTACHMENT: &str = "unsuccessful";

/// The first number and the length of a run of tasks.
pub type Tasks = (u64, u64);

/// The number of a task.
pub fn number_of(task: &str) -> Result<u64, Error> {
    let number = task.strip_prefix('t').and_then(|number| number.parse().ok());
    number.ok_or_else(|| Error::usage(format!("`{task}` is not a task; write one such as t42")))
}

/// The tasks of a job that has ended.
pub async fn tasks_of_job(client: &Client, job: &str, reporter: &dyn Reporter) -> Result<Vec<Tasks>, Error> {
    let status = client.call(calls::get_job(job)).await?;
    if !status.ended {
        return Err(Error::failed(format!("{job} has not finished"))
            .hint(format!("`grey job wait {job}` waits for it")));
    }
    if let Some(whole) = &status.partial_rerun_of {
        reporter.notify(NoticeKind::WeakEvidence, &format!(
            "{job} repeats only some tasks of {whole}, so its bundle has only those and the ones whose files they got; if \
             the task file has more, export a `grey job rerun {whole} --all`"
        ));
    }
    let gaps = String::from_iter(GAPS_LABELS.iter().filter_map(|label| status.labels.get(*label).cloned()));
    if !gaps.is_empty() {
        let text = format!("a reviewer with a clone could not verify this job: {gaps}");
        reporter.notify(NoticeKind::WeakEvidence, &crate::harmless(&text));
    }
    task_ranges(client, &status).await
}

async fn task_ranges(client: &Client, status: &JobStatus) -> Result<Vec<Tasks>, Error> {
    let mut runs: Vec<Tasks> = Vec::new();
    for stage in client.call(calls::list_job_stages(&status.id)).await?.stages {
        let first = number_of(&stage.first_task)?;
        match runs.last_mut() {
            Some((earlier, count)) if *earlier + *count == first => *count += stage.tasks,
            _ => runs.push((first, stage.tasks)),
        }
    }
    Ok(if runs.is_empty() { vec![(number_of(&status.first_task)?, status.tasks.into())] } else { runs })
}

fn invalid(error: impl core::fmt::Display) -> Error {
    Error::failed(format!("the cluster sent an invalid bundle: {error}"))
}

/// The tasks of a bundle that is being written.
#[derive(Default)]
struct Contents {
    /// The job of the first header.
    job: Option<u64>,
    /// The runs that were asked for, and those that are still missing.
    named: BTreeSet<Tasks>,
    open: VecDeque<Tasks>,
    written: BTreeSet<u64>,
    /// The number of proofs without their inputs.
    sealed: u64,
    lacks_proof: bool,
    first_entered: Option<u64>,
    first_undeclared: Option<u64>,
    reexecutions: Reexecutions,
    /// The archives of images.
    images: BTreeSet<Digest>,
    /// The tasks that have built the job's environments, and the files of those that a reader needs.
    builds: BTreeSet<u64>,
    documents: BTreeSet<Digest>,
}

impl Contents {
    fn ask_for(&mut self, run: Tasks) {
        if !(run.1 == 1 && self.written.contains(&run.0)) && self.named.insert(run) {
            self.open.push_back(run);
        }
    }

    fn read(&mut self, page: &[u8]) -> Result<(), Error> {
        let (mut reader, mut sources, mut given) = (BundleReader::default(), None, None);
        for line in page.split(|byte| *byte == b'\n').filter(|line| !line.is_empty()) {
            self.job = self.job.or_else(|| Some(BundleHeader::decode(line)?.job_id));
            let Some(BundleEntry::Task(task)) = reader.read(line).map_err(invalid)? else { continue };
            self.written.insert(task.id);
            self.lacks_proof |= task.proof.is_none();
            if let Some(proof) = &task.proof {
                self.reexecutions.note(task.id, proof);
                self.sealed += u64::from(task.inputs.is_none());
                self.first_entered = self.first_entered.or(proof.has(Flag::Entered).then_some(task.id));
                if proof.has(Flag::UndeclaredReads) {
                    self.first_undeclared.get_or_insert(task.id);
                }
            }
            let Some(inputs) = task.inputs else { continue };
            if self.builds.contains(&task.id) {
                let disclosed =
                    inputs.given.files.iter().filter(|file| DISCLOSED_INPUTS.contains(&file.path.as_str()));
                let outputs = task.proof.iter().flat_map(|proof| &proof.result().files);
                let reports =
                    outputs.filter(|file| file.path == REPORT_FILE.as_bytes() && file.size_bytes > 0);
                self.documents
                    .extend(disclosed.map(|file| file.digest).chain(reports.map(|file| file.digest)));
            }
            if given.as_ref() != Some(&inputs.given) {
                let images = inputs
                    .given
                    .files
                    .iter()
                    .filter(|file| file.kind == InputKind::Archive && file.path == "/");
                self.images.extend(images.map(|image| image.digest));
                given = Some(inputs.given);
            }
            if sources.as_ref() != Some(&inputs.sources) {
                for (first, count) in inputs.sources.iter().flat_map(|source| &source.tasks) {
                    self.ask_for((*first, u64::from(*count)));
                }
                sources = Some(inputs.sources);
            }
        }
        Ok(())
    }

    /// Passes on the pages with the missing tasks, and with all from which they got files.
    async fn fetch(
        &mut self,
        client: &Client,
        has_commands: bool,
        write: &mut impl FnMut(&[u8]) -> Result<(), Error>,
        reporter: &dyn Reporter,
    ) -> Result<(), Error> {
        while let Some((first, count)) = self.open.pop_front() {
            let Some(next) = (first..first + count).find(|task| !self.written.contains(task)) else {
                continue;
            };
            let last =
                self.written.range(next..first + count).next().map_or(first + count, |known| *known) - 1;
            let bundle = calls::get_bundle(&format!("t{next}")).last(format!("t{last}").as_str());
            let page = match client.call(bundle.commands(has_commands)).await {
                Err(error)
                    if !self.written.is_empty()
                        && error.problem().is_some_and(|problem| problem.code == ErrorCode::NotRetained) =>
                {
                    reporter.notify(
                        NoticeKind::WeakEvidence,
                        &format!("t{next} has expired, so the chain ends before it"),
                    );
                    continue;
                }
                page => page?,
            };
            self.read(&page)?;
            if !self.written.contains(&next) {
                return Err(invalid(format!("it lacks t{next}")));
            }
            self.open.push_front((next, first + count - next));
            write(&page)?;
            reporter.progress(&format!("{} task(s)", self.written.len()));
        }
        Ok(())
    }
}

/// Writes the bundle of a job for a command that verifies it, and so learns of its weaknesses from the verdict.
pub async fn save_for_publication(
    client: &Client,
    job: &JobStatus,
    path: &Path,
    reporter: &dyn Reporter,
) -> Result<(), Error> {
    write_bundle(client, task_ranges(client, job).await?, path, true, reporter).await.map(drop)
}

/// Returns the content of the bundle, and the labels of its job.
async fn write_bundle(
    client: &Client,
    tasks: Vec<Tasks>,
    path: &Path,
    has_commands: bool,
    reporter: &dyn Reporter,
) -> Result<(Contents, BTreeMap<String, String>), Error> {
    let unwritable = |error: std::io::Error| Error::io("write", path.display(), &error);
    let (mut file, mut packed) =
        (AtomicFile::named(path)?, GzEncoder::new(Vec::new(), Compression::default()));
    let mut write = |lines: &[u8]| {
        packed.write_all(lines).map_err(unwritable)?;
        file.write(&core::mem::take(packed.get_mut()))
    };
    let mut contents = Contents::default();
    tasks.into_iter().for_each(|run| contents.ask_for(run));
    contents.fetch(client, has_commands, &mut write, reporter).await?;
    let mut labels = BTreeMap::new();
    let mut failure = Vec::new();
    if let Some(job) = contents.job {
        let status = client.call(calls::get_job(&format!("j{job}"))).await?;
        if contents.lacks_proof && status.state != "completed" {
            BundleWriter::attachment(UNSUCCESSFUL_ATTACHMENT, &status.state, &mut failure);
        }
        labels = status.labels;
    }
    // Anybody can set this label, so it may name tasks that the caller cannot see. Without commands, a build shows nothing.
    for build in labels
        .get(BUILDS_LABEL)
        .filter(|_| has_commands)
        .into_iter()
        .flat_map(|tasks| tasks.split(' '))
        .flat_map(number_of)
    {
        if if_known(client.call(calls::get_task(&format!("t{build}"))).await)?.is_some() {
            contents.builds.insert(build);
            contents.ask_for((build, 1));
        }
    }
    contents.fetch(client, has_commands, &mut write, reporter).await?;
    let noted = core::mem::take(&mut contents.reexecutions);
    for run in reporter.during("finding re-executions", noted.find(client, reporter)).await? {
        contents.ask_for(run);
    }
    contents.fetch(client, has_commands, &mut write, reporter).await?;
    write(&failure)?;
    write(&attachments::of_commit(&labels))?;
    write(&attachments::of_data(&labels))?;
    // The configuration of an image has variables and commands, too.
    if has_commands {
        write(&attachments::of_images(client, &contents.images, reporter).await?)?;
        write(&attachments::of_builds(client, &contents.documents, reporter).await?)?;
    }
    file.write(&packed.finish().map_err(unwritable)?)?;
    file.finish()?;
    reporter.progress("");
    Ok((contents, labels))
}

/// Writes the bundle of some tasks, and warns of the things that will keep a reviewer from verifying it.
pub async fn save_bundle(
    client: &Client,
    tasks: Vec<Tasks>,
    (path, has_commands): (&Path, bool),
    reporter: &dyn Reporter,
) -> Result<(), Error> {
    let (contents, labels) = write_bundle(client, tasks, path, has_commands, reporter).await?;
    let Contents { written, sealed, first_entered, first_undeclared, .. } = contents;
    attachments::note_commit(&labels, reporter);
    let commands = if has_commands {
        "with their commands and variables"
    } else {
        "without their commands; --commands adds them"
    };
    reporter.note(&format!("{} has {} task(s), {commands}", path.display(), written.len()));
    if let Some(task) = first_entered {
        reporter.notify(NoticeKind::WeakEvidence, &format!("warning: somebody entered t{task} while it ran, so the bundle will not verify against a task file"));
    }
    if let Some(task) = first_undeclared {
        let warning = format!(
            "warning: t{task} read files of its worker, so the bundle will not verify against a task file; \
             `grey task reads t{task}` lists them. Name data in `inputs`, and take programs from an environment"
        );
        reporter.notify(NoticeKind::WeakEvidence, &warning);
    }
    if sealed > 0 {
        reporter.notify(NoticeKind::WeakEvidence, &format!("it lacks the inputs of {sealed} task(s): they ran no program or before an upgrade, or are deleted"));
    }
    Ok(())
}
