//! `grey job publish`: writes a publication, and keeps it only if a reader could verify it.

use std::path::{Path, PathBuf};

use grey_api::{Client, JobStatus, calls};
use grey_client::Progress;
use grey_client::Reporter;
use grey_client::connection::names::Selection;
use grey_client::connection::stop_signals::StopSignals;
use grey_client::error::Error;
use grey_client::files::commit::{Claim, Files};
use grey_client::files::root;
use grey_client::harmless;
use grey_client::results::bundle::save_for_publication;
use grey_client::results::destination::Destination;
use grey_client::results::fetch::Fetch;
use grey_client::results::layout::Layout;
use grey_client::results::task_results::{count_of_files, every_task};
use grey_client::submission::description_of;
use grey_taskfile::Description;
use grey_verify::Report;
use grey_verify::publication::{Needs, Publication};

use crate::cli::commands::evidence::verify::{
    AllowArgument, DataArgument, check_before_publishing, clone_here,
};
use crate::cli::output::Output;

/// Arguments of `grey job publish`.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  grey job publish train --out ../study      the latest job with this name
  grey verify ../study --root root.json      the reader's command, in a clone

Run it in the job's repository, after you have committed its files. It checks the study as a reader would, and writes
nothing if that fails. The directory discloses the commands of the job, and the values of its variables.")]
pub struct PublishArguments {
    /// The job [default: your latest job]
    pub(super) job: Option<String>,
    /// New directory for the bundle, the results and a README
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
    /// Commit that has the job's files [default: the one at which it ran, or HEAD if files were not committed then]
    #[arg(long, value_name = "REV")]
    commit: Option<String>,
    /// Publish this variable or option although its value looks like a credential; may be repeated
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    disclose: Vec<String>,
    #[command(flatten)]
    allow: AllowArgument,
    #[command(flatten)]
    data: DataArgument,
}

/// The description of a job that has all of its tasks, and has finished.
async fn description_of_whole(client: &Client, job: &JobStatus) -> Result<Description, Error> {
    let id = &job.id;
    if !job.ended {
        return Err(Error::failed(format!("{id} has not finished"))
            .hint(format!("`grey job wait {id}` waits for it")));
    }
    let Some(description) = description_of(client, id).await? else {
        let error = Error::failed(format!(
            "{id} does not come from `grey run` or a task file in a Git work tree, or ran below feature level 38"
        ));
        return Err(error.hint(format!(
            "run it again, or write its bundle alone with `grey job proof {id} --bundle FILE --commands`"
        )));
    };
    if job.partial_rerun_of.is_some() || !description.from.is_empty() {
        let error = Error::failed(format!("{id} has only some tasks of its study"));
        return Err(
            error.hint("submit all of them again, and publish that job; cached tasks do not run twice")
        );
    }
    Ok(description)
}

/// The commit of the run is right only if it had the files, and if no amend or rebase has replaced it.
fn default_commit(job: &JobStatus, top: &Path) -> String {
    match Claim::of_labels(&job.labels) {
        Some((Claim { commit, files }, _))
            if files != Files::Differ && grey_inputs::is_in_history(top, &commit) =>
        {
            commit
        }
        _ => "HEAD".to_owned(),
    }
}

/// Removes the directory of a publication that has not been completed. It was new or empty.
struct Draft<'a> {
    place: &'a Path,
    is_complete: bool,
}

impl Draft<'_> {
    fn create(place: &Path) -> Result<Draft<'_>, Error> {
        let unwritable = |error| Error::io("create", place.display(), &error);
        std::fs::create_dir_all(place).map_err(unwritable)?;
        if place.read_dir().map_err(unwritable)?.next().is_some() {
            let error = Error::usage(format!("{} is not empty", place.display()));
            return Err(error.hint("name a new directory, or remove this one"));
        }
        Ok(Draft { place, is_complete: false })
    }
}

impl Drop for Draft<'_> {
    fn drop(&mut self) {
        if !self.is_complete {
            drop(std::fs::remove_dir_all(self.place));
        }
    }
}

