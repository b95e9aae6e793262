//! `grey run` and `grey shell`: one task, its streams, its exit status. This file submits it.

mod arguments;
mod attach;
mod following;
mod interactive;
mod sweep;

use std::io::IsTerminal;
use std::path::Path;

pub use arguments::{COMMON_FLAGS, RunArguments, ShellArguments, with_options};
pub use attach::{AttachArguments, attach};
use following::{Following, block_on_run};
use grey_api::{OfferedInput, Reason, TaskRequest};
use grey_client::connection::session::Target;
use grey_client::connection::stop_signals::{StopSignals, is_stopping};
use grey_client::environment::Environments;
use grey_client::error::{Error, INTERRUPTED};
use grey_client::files::atomic_file::writable;
use grey_client::inside::forwarding::Forwarding;
use grey_client::results::destination::Destination;
use grey_client::run::input_source::{InputSource, Offer};
use grey_client::run::record::{View, Wishes, remember};
use grey_client::submission::prepare::Mode;
use grey_client::submission::{Origin, Submission};
use grey_client::waiting::task::OnSignal;
use grey_client::{NoticeKind, Progress, Reporter};
use grey_inputs::Inputs;
use grey_taskfile::{FlaggedTask, Kind, Prepared, TaskFacts};

use super::dry_run;
use crate::cli::output::Output;

/// The destination at `place`, which is the one that `--results` has `named`, or else the command's own choice.
pub fn destination_of(named: Option<&Path>, place: Option<&Path>) -> Result<Option<Destination>, Error> {
    match named {
        Some(named) => Destination::of(named).map(Some),
        None => Ok(place.map(Destination::unnamed)),
    }
}

pub fn run(arguments: &RunArguments, target: &Target, output: &Output) -> Result<u8, Error> {
    arguments.check_terminal()?;
    let flags = arguments.setting.flags(&arguments.task.0, output)?.with_grid(arguments.each.clone());
    if !arguments.each.is_empty() && !arguments.print_task_file {
        return sweep::run(arguments, &flags, target, output);
    }
    let project = flags.project().filter(|_| arguments.interactive);
    let named = arguments.results.as_deref();
    let results =
        flags.results(named)?.filter(|_| named.is_some() || arguments.setting.has_defaults()).or(project);
    if arguments.print_task_file {
        output.bytes(flags.task_file(&arguments.command, &arguments.job())?.as_bytes())?;
        return Ok(0);
    }
    if arguments.interactive && !arguments.dry_run {
        interactive::must_have_terminal()?;
    }
    if !arguments.shows_steps() {
        output.hold_steps();
    }
    writable("--proof", arguments.proof.as_deref())?;
    let mode = if arguments.dry_run { Mode::Preview } else { Mode::Submit };
    let preparation = arguments.reading.preparation(results.as_deref(), mode, target)?;
    let results = destination_of(named, results.as_deref())?;
    let mut ready =
        preparation.run(output, |inputs| flags.prepare(&arguments.command, &arguments.job(), inputs))?;
    let Prepared { request, inputs, facts, .. } = &mut ready.prepared;
    let task = request.tasks.first_mut().ok_or_else(|| Error::failed("the command has no task"))?;
    attach_streams(arguments, &flags, task, inputs, output)?;
    let input = offer_input(arguments, task, facts)?;
    let is_offered = task.offered_input.is_some();
    if arguments.dry_run {
        Environments::of(&ready.prepared, &preparation.reading)?.describe(target, output)?;
        grey_client::data::describe(&ready.prepared, target, output)?;
        return dry_run::print(&ready.prepared.inputs, output);
    }
    if arguments.interactive && results.is_none() {
        output
            .note("no files will come back; `grey init` or --project . sends yours, and fetches the changes");
    }
    let view = View {
        ports: arguments.port.clone(),
        is_buffered: arguments.buffered,
        resumes: task.resume,
        stop_grace_ms: task.stop_grace_ms.unwrap_or(0),
    };
    let wishes = &Wishes { results, proof: arguments.proof.clone(), view };
    let submission = Submission::new(ready, &preparation.reading, wishes.results.as_ref(), Origin::Run)?;
    block_on_run(async {
        let ports =
            if arguments.detach { Forwarding::default() } else { Forwarding::bind(&arguments.port).await? };
        ports.check().await?;
        let mut sent = submission.send(&arguments.setting.build(), target, output).await?;
        let asked = sent.request.tasks.first().cloned();
        let has_terminal = arguments.interactive;
        sent.request
            .tasks
            .iter_mut()
            .filter(|_| has_terminal)
            .for_each(|task| interactive::wrap(&mut task.command));
        // Before this, a signal ends the command, and there is no task to cancel.
        let mut stops = StopSignals::watch()?;
        let submitting = sent.submit(arguments.key.as_deref(), !arguments.detach);
        let Some(created) = stops.during(submitting, output).await else { return Ok(INTERRUPTED) };
        let created = created.map_err(|error| with_options(with_way_around_input(error, is_offered)))?;
        let client = &sent.client;
        let task = &created.first_task;
        let remembering = remember(client, &created, wishes, arguments.detach, output);
        let Some(record) = stops.during(remembering, output).await else { return Ok(INTERRUPTED) };
        // Once a user sees this line, Ctrl-C goes to the task, and `grey attach` finds its record.
        output.notify(NoticeKind::Summary, &format!("task {task} (job {})", created.job));
        // A signal during the submission has promised a cancel.
        if arguments.detach && !is_stopping() {
            output
                .result(&serde_json::json!({ "task": task, "job": created.job }), || format!("{task}\n"))?;
            output.note(&format!("next: grey attach {task}"));
            return Ok(0);
        }
        // A program with a terminal gets Ctrl-C from there.
        let on_signal = if has_terminal { OnSignal::Cancel } else { OnSignal::Interrupt };
        let following = Following {
            client,
            task,
            asked: asked.as_ref(),
            input,
            has_terminal,
            on_signal,
            wishes,
            record,
            output,
        };
        following.until_end(ports, stops).await
    })
}

