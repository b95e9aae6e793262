//! `grey run` and `grey shell`: one task, its streams, its exit status. This file submits it.

mod arguments;
mod attach;
mod following;
mod interactive;

use std::io::IsTerminal;
use std::path::Path;

pub use arguments::{COMMON_FLAGS, RunArguments, SHELL_EXAMPLES, TaskArguments, for_shell, with_options};
pub use attach::{AttachArguments, attach};
use following::{Following, block_on_run};
use grey_api::{JobRequest, TaskRequest};
use grey_client::connection::session::Target;
use grey_client::connection::stop_signals::{StopSignals, is_stopping};
use grey_client::environment::Environments;
use grey_client::error::{Error, INTERRUPTED};
use grey_client::files::atomic_file::writable;
use grey_client::inside::forwarding::Forwarding;
use grey_client::results::destination::Destination;
use grey_client::run::record::{View, Wishes, remember};
use grey_client::submission::{Origin, Submission};
use grey_client::waiting::task::OnSignal;
use grey_client::{Progress, Reporter};
use grey_inputs::Inputs;
use grey_taskfile::FlaggedTask;

use super::dry_run;
use crate::cli::output::Output;

pub fn run(arguments: &RunArguments, target: &Target, output: &Output) -> Result<u8, Error> {
    arguments.check_terminal()?;
    let flags = arguments.setting.flags(&arguments.task.0, output)?;
    let project = flags.project().filter(|_| arguments.interactive).map(Path::to_owned);
    let results = flags.results(arguments.results.as_deref())?.or(project);
    if arguments.print_task_file {
        output.bytes(flags.task_file(&arguments.command, &arguments.job())?.as_bytes())?;
        return Ok(0);
    }
    let mut inputs = arguments.reading.settings().inputs(results.as_deref(), output);
    if arguments.dry_run {
        inputs = inputs.previewing();
        output.during_blocking("listing the inputs", || flags.request(&arguments.command, &mut inputs))?;
        Environments::of_flags(&flags, &arguments.command, &arguments.reading.settings())?
            .describe(target, output)?;
        return dry_run::print(&inputs, output);
    }
    if arguments.interactive {
        interactive::must_have_terminal()?;
    }
    writable("--proof", arguments.proof.as_deref())?;
    let results = results.as_deref().map(Destination::of).transpose()?;
    let task = task(arguments, &flags, results.as_ref(), &mut inputs, output)?;
    let environments = Environments::of_flags(&flags, &arguments.command, &arguments.reading.settings())?;
    let view = View {
        ports: arguments.port.clone(),
        is_buffered: arguments.buffered,
        resumes: task.resume,
        stop_grace_ms: task.stop_grace_ms.unwrap_or(0),
    };
    let wishes = &Wishes { results, proof: arguments.proof.clone(), view };
    let request =
        JobRequest { name: task.name.clone().unwrap_or_default(), tasks: vec![task], ..arguments.job() };
    let origin = if flags.is_like_shell() { Origin::RunLikeShell } else { Origin::Run };
    let env_file = arguments.reading.env_file();
    let submission =
        Submission { request, inputs, environments, results: wishes.results.as_ref(), env_file, origin };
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
        let created = created.map_err(with_options)?;
        let client = &sent.client;
        let task = &created.first_task;
        output.note(&format!("task {task} (job {})", created.job));
        let remembering = remember(client, &created, wishes, arguments.detach, output);
        let Some(record) = stops.during(remembering, output).await else { return Ok(INTERRUPTED) };
        // A signal during the submission has promised a cancel.
        if arguments.detach && !is_stopping() {
            output
                .result(&serde_json::json!({ "task": task, "job": created.job }), || format!("{task}\n"))?;
            output.note(&format!("next: grey attach {task}"));
            return Ok(0);
        }
        // A program with a terminal gets Ctrl-C from there.
        let on_signal = if origin == Origin::RunLikeShell && !has_terminal {
            OnSignal::Interrupt
        } else {
            OnSignal::Cancel
        };
        let following = Following {
            client,
            task,
            asked: asked.as_ref(),
            has_terminal,
            on_signal,
            wishes,
            record,
            output,
        };
        let exit_status = following.until_end(ports, stops).await?;
        if exit_status != 0 && !is_stopping() {
            sent.not_sent.report_after_failure(output);
        }
        Ok(exit_status)
    })
}

/// The task of the command. Adds its files to `inputs`.
fn task(
    arguments: &RunArguments,
    flags: &FlaggedTask,
    results: Option<&Destination>,
    inputs: &mut Inputs,
    output: &Output,
) -> Result<TaskRequest, Error> {
    let mut gather = || flags.request(&arguments.command, inputs);
    // Progress would overwrite the text that a person types.
    let is_typed = flags.reads_own_stdin() && std::io::stdin().is_terminal();
    let mut task = if is_typed { gather() } else { output.during_blocking("reading the inputs", gather) }?;
    if arguments.interactive {
        interactive::adapt(&mut task, arguments.linger)?;
        if results.is_none() {
            output.note(
                "no files will come back; `grey init` or --project . sends yours, and fetches the changes",
            );
        }
    }
    Ok(task)
}
