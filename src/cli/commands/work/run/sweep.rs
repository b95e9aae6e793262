//! `grey run --each`: runs a command for each row of a grid, fetches the files of each, and compares them.

use std::path::{Path, PathBuf};

use grey_api::{Client, JobStatus, calls};
use grey_client::connection::names::{Names, Selection};
use grey_client::connection::session::Target;
use grey_client::connection::stop_signals::{StopSignals, is_stopping};
use grey_client::environment::{Environments, advise_job};
use grey_client::error::{Error, INTERRUPTED, USAGE};
use grey_client::results::cache::report_cache;
use grey_client::results::comparison::Choice;
use grey_client::results::destination::{Destination, with_way_to_results};
use grey_client::results::fetch::Fetch;
use grey_client::results::landing::create_sweep_directory;
use grey_client::results::layout::Layout;
use grey_client::run::record::{Wishes, remember};
use grey_client::submission::dry_run::stages;
use grey_client::submission::prepare::Mode;
use grey_client::submission::{Origin, Submission};
use grey_client::system::block_on;
use grey_client::waiting::job::{conclude, with_progress};
use grey_client::{NoticeKind, Progress, Reporter, SWEEP_RESULTS};
use grey_taskfile::{FlaggedTask, Prepared};

use super::super::dry_run;
use super::{RunArguments, attach_streams, offer_input, with_options};
use crate::cli::output::Output;

/// The directory for the results. Each run writes the same files, so they cannot return to their places in the project.
fn place_of_results(arguments: &RunArguments, flags: &FlaggedTask) -> PathBuf {
    if let Some(named) = &arguments.results {
        return named.clone();
    }
    match flags.project() {
        Some(project) if project != Path::new(".") => project.join(SWEEP_RESULTS),
        _ => SWEEP_RESULTS.into(),
    }
}

pub(super) fn run(
    arguments: &RunArguments,
    flags: &FlaggedTask,
    target: &Target,
    output: &Output,
) -> Result<u8, Error> {
    if let [line] = &arguments.command[..]
        && line.contains(' ')
        && line.contains('{')
    {
        let error = Error::usage("the command is one word, so it would be the name of a program");
        return Err(error.hint("leave out the quotes, or write `sh -c` before a line of shell"));
    }
    let place = place_of_results(arguments, flags);
    let results = Destination::of(&place)?;
    let reading = arguments.reading.settings();
    let read = |mode| {
        let preparation = arguments.reading.preparation(Some(&place), mode, target)?;
        let mut ready =
            preparation.run(output, |inputs| flags.prepare(&arguments.command, &arguments.job(), inputs))?;
        let Prepared { request, inputs, facts, .. } = &mut ready.prepared;
        for task in &mut request.tasks {
            attach_streams(arguments, flags, task, inputs, output)?;
            offer_input(arguments, task, facts)?;
        }
        Ok::<_, Error>(ready)
    };
    if arguments.dry_run {
        let prepared = read(Mode::Preview)?.prepared;
        Environments::of(&prepared, &reading)?.describe(target, output)?;
        grey_client::data::describe(&prepared, target, output)?;
        let with_digests = || Submission::new(read(Mode::DryRun)?, &reading, Some(&results), Origin::Sweep);
        let stages = stages(&prepared.request, with_digests, &arguments.setting.build(), target, output)?;
        return dry_run::print_with_stages(&prepared.inputs, &stages, output);
    }
    let ready = read(Mode::Submit)?;
    flags.check_grid(&arguments.command, &ready.prepared)?;
    let submission = Submission::new(ready, &reading, Some(&results), Origin::Sweep)?;
    block_on(async {
        let sent = submission.send(&arguments.setting.build(), target, output).await?;
        let mut stops = StopSignals::watch()?;
        let submitting = sent.submit(arguments.key.as_deref(), !arguments.detach);
        let Some(created) = stops.during(submitting, output).await else { return Ok(INTERRUPTED) };
        let created = created.map_err(with_options)?;
        let client = &sent.client;
        let job = &created.job;
        if arguments.results.is_none() {
            create_sweep_directory(&place)?;
        }
        let wishes = Wishes { results: Some(results.clone()), ..Wishes::default() };
        let remembering = remember(client, &created, &wishes, arguments.detach, output);
        let Some(record) = stops.during(remembering, output).await else { return Ok(INTERRUPTED) };
        output.note(&format!("{job}: {} task(s) from {} on", created.tasks, created.first_task));
        // A signal during the submission has promised a cancel.
        if arguments.detach && !is_stopping() {
            output.result(&created, || format!("{job}\n"))?;
            output.note(&format!("next: grey attach {job}; grey job compare {job}"));
            return Ok(0);
        }
        let status = tokio::select! {
            status = with_progress(client, job, output) => status?,
            () = stops.recv() => {
                client.call(calls::cancel_job(job)).await?;
                output.note(&format!("{job} is cancelled; `grey job compare {job}` shows the runs that have finished"));
                return Ok(stops.exit_status);
            }
        };
        let ending = async {
            report_cache(client, &status, output).await;
            fetch(client, &status, &results, reading.rehashes(), output).await?;
            if let Some(record) = &record {
                record.remove();
            }
            let exit_status = conclude(client, &status, output).await?;
            if exit_status != 0 {
                advise_job(client, job, &sent.request.tasks, Path::new("."), output).await;
            }
            compare(arguments, job, Names { client, target, reporter: output }, output).await?;
            Ok(exit_status)
        };
        tokio::select! {
            exit_status = ending => exit_status,
            () = stops.recv() => Ok(stops.exit_status),
        }
    })
}

async fn fetch(
    client: &Client,
    job: &JobStatus,
    results: &Destination,
    rehashes: bool,
    output: &Output,
) -> Result<(), Error> {
    let selection = &Selection::whole(&job.id);
    let fetch = Fetch { selection, state: None, layout: Some(Layout::ByStage), task_file: None, rehashes };
    let saved = output.during("fetching the results", fetch.save(client, results, output, |_| {})).await;
    results.finish(saved.map_err(|error| with_way_to_results(error, &job.id)), output)
}

async fn compare(
    arguments: &RunArguments,
    job: &str,
    names: Names<'_>,
    output: &Output,
) -> Result<(), Error> {
    let choice = Choice { jobs: vec![job.to_owned()], ..Choice::default() };
    let mut table = match choice.table(names, Path::new(".")).await {
        // The runs have their results, also if they are too many for a table.
        Err(error) if error.exit_status == USAGE => {
            output.note(&error.message);
            return Ok(());
        }
        table => table?,
    };
    // Only the finished runs tell which metrics there are, and a misspelt one must not hide them.
    if let Err(error) = table.sort(&arguments.table.sort, arguments.table.reverse) {
        output.notify(NoticeKind::SettingIgnored, &format!("--sort: {}", Error::from(error).message));
    }
    arguments.table.print(&table, output)
}