/// Gives the task the streams of this command, which no document can name: a pipe as its input, or a terminal.
fn attach_streams(
    arguments: &RunArguments,
    flags: &FlaggedTask,
    task: &mut TaskRequest,
    inputs: &mut Inputs,
    output: &Output,
) -> Result<(), Error> {
    if let Some(pipe) = flags.piped_stdin() {
        // Progress would overwrite the text that a person types.
        if flags.reads_own_stdin() && std::io::stdin().is_terminal() {
            inputs.read_pipe(pipe)?;
        } else {
            output.during_blocking("reading standard input", || inputs.read_pipe(pipe))?;
        }
        task.stdin = inputs.stdin.take();
    }
    if arguments.interactive {
        interactive::adapt(task, arguments.linger)?;
    }
    Ok(())
}

/// Tells a task that this command has data on standard input. Returns the data if the task gets it.
fn offer_input(
    arguments: &RunArguments,
    task: &mut TaskRequest,
    facts: &[TaskFacts],
) -> Result<Option<InputSource>, Error> {
    if task.stdin.is_some() || arguments.interactive || task.executor.as_deref() == Some("noop") {
        return Ok(None);
    }
    let is_command = facts.iter().all(|facts| facts.kind == Kind::Command);
    match Offer::here().map_err(|error| Error::io("read", "standard input", &error))? {
        Offer::Nothing => Ok(None),
        Offer::Data(source)
            if is_command && !arguments.detach && task.gang.is_none() && arguments.each.is_empty() =>
        {
            task.offered_input = Some(OfferedInput::Streamed);
            Ok(Some(source))
        }
        Offer::Data(_) | Offer::Opaque => {
            task.offered_input = Some(OfferedInput::Withheld);
            Ok(None)
        }
    }
}

/// Adds the remedy to the refusal of a cluster that is too old for offered input.
fn with_way_around_input(mut error: Error, is_offered: bool) -> Error {
    let reason = error.refusal.as_ref().and_then(|problem| problem.reason);
    if is_offered && matches!(reason, Some(Reason::UnknownField | Reason::FeatureLevel)) {
        error
            .message
            .push_str("; until the cluster is upgraded, a file or pipe needs `--stdin -`, or `< /dev/null`");
    }
    error
}
