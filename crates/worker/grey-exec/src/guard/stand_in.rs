//! The process that stands in for a program in a trial. It takes the same steps, and needs no file of the machine.

use std::fs::File;
use std::io;
use std::os::fd::AsFd;
use std::path::Path;

use rustix::fs::Mode;
use rustix::io::Errno;
use rustix::process::{Signal, WaitOptions};

use super::enter_sandbox::{FILTER_REFUSED, USER_REFUSED};
use super::program::{self, StartError};
use super::{FAILED, Failure, Opened};
use crate::os::system::{self, Forked, SingleThread};
use crate::protocol::plan::{Plan, Stage};

/// A directory without any permission, which the process leaves in its working directory, and the file in it.
pub(crate) const LOCKED: &str = "locked";
pub(crate) const LEFT: &str = "left";

/// Starts the process, waits until it has the rights of a task, and kills it.
pub(super) fn run(thread: &SingleThread, plan: &Plan, opened: &Opened) -> Result<(), Failure> {
    start_and_kill(thread, plan, opened).map_err(|error| {
        // A kernel without filters lacks this line.
        let has_filters =
            std::fs::read_to_string("/proc/self/status").is_ok_and(|text| text.contains("\nSeccomp:"));
        Failure {
            stage: Stage::Fence,
            error,
            position: if has_filters { USER_REFUSED } else { FILTER_REFUSED },
        }
    })
}

fn start_and_kill(thread: &SingleThread, plan: &Plan, opened: &Opened) -> io::Result<()> {
    let (verdict, answer) = rustix::pipe::pipe()?;
    let Forked::Parent(pid) = system::fork(thread)? else {
        let error = match program::prepare(thread, plan, opened, false, &[answer.as_fd()]) {
            Err(StartError::NotStarted(_, error) | StartError::Failed(_, error)) => Some(error),
            Ok(()) if plan.confinement.is_none() => None,
            Ok(()) => leave_files().err().map(|error| error.raw_os_error().unwrap_or(0)),
        };
        if rustix::io::write(&answer, &error.map_or(0, |error| error.max(1)).to_le_bytes()).is_ok() {
            rustix::event::pause();
        }
        system::exit_now(FAILED)
    };
    drop(answer);
    // This stays if the process dies without an answer.
    let mut error = Errno::SRCH.raw_os_error().to_le_bytes();
    rustix::io::read(&verdict, &mut error)?;
    if error != [0; 4] {
        return Err(io::Error::from_raw_os_error(i32::from_le_bytes(error)));
    }
    rustix::process::kill_process(pid, Signal::KILL)?;
    rustix::process::waitpid(Some(pid), WaitOptions::empty())?;
    Ok(())
}

fn leave_files() -> io::Result<()> {
    rustix::fs::mkdir(LOCKED, Mode::RWXU)?;
    File::create_new(Path::new(LOCKED).join(LEFT))?;
    Ok(rustix::fs::chmod(LOCKED, Mode::empty())?)
}
