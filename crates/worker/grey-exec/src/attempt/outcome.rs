//! The outcome of an attempt and its message, from the end that the shim has reported.

use std::io;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;

use grey_agent::StopReason;
use grey_core::{NoteKind, Outcome, RunAs, SandboxLevel, amount, limits};
use rustix::io::Errno;
use rustix::process::Signal;

use std::fs::File;
use std::io::Read;

use rustix::fs::OFlags;

use super::start_fault::{self, is_fault_of_task};
use super::{Running, over_limit, stopped};
use crate::directory::{KILLED_WRITER, REQUEUE, WORK};
use crate::environment;
use crate::guard::enter_sandbox::NETWORK_REFUSED;
use crate::output::file::{PATH_BYTES, shown};
use crate::protocol::message::{End, Halted};
use crate::protocol::plan::{NotStarted, Report, Stage};
use crate::reading::open;
use crate::sandbox::spec::shared_memory_bytes;

impl Running<'_> {
    pub(super) fn outcome(&mut self, end: End) -> (Outcome, String) {
        if let Some(why) = end.halted {
            return self.explain_halt(why);
        }
        if let Some(trouble) = self.trouble.take() {
            return trouble;
        }
        let status = match end.last {
            Some(Report::Ended(status, _)) => ExitStatus::from_raw(status),
            Some(Report::NotStarted(why, error)) => return self.explain_not_started(why, error),
            Some(Report::Failed(Stage::WorkDirectory, error, _))
                if let Some(path) = &self.execution.spec.options.workdir =>
            {
                return (Outcome::InputRefused, self.explain_workdir(path, error));
            }
            Some(Report::Failed(stage, error, position)) => {
                let has_trees = self.execution.spec.options.trees.is_some();
                let is_refused = is_fault_of_task(stage, error, position, has_trees);
                let outcome = if is_refused { Outcome::InputRefused } else { Outcome::Infrastructure };
                return (outcome, self.explain_failure(stage, error, position));
            }
            Some(Report::Probed(_) | Report::Started | Report::LeaseEnded | Report::MainEnded) | None => {
                let message = "the attempt's guard exited without reporting the program's exit";
                return (Outcome::Infrastructure, message.to_owned());
            }
        };
        if let Some(starved) = self.starved() {
            return starved;
        }
        // A shell may ignore a write that the cap has refused, and exit with 0.
        let directory = self.directory.descriptor();
        if let Some(message) = self.capped.as_ref().and_then(|capped| capped.check_disk_at_end(directory)) {
            return (Outcome::OutputLimit, message);
        }
        if environment::has_changed(&self.execution.surroundings.layers) {
            return (Outcome::InputRefused, environment::CHANGED.to_owned());
        }
        let number = |number: i32| u8::try_from(number).unwrap_or(u8::MAX);
        match (status.code(), status.signal()) {
            (Some(status), _) => (Outcome::Exited(number(status)), String::new()),
            (None, Some(signal)) if signal == Signal::XFSZ.as_raw() && self.capped.is_some() => {
                let message = self.capped.as_ref().map(|capped| capped.explain_disk("a file reached it"));
                (Outcome::OutputLimit, message.unwrap_or_default())
            }
            (None, Some(signal)) => {
                (Outcome::Signaled(number(signal)), format!("signal {signal} killed the program"))
            }
            (None, None) => (Outcome::Infrastructure, "the program stopped for an unknown reason".to_owned()),
        }
    }

    /// Whether an attempt that did not exit reports its files. It may have saved its progress before it was stopped.
    pub(super) fn keeps_files(&self, outcome: Outcome, halted: Option<Halted>) -> bool {
        match outcome {
            Outcome::Signaled(_) | Outcome::TimedOut | Outcome::OutputLimit | Outcome::OutOfMemory => true,
            Outcome::Cancelled => self.is_started && self.execution.spec.options.keep_on_cancel.is_some(),
            _ => self.is_started && halted == Some(Halted::LeaseEnded),
        }
    }

    /// Adds a likely cause of a failure that lies in the sandbox, so that the program cannot name it.
    pub(super) fn with_likely_cause(&self, outcome: Outcome, message: String) -> String {
        // A shell passes the signal of its child on as an exit code.
        let is_bus_error = i32::from(outcome.exit_code()) == 128 + Signal::BUS.as_raw();
        let cause = match (&self.capped, &self.execution.surroundings.skipped_start) {
            (Some(capped), _) if is_bus_error && self.level == SandboxLevel::Full => format!(
                "a bus error usually means that /dev/shm is full, which holds {} here; more `memory` enlarges it",
                amount::size(shared_memory_bytes(capped.memory_cap_bytes()))
            ),
            (_, Some(start)) if matches!(outcome, Outcome::Exited(1..) | Outcome::CommandNotFound) => {
                format!(
                    "the image's command started beside the task's files, not in {0}; `--workdir {0}` starts it there, \
                 with the files in $GREY_INPUTS",
                    start.display()
                )
            }
            _ => return message,
        };
        if message.is_empty() {
            return format!("exit code {}; {cause}", outcome.exit_code());
        }
        format!("{message}; {cause}")
    }

    /// The outcome of an attempt whose guard has killed a process that was still writing an output.
    pub(super) fn killed_writer(&mut self) -> Option<(Outcome, String)> {
        let file = open(self.directory.descriptor(), KILLED_WRITER.as_bytes(), OFlags::empty()).ok()?;
        let mut output = Vec::new();
        File::from(file).take(PATH_BYTES as u64).read_to_end(&mut output).ok()?;
        let what = if output.is_empty() { "its output".to_owned() } else { format!("`{}`", shown(&output)) };
        let text = format!(
            "a background process was killed while it was still writing {what}; `wait` for it, or stop it, before the task exits"
        );
        Some((Outcome::OutputRefused, self.say([(NoteKind::ProcessesKilled, text)])))
    }

    /// The outcome of an attempt that has asked for its requeue.
    pub(super) fn requeued(&self) -> Option<(Outcome, String)> {
        let options = &self.execution.spec.options;
        options.requeue.filter(|_| self.directory.has(REQUEUE))?;
        Some(if options.restarts < Some(limits::RESTARTS) {
            (Outcome::Interrupted, "the task asked to be requeued".to_owned())
        } else {
            (
                Outcome::OutputRefused,
                format!(
                    "the task asked for a requeue after {} restarts, which is the limit",
                    limits::RESTARTS
                ),
            )
        })
    }

    /// The task's mapped user, if this error may be for lack of its rights.
    fn denied_user(&self, error: i32) -> Option<&RunAs> {
        self.execution.spec.options.run_as.as_ref().filter(|_| error == Errno::ACCESS.raw_os_error())
    }

    fn explain_workdir(&self, path: &str, error: i32) -> String {
        if let Some(user) = self.denied_user(error) {
            return format!(
                "the working directory {path} cannot be entered: it is closed to the task's user {user}"
            );
        }
        let advice = match (path.starts_with('/'), self.level) {
            (false, _) => "a relative path must be a directory among the inputs",
            (true, SandboxLevel::Full) => {
                "at the level `full`, it must lie in a mount that is granted to the tenant"
            }
            (true, _) => "the worker must have it at the same path",
        };
        format!(
            "the working directory {path} cannot be entered: {}; {advice}",
            io::Error::from_raw_os_error(error)
        )
    }

    fn explain_halt(&mut self, why: Halted) -> (Outcome, String) {
        let (outcome, message) = match why {
            Halted::Cancelled => stopped(StopReason::Cancelled),
            Halted::Infrastructure => match self.pending_control.stop_reason() {
                Some(reason @ StopReason::Interrupted { .. }) => stopped(reason),
                _ => stopped(StopReason::Infrastructure),
            },
            Halted::LeaseEnded => {
                self.notes.extend(StopReason::LeaseEnded.note());
                stopped(StopReason::LeaseEnded)
            }
            Halted::TimedOut => {
                let timeout_ms = self.pending_control.timeout_ms();
                let message = format!("the task ran longer than its timeout of {}", amount::time(timeout_ms));
                return (Outcome::TimedOut, message);
            }
            Halted::OutputLimit => {
                let message = || (Outcome::OutputLimit, over_limit(self.execution));
                return self.trouble.take().unwrap_or_else(message);
            }
            Halted::OutputLost => {
                let message = || (Outcome::Infrastructure, "the output could not be stored".to_owned());
                return self.trouble.take().unwrap_or_else(message);
            }
        };
        (outcome, message.to_owned())
    }

    fn explain_not_started(&self, why: NotStarted, error: i32) -> (Outcome, String) {
        let program = self.execution.spec.command.first().map_or("", String::as_str);
        let (work, trees) = (self.directory.path.join(WORK), &self.execution.surroundings.trees[..]);
        let explain = |sees_machine| start_fault::explain(&work, (trees, sees_machine), program, why, error);
        // Other programs are looked at only among the task's own files. The worker sees more than a separated task.
        let is_separated = matches!(super::separation::separator(self.ground, self.execution), Ok(Some(_)));
        let is_on_machine = self.level < SandboxLevel::Full && !is_separated && program.starts_with('/');
        let user = self.execution.spec.options.run_as.as_ref().filter(|_| is_on_machine);
        let explained = self.ground.accounts.with_rights_of(user, || explain(is_on_machine));
        let mut message = explained.unwrap_or_else(|_| explain(false));
        message.extend(
            self.denied_user(error).map(|user| format!("; or it is closed to the task's user {user}")),
        );
        match why {
            NotStarted::NotFound => {
                let hint = start_fault::entrypoint_hint(&self.execution.surroundings.replaced_entrypoint);
                (Outcome::CommandNotFound, message + &hint)
            }
            NotStarted::NotExecutable | NotStarted::NoInterpreter => (Outcome::CommandNotExecutable, message),
        }
    }

    fn explain_failure(&self, stage: Stage, error: i32, position: u64) -> String {
        let error = io::Error::from_raw_os_error(error);
        let is_stale = Errno::from_io_error(&error) == Some(Errno::STALE);
        let has_trees = self.execution.spec.options.trees.is_some();
        let what = match stage {
            Stage::Fence if is_stale && !self.execution.surroundings.is_empty() => {
                return "a directory that the task needs has disappeared from the worker".to_owned();
            }
            Stage::Plan => "invalid attempt plan",
            Stage::Fence if position == NETWORK_REFUSED => "the attempt's network cannot be created",
            Stage::Fence
                if is_fault_of_task(stage, error.raw_os_error().unwrap_or(0), position, has_trees) =>
            {
                "a path of the image, an archive or a mount is in the way of the task's own files, or too long"
            }
            Stage::WorkDirectory if has_trees && self.execution.surroundings.start.is_some() => {
                "the image's working directory cannot be entered by the task's user, or is inside the task's own /tmp, /dev or /proc"
            }
            Stage::Fence => "the attempt's sandbox cannot be created",
            Stage::Stdin => "standard input cannot be opened",
            Stage::WorkDirectory => "the working directory cannot be entered",
            Stage::Process => "the first process cannot be prepared",
            Stage::Descendants => "the attempt's processes cannot be found",
            Stage::Secrets => "the secrets cannot be placed in memory",
        };
        format!("{what}: {error}")
    }
}
