//! Fetches the bundle of a job or a task, with the earlier tasks from which they got files.

use std::collections::{BTreeSet, VecDeque};
use std::io::Write;
use std::path::Path;

use flate2::Compression;
use flate2::write::GzEncoder;
use grey_api::{Client, ErrorCode, calls};
use grey_proof::provenance::{BundleEntry, BundleReader};

use crate::cli::error::CliError;
use crate::cli::files::atomic_file::AtomicFile;
use crate::cli::output::Output;

/// The first number and the length of a run of tasks.
pub type Tasks = (u64, u64);

/// The number of a task.
pub fn number_of(task: &str) -> Result<u64, CliError> {
    let number = task.strip_prefix('t').and_then(|number| number.parse().ok());
    number.ok_or_else(|| CliError::usage(format!("`{task}` is no task; write one such as t42")))
}

/// The tasks of a job that has ended.
pub async fn tasks_of_job(client: &Client, job: &str) -> Result<Vec<Tasks>, CliError> {
    let status = client.call(calls::get_job(job)).await?;
    if !status.ended {
        return Err(CliError::failed(format!("{job} has not ended"))
            .hint(format!("`grey job wait {job}` waits for it")));
    }
    let mut runs: Vec<Tasks> = Vec::new();
    for stage in client.call(calls::list_job_stages(job)).await?.stages {
        let first = number_of(&stage.first_task)?;
        match runs.last_mut() {
            Some((earlier, count)) if *earlier + *count == first => *count += stage.tasks,
            _ => runs.push((first, stage.tasks)),
        }
    }
    Ok(if runs.is_empty() { vec![(number_of(&status.first_task)?, status.tasks.into())] } else { runs })
}

/// Writes the bundle of some tasks.
pub async fn save_bundle(
    client: &Client,
    tasks: Vec<Tasks>,
    (path, has_commands): (&Path, bool),
    output: &Output,
) -> Result<(), CliError> {
    let invalid = |error: String| CliError::failed(format!("the cluster sent an invalid bundle: {error}"));
    let unwritable = |error: std::io::Error| CliError::io("write", path.display(), &error);
    let (mut file, mut packed) =
        (AtomicFile::named(path)?, GzEncoder::new(Vec::new(), Compression::default()));
    let (mut named, mut open): (BTreeSet<Tasks>, VecDeque<Tasks>) =
        (tasks.iter().copied().collect(), tasks.into());
    let (mut written, mut sealed) = (BTreeSet::new(), 0_u64);
    while let Some((first, count)) = open.pop_front() {
        let Some(next) = (first..first + count).find(|task| !written.contains(task)) else { continue };
        let last = written.range(next..first + count).next().map_or(first + count, |known| *known) - 1;
        let bundle = calls::get_bundle(&format!("t{next}")).last(format!("t{last}").as_str());
        let page = match client.call(bundle.commands(has_commands)).await {
            Err(error)
                if !written.is_empty()
                    && error.problem().is_some_and(|problem| problem.code == ErrorCode::NotRetained) =>
            {
                output.note(&format!("t{next} has expired, so the chain ends before it"));
                continue;
            }
            page => page?,
        };
        let (mut reader, mut sources) = (BundleReader::default(), None);
        for line in page.split(|byte| *byte == b'\n').filter(|line| !line.is_empty()) {
            let Some(BundleEntry::Task(task)) =
                reader.read(line).map_err(|error| invalid(error.to_string()))?
            else {
                continue;
            };
            written.insert(task.id);
            sealed += u64::from(task.proof.is_some() && task.inputs.is_none());
            if let Some(inputs) = task.inputs.filter(|inputs| sources.as_ref() != Some(&inputs.sources)) {
                let runs = inputs
                    .sources
                    .iter()
                    .flat_map(|source| &source.tasks)
                    .map(|(first, count)| (*first, u64::from(*count)));
                open.extend(
                    runs.filter(|run| !(run.1 == 1 && written.contains(&run.0)) && named.insert(*run)),
                );
                sources = Some(inputs.sources);
            }
        }
        if !written.contains(&next) {
            return Err(invalid(format!("it lacks t{next}")));
        }
        open.push_front((next, first + count - next));
        packed.write_all(&page).map_err(unwritable)?;
        file.write(&core::mem::take(packed.get_mut()))?;
        output.progress(&format!("{} task(s)", written.len()));
    }
    file.write(&packed.finish().map_err(unwritable)?)?;
    file.finish()?;
    output.progress("");
    let commands = if has_commands {
        "with their commands and variables"
    } else {
        "without their commands; --commands adds them"
    };
    output.note(&format!("{} has {} task(s), {commands}", path.display(), written.len()));
    if sealed > 0 {
        output.note(&format!("it lacks the inputs of {sealed} task(s): they ran no program or before an upgrade, or are deleted"));
    }
    Ok(())
}
