//! `grey map`: a task for each line of standard input, as GNU parallel and `xargs` run commands.

use std::collections::BTreeSet;
use std::io::{IsTerminal, Read};
use std::path::{Component, Path, PathBuf};

use grey_api::{Client, JobRequest, TaskRequest, TaskStatus, calls};
use grey_client::connection::names::Selection;
use grey_client::connection::session::Target;
use grey_client::connection::stop_signals::StopSignals;
use grey_client::environment::advise_job;
use grey_client::error::{ANSWER_IS_NO, Error};
use grey_client::results::cache::report_cache;
use grey_client::results::destination::{Destination, with_way_to_results};
use grey_client::results::fetch::Fetch;
use grey_client::results::layout::Layout;
use grey_client::results::messages::warn_of_results;
use grey_client::results::task_results::{count_of_files, every_task};
use grey_client::submission::prepare::Mode;
use grey_client::submission::{Origin, Sent, Submission};
use grey_client::system::block_on;
use grey_client::waiting::bars::while_silent;
use grey_client::waiting::job::causes;
use grey_client::{NoticeKind, Reporter, harmless, units};
use grey_request::{check_job, limits, names_index};
use grey_taskfile::{
    JOB_SUBJECT, Prepared, RESULTS_SUBJECT, map_by_item, map_command, map_lines, map_warning,
};

use super::run::{destination_of, with_options};
use crate::cli::flags::{ProjectArguments, ReadingArguments};
use crate::cli::output::logs::Route;
use crate::cli::output::{Output, logs};
use crate::cli::task_flags::TaskArguments;

/// Arguments of `grey map`.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  ls *.txt | grey map gzip -k {}
  ls *.txt | grey map 'grep hi {} > {.}.log'
  find photos -name '*.jpg' -print0 | grey map --null --results small -- convert {} -resize 50% {/.}.png
  seq 100 | grey map --cache --in sim.py -- python3 sim.py --seed {}

