//! Programs that users start inside of running attempts.
//!
//! The worker sends the program's streams through the shim to the guard of the attempt. The guard is inside of the
//! attempt's namespaces and root file system. It starts the program as it started the task: with the same user, limits
//! and filters. A socket between worker and guard carries the guard's reports. The guard ends the program when the
//! worker closes the socket.

use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd, RawFd};
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;

use grey_core::AttemptId;
use parking_lot::Mutex;
use rustix::net::{AddressFamily, SocketFlags, SocketType};
use rustix::pipe::PipeFlags;
use rustix::pty::OpenptFlags;

use crate::os::datagram::{self, Got};
use crate::protocol::exec_order::{ExecOrder, TerminalSize, encode};
use crate::protocol::message::ToShim;
use crate::protocol::plan::{NotStarted, REPORT_BYTES, Report};
use crate::protocol::record;
use crate::shim_client::ShimClient;

/// The worker's ends of a program's streams. They do not block. Dropping them ends the program.
#[derive(Debug)]
pub struct ExecStreams {
    pub stdin: OwnedFd,
    pub stdout: OwnedFd,
    /// `None` for a program with a terminal, which has a single stream.
    pub stderr: Option<OwnedFd>,
    pub reports: ExecReports,
}

/// News of the program. It becomes readable when the program has started, and when it has ended.
#[derive(Debug)]
pub struct ExecReports {
    socket: OwnedFd,
    terminal: Mutex<Option<OwnedFd>>,
}

impl AsRawFd for ExecReports {
    fn as_raw_fd(&self) -> RawFd {
        self.socket.as_raw_fd()
    }
}

/// Changes the size of a program's terminal. The program gets `SIGWINCH`.
pub fn resize(terminal: impl AsFd, size: TerminalSize) {
    // Pipes have no size.
    let _ = rustix::termios::tcsetwinsize(terminal, size.window());
}

/// News of a program inside of an attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ExecNews {
    Started,
    /// It has ended, with an exit code as shells have it.
    Ended(u8),
    /// It could not start: the exit code that shells have for it, and the reason.
    NotStarted(u8, String),
    /// The attempt has ended, or was not running.
    Gone,
}

impl ExecReports {
    /// The next report; `None` if there is none yet.
    pub fn news(&self) -> Option<ExecNews> {
        let mut bytes = [0; REPORT_BYTES];
        let length = match datagram::receive(&self.socket, &mut bytes) {
            Got::Message(length, descriptors) => {
                if let Some(terminal) = descriptors.into_iter().next() {
                    *self.terminal.lock() = Some(terminal);
                }
                length
            }
            Got::Nothing => return None,
            Got::End => 0,
        };
        let report = (length == REPORT_BYTES).then(|| Report::decode(&bytes)).flatten();
        Some(report.map_or(ExecNews::Gone, explain))
    }

    /// The terminal of a program that has started, if it is another one than that in [`ExecStreams`]: the program's
    /// task has terminals of its own.
    pub fn terminal(&self) -> Option<OwnedFd> {
        self.terminal.lock().take()
    }
}

fn explain(report: Report) -> ExecNews {
    let refused = |code: u8, what: &str, error: i32| {
        ExecNews::NotStarted(code, format!("{what}: {}", io::Error::from_raw_os_error(error)))
    };
    match report {
        Report::Started => ExecNews::Started,
        Report::Ended(status, _) => {
            let status = ExitStatus::from_raw(status);
            let code = status.code().unwrap_or_else(|| status.signal().unwrap_or(0).saturating_add(128));
            ExecNews::Ended(u8::try_from(code).unwrap_or(u8::MAX))
        }
        Report::NotStarted(NotStarted::NotFound, error) => refused(127, "the program was not found", error),
        Report::NotStarted(_, error) => refused(126, "the program cannot be executed", error),
        Report::Failed(_, error, _) => refused(125, "the program cannot be started", error),
        Report::Probed(_) | Report::LeaseEnded | Report::MainEnded => ExecNews::Gone,
    }
}

/// The streams of both sides.
fn streams(order: &ExecOrder) -> io::Result<(ExecStreams, [OwnedFd; 3], OwnedFd)> {
    let flags = SocketFlags::CLOEXEC;
    let (reports, theirs) = rustix::net::socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, flags, None)?;
    let reports = ExecReports { socket: reports, terminal: Mutex::default() };
    let (ours, programs) = match &order.terminal {
        Some((size, _)) => {
            let terminal =
                rustix::pty::openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC)?;
            rustix::pty::grantpt(&terminal)?;
            rustix::pty::unlockpt(&terminal)?;
            let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC;
            let inner = rustix::pty::ioctl_tiocgptpeer(&terminal, flags)?;
            rustix::termios::tcsetwinsize(&terminal, size.window())?;
            let ends = [inner.try_clone()?, inner.try_clone()?, inner];
            (ExecStreams { stdin: terminal.try_clone()?, stdout: terminal, stderr: None, reports }, ends)
        }
        None => {
            let pipe = || rustix::pipe::pipe_with(PipeFlags::CLOEXEC);
            let ((their_in, stdin), (stdout, their_out), (stderr, their_error)) = (pipe()?, pipe()?, pipe()?);
            let streams = ExecStreams { stdin, stdout, stderr: Some(stderr), reports };
            (streams, [their_in, their_out, their_error])
        }
    };
    for end in [&ours.stdin, &ours.stdout].into_iter().chain(&ours.stderr) {
        rustix::io::ioctl_fionbio(end, true)?;
    }
    Ok((ours, programs, theirs))
}

/// Starts a program inside of an attempt. The returned streams say whether that succeeded.
pub(crate) fn start(
    shim_client: &ShimClient,
    attempt: AttemptId,
    order: &ExecOrder,
) -> io::Result<ExecStreams> {
    let file = record::of_bytes(&encode(order))?;
    let (ours, [stdin, stdout, stderr], reports) = streams(order)?;
    shim_client.pass(ToShim::Exec(attempt), vec![file, stdin, stdout, stderr, reports]);
    Ok(ours)
}
