//! All ways into a running attempt. Each passes [`ProcessExecutor::enter`], except for the channel that a task declares.

use std::io;
use std::os::fd::OwnedFd;

use grey_core::AttemptId;
use rustix::pipe::PipeFlags;

use super::ProcessExecutor;
use crate::exec::{self, ExecStreams};
use crate::port::SocketReports;
use crate::protocol::exec_order::ExecOrder;
use crate::protocol::message::ToShim;
use crate::shim_client::ShimClient;

fn not_running() -> io::Error {
    io::Error::other("the task has not started yet, or its program has ended")
}

impl ProcessExecutor {
    /// Starts a program inside of a running attempt, with its user, limits and filters. The returned streams report
    /// whether that succeeded. The program ends with the attempt, and when the streams are dropped.
    ///
    /// # Errors
    /// When the attempt does not run here, or the machine lacks a resource.
    pub fn exec(&self, attempt: AttemptId, order: &ExecOrder) -> io::Result<ExecStreams> {
        exec::start(self.enter(attempt)?, attempt, order)
    }

    /// Asks for sockets in the network of a running attempt. The returned reports bring them.
    ///
    /// # Errors
    /// As [`ProcessExecutor::exec`].
    pub fn sockets(&self, attempt: AttemptId) -> io::Result<SocketReports> {
        SocketReports::ask(self.enter(attempt)?, attempt)
    }

    /// Connects to the channel of a running attempt. Returns the pipe to it and the one from it, which do not block. The
    /// guard of a task without a channel closes them.
    ///
    /// # Errors
    /// As [`ProcessExecutor::exec`].
    pub fn connect_to_channel(&self, attempt: AttemptId) -> io::Result<(OwnedFd, OwnedFd)> {
        self.must_run(attempt)?;
        let pipe = || rustix::pipe::pipe_with(PipeFlags::CLOEXEC);
        let ((their_input, input), (output, their_output)) = (pipe()?, pipe()?);
        for end in [&input, &output] {
            rustix::io::ioctl_fionbio(end, true)?;
        }
        self.shared.shim_client.pass(ToShim::Connection(attempt), vec![their_input, their_output]);
        Ok((input, output))
    }

    /// Makes the result of an attempt say that it was entered, also under the next worker. Returns false if the executor
    /// does not have the attempt yet, or has collected its result.
    ///
    /// # Errors
    /// When the mark cannot be stored.
    pub fn mark_entered(&self, attempt: AttemptId) -> io::Result<bool> {
        // The attempt cannot end between the check and the mark, because that needs the lock.
        let mut state = self.shared.state();
        if !state.accepted.contains(&attempt) && !state.found.contains_key(&attempt) {
            return Ok(false);
        }
        let unstored =
            |error| io::Error::other(format!("the worker cannot record that the task is entered: {error}"));
        self.shared.work.mark_entered(attempt).map_err(unstored)?;
        state.entered.insert(attempt);
        Ok(true)
    }

    /// Marks a running attempt, and only then returns the way to its guard.
    fn enter(&self, attempt: AttemptId) -> io::Result<&ShimClient> {
        self.must_run(attempt)?;
        self.mark_entered(attempt)?.then_some(&self.shared.shim_client).ok_or_else(not_running)
    }

    /// Refuses a request about an attempt that does not run.
    fn must_run(&self, attempt: AttemptId) -> io::Result<()> {
        if !self.shared.state().running.contains_key(&attempt) {
            return Err(not_running());
        }
        Ok(())
    }
}