async fn fetch(
    client: &Client,
    job: &JobStatus,
    publication: &Publication,
    output: &Output,
) -> Result<(), Error> {
    save_for_publication(client, job, &publication.bundle(), output).await?;
    let selection = &Selection::whole(&job.id);
    let mut has_files = false;
    let search = every_task(client, selection, Some("completed"), async |task| {
        has_files |= task.result.is_some_and(|result| count_of_files(&result) > 0);
        Ok(())
    });
    search.await?;
    // Without files, the result of a job is what its tasks have printed.
    let layout = if has_files { Layout::ByStage } else { Layout::ByTask };
    let results = Destination::of(&publication.results())?;
    // A study with failures is a gap of its verdict, and no incomplete fetch.
    let fetch =
        Fetch { selection, state: Some("completed"), layout: Some(layout), task_file: None, rehashes: true };
    let saved = output.during("fetching the results", fetch.save(client, &results, output, |_| {})).await;
    results.finish(saved, output)
}

fn must_have_no_credentials(report: &Report, disclosed: &[String]) -> Result<(), Error> {
    let mut names = report.credentials();
    names.retain(|name| !disclosed.iter().any(|other| other == name));
    if names.is_empty() {
        return Ok(());
    }
    let names = harmless(&names.join(","));
    let error = Error::failed(format!("the study would disclose values that look like credentials: {names}"));
    Err(error.hint(format!(
        "run the job again with `-e NAME` alone, which passes a secret; for harmless values, add --disclose {names}"
    )))
}

/// The advice for the most likely cause of a failed check.
fn remedy(report: &Report) -> &'static str {
    let gaps = report.gaps();
    let has_gap = |name: &str| gaps.iter().any(|gap| gap == name);
    if has_gap("packages") {
        "commit a lock file with hashes, as `grey environment lock` writes it, and run the job again; --allow packages accepts the gap"
    } else if gaps.is_empty() || has_gap("uncommitted") {
        "commit the files that the job got, or name data with `grey data add` or `--project . --in PATH`; if they have changed since, or are outputs of an earlier run, clean up and run it again"
    } else {
        "remove the cause that the verdict names, or accept a gap with --allow NAME"
    }
}

pub(super) async fn publish(
    arguments: &PublishArguments,
    job: &str,
    client: &Client,
    output: &Output,
) -> Result<u8, Error> {
    let job = client.call(calls::get_job(job)).await?;
    let description = description_of_whole(client, &job).await?;
    let top = clone_here()?;
    let commit = arguments.commit.clone().unwrap_or_else(|| default_commit(&job, &top));
    let root = root::decode(&client.call(calls::get_cluster_root()).await?)?;
    let mut publication = Publication { place: arguments.out.clone(), commit, description };
    let mut stops = StopSignals::watch_for_cleanup()?;
    let mut draft = Draft::create(&arguments.out)?;
    tokio::select! {
        fetched = fetch(client, &job, &publication, output) => fetched?,
        () = stops.recv() => return Ok(stops.exit_status),
    }
    let report = check_before_publishing(&publication, &root, &arguments.allow, &arguments.data, output)?;
    must_have_no_credentials(&report, &arguments.disclose)?;
    output.result(&report.document, || report.text.clone())?;
    if !report.holds {
        let error = Error::failed(format!("a reader could not verify {}, so it is not published", job.id));
        return Err(error.hint(remedy(&report)));
    }
    publication.commit = report.commit().unwrap_or_default().to_owned();
    let needs =
        Needs { gaps: &report.gaps(), files: &report.files_beside_commit(), data: &report.data_sets() };
    publication.write(if job.name.is_empty() { &job.id } else { &job.name }, &needs)?;
    draft.is_complete = true;
    let place = arguments.out.display();
    output.note(&format!("wrote {place}; share it, and push commit {:.12}", publication.commit));
    output.note("readers get the root file from the cluster's operator: grey cluster root > root.json");
    Ok(0)
}