{} is the line, {.} the line without its extension, {/} its file name, {//} its directory, and {/.} its file name
without the extension. If the command has none of them, the line is added as its last argument. In a line of shell,
they are quoted for you, so they cannot stand inside quotes.

A task gets a copy of the file that its line names. New and changed files come back to your project, and none is
removed. If tasks write different data to one path, all versions go to grey-kept, and the exit status is 1.
Output is printed in the order of the lines. A pipe or a file gets the output of each task once it has finished, and only
that of its last attempt. Ctrl-C cancels the job. Exit status: 0 all tasks succeeded, 1 one did not.")]
pub struct MapArguments {
    #[command(flatten)]
    task: TaskArguments,
    #[command(flatten)]
    reading: ReadingArguments,
    #[command(flatten)]
    setting: ProjectArguments,
    /// Directory or s3:// prefix for the files of all tasks [default: the project]
    #[arg(long, value_name = "DIR", help_heading = RESULTS_SUBJECT)]
    results: Option<PathBuf>,
    /// Give the tasks no number in $GREY_INDEX, so that --cache still finds a line's result after the line has moved
    #[arg(long, help_heading = RESULTS_SUBJECT)]
    by_item: bool,
    /// Exit with 0 if there are no items
    #[arg(long, help_heading = JOB_SUBJECT)]
    allow_empty: bool,
    /// Items are separated by NUL bytes, as with `find -print0`
    #[arg(long, short = '0', help_heading = JOB_SUBJECT)]
    null: bool,
    /// Maximum number of tasks that run at the same time
    #[arg(long, short = 'j', value_name = "TASKS", value_parser = clap::value_parser!(u32).range(1..), help_heading = JOB_SUBJECT)]
    parallel: Option<u32>,
    /// Tenant of the tasks [default: the context's, else `default`] [env: GREY_TENANT]
    #[arg(long, short, value_name = "TENANT", help_heading = JOB_SUBJECT)]
    tenant: Option<String>,
    /// The program and its arguments, or one line of shell
    #[arg(required = true, trailing_var_arg = true, value_name = "COMMAND")]
    command: Vec<String>,
}

fn lines(arguments: &MapArguments) -> Result<Vec<u8>, Error> {
    if arguments.task.0.reads_own_stdin() {
        return Err(Error::usage("standard input has the items, so --stdin needs a file"));
    }
    if std::io::stdin().is_terminal() {
        return Err(
            Error::usage("`grey map` reads its items from a pipe").hint("ls *.txt | grey map -- wc -l {}")
        );
    }
    let mut bytes = Vec::new();
    let read = std::io::stdin().take(limits::ITEMS_BYTES + 1).read_to_end(&mut bytes);
    if read.map_err(|error| Error::io("read", "standard input", &error))? as u64 > limits::ITEMS_BYTES {
        return Err(Error::usage(format!(
            "the items have more than {}",
            units::shown_size(limits::ITEMS_BYTES)
        )));
    }
    Ok(bytes)
}

/// Whether a directory has all files that the lines name. A task has any other at a path that is wrong for its results.
fn has_all_files(directory: &Path, (bytes, separator): &(Vec<u8>, char)) -> bool {
    let (Ok(top), Ok(here)) = (directory.canonicalize(), Path::new(".").canonicalize()) else { return false };
    let is_elsewhere = |line: &str| {
        let steps_up = Path::new(line).components().filter(|part| *part == Component::ParentDir).count();
        let stays_inside = here.ancestors().nth(steps_up).is_some_and(|above| above.starts_with(&top));
        (Path::new(line).is_absolute() || !stays_inside) && Path::new(line).is_file()
    };
    !String::from_utf8_lossy(bytes).split(*separator).any(is_elsewhere)
}

/// Warns of habits from GNU parallel that have another effect here.
fn warn_of_lines(arguments: &MapArguments, (bytes, separator): &(Vec<u8>, char), output: &Output) {
    if arguments.command.iter().any(|word| word == ":::") {
        output.notify(
            NoticeKind::SettingIgnored,
            "warning: `:::` has no special meaning here; pipe the items in, one per line",
        );
    }
    let text = String::from_utf8_lossy(bytes);
    let absolute = text.split(*separator).find(|line| line.starts_with('/'));
    if let Some(line) = absolute.filter(|line| arguments.results.is_some() && Path::new(line).is_file()) {
        output.notify(NoticeKind::FilesMoved, &format!(
            "warning: `{}` is an absolute path, so files written beside it land under that whole path inside --results; \
             use relative paths to avoid that",
            harmless(line)
        ));
    }
}

/// Adds to an error that the job is not lost, so that the user does not submit it again.
fn with_way_back(error: Error, job: &str) -> Error {
    let earlier = error.hint.as_ref().map(|hint| format!("{hint}; ")).unwrap_or_default();
    error.hint(format!(
        "{earlier}`grey job wait {job}` waits for the job, and `grey job result {job} --results DIR` fetches its files"
    ))
}

pub fn map(arguments: &MapArguments, target: &Target, output: &Output) -> Result<u8, Error> {
    let flags = arguments.setting.flags(&arguments.task.0, output)?.for_items();
    let items = (lines(arguments)?, if arguments.null { '\0' } else { '\n' });
    let place = match &arguments.results {
        Some(named) => Some(named.clone()),
        None => flags
            .results(None)?
            .filter(|place| arguments.setting.has_defaults() && has_all_files(place, &items)),
    };
    let results = destination_of(arguments.results.as_deref(), place.as_deref())?;
    let command = map_command(&arguments.command);
    warn_of_lines(arguments, &items, output);
    let job = JobRequest {
        tenant: arguments.tenant.clone(),
        parallel: arguments.parallel,
        ..JobRequest::default()
    };
    let preparation = arguments.reading.preparation(place.as_deref(), Mode::Submit, target)?;
    let mut ready = preparation.run(output, |inputs| {
        let mut prepared = flags.prepare(&command, &job, inputs)?;
        for task in &mut prepared.request.tasks {
            prepared.notes = map_lines((task, &flags), items.clone(), &mut prepared.inputs)?;
        }
        Ok(prepared)
    })?;
    let Prepared { request, inputs, notes, .. } = &mut ready.prepared;
    for note in notes {
        output.notify(NoticeKind::DoubtfulJob, note);
    }
    let task = request.tasks.first_mut().ok_or_else(|| Error::failed("the command has no task"))?;
    if task.count == Some(0) {
        if arguments.allow_empty {
            return Ok(0);
        }
        // The results of an earlier run would stay, and pass for new ones.
        return Err(Error::usage("standard input has no lines, so there are no tasks")
            .hint("add --allow-empty if that is fine"));
    }
    if let Some(pipe) = flags.piped_stdin() {
        inputs.read_pipe(pipe)?;
        task.stdin = inputs.stdin.take();
    }
    map_warning(task).inspect(|warning| output.notify(NoticeKind::InputsDiffer, warning));
    if arguments.by_item {
        map_by_item(task, inputs).inspect(|note| output.note(note));
    }
    let could_follow_items = !arguments.by_item && task.cache.is_some() && !names_index(task);
    // The lines of `grey map` ask for their files, also with `verify` or `reproducible`.
    if !task.has_outputs() {
        task.optional_outputs.push(TaskRequest::EVERYTHING.to_owned());
    }
    check_job(request.clone()).map_err(|problem| with_options(Error::usage(problem.detail)))?;
    let submission = Submission::new(ready, &preparation.reading, results.as_ref(), Origin::Map)?;
    block_on(async {
        let sent = submission.send(&arguments.setting.build(), target, output).await?;
        let created = sent.submit(None, true).await.map_err(with_options)?;
        let Sent { client, request, .. } = sent;
        let (job, mut stops) = (&created.job, StopSignals::watch()?);
        output.note(&format!("{job}: {} task(s) from {} on", created.tasks, created.first_task));
        let ending = async {
            logs::follow_job(&client, job, &Route::of_results(), output).await?;
            loop {
                let status = client.call(calls::get_job(job).wait_ms(30_000)).await?;
                if status.ended {
                    return Ok::<_, Error>(status);
                }
            }
        };
        let status = tokio::select! {
            status = while_silent(&client, job, output, ending) => status.map_err(|error| with_way_back(error, job))?,
            () = stops.recv() => {
                client.call(calls::cancel_job(job)).await?;
                output.note(&format!("{job} is cancelled; `grey job result {job} --results DIR` fetches the files that it has kept"));
                return Ok(stops.exit_status);
            }
        };
        report_cache(&client, &status, output).await;
        let ran = tokio::select! {
            saved = save(&client, job, results.as_ref(), output) => saved?,
            () = stops.recv() => return Ok(stops.exit_status),
        };
        if could_follow_items && has_only_moved(&client, &ran).await {
            output.note("tasks ran again only because their lines have moved; with --by-item, the cache follows the line");
        }
        if status.counts.failed > 0 {
            causes(&client, job, status.counts.failed, output).await?;
            advise_job(&client, job, &request.tasks, Path::new("."), output).await;
        }
        Ok(if status.counts.completed == u64::from(status.tasks) { 0 } else { ANSWER_IS_NO })
    })
}

/// Fetches the files of a finished job, if there is a place for them. Returns the tasks that were no cache hits.
async fn save(
    client: &Client,
    job: &str,
    results: Option<&Destination>,
    output: &Output,
) -> Result<Vec<String>, Error> {
    let selection = &Selection::whole(job);
    let mut ran = Vec::new();
    let mut files = 0;
    let mut note = |task: &TaskStatus| {
        let Some(result) = &task.result else { return };
        ran.extend(result.cached_from.is_none().then(|| task.id.clone()));
        files += count_of_files(result);
    };
    if let Some(results) = results {
        let fetch = Fetch {
            selection,
            state: None,
            layout: Some(Layout::Together),
            task_file: None,
            rehashes: false,
        };
        let saved = fetch.save(client, results, output, note).await;
        return results.finish(saved, output).map(|()| ran).map_err(|error| with_way_to_results(error, job));
    }
    let visit = async |task: TaskStatus| {
        note(&task);
        Ok(())
    };
    every_task(client, selection, None, visit).await?;
    warn_of_results(client, job, output).await;
    if files > 0 {
        output.note(&format!(
            "the tasks wrote {files} file(s); `grey job result {job} --results DIR` fetches them"
        ));
    }
    Ok(ran)
}

/// Whether the cache has missed one of these tasks only because of its index. A new line moves those behind it, so a
/// sample is enough.
async fn has_only_moved(client: &Client, ran: &[String]) -> bool {
    let positions = BTreeSet::from([0, ran.len() / 2, ran.len().saturating_sub(1)]);
    for task in positions.into_iter().rev().filter_map(|position| ran.get(position)) {
        let explanation = client.call(calls::explain_task(task)).await;
        if explanation.is_ok_and(|found| found.only_index_differs) {
            return true;
        }
    }
    false
}
