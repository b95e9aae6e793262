//! Programs that users start inside of running attempts.
//!
//! The worker sends the program's streams through the shim to the guard of the attempt. The guard is inside of the
//! attempt's namespaces and root file system. It starts the program as it started the task: with the same user, limits
//! and filters. A socket between worker and guard carries the guard's reports. The guard ends the program when the
//! worker closes the socket.

use std::fs::File;
use std::io::{self, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, AsRawFd, OwnedFd, RawFd};
use std::os::unix::fs::FileExt;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::sync::{Mutex, PoisonError};

use grey_core::{AttemptId, limits};
use rustix::io::Errno;
use rustix::net::{
    AddressFamily, RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SocketFlags, SocketType,
};
use rustix::pipe::PipeFlags;
use rustix::process::{Gid, Pid, Signal, Uid};
use rustix::pty::OpenptFlags;
use rustix::termios::Winsize;

use crate::datagram::{self, Got};
use crate::encoding::{put, put_length, take, take_byte, take_list};
use crate::guard::{self, Opened};
use crate::message::{EXEC_DESCRIPTORS, ToShim};
use crate::plan::{
    CONTROL_EXEC, CONTROL_KILL, Consumed, Fence, NotStarted, Plan, REPORT_BYTES, Report, Stage,
};
use crate::program::{self, StartError};
use crate::record;
use crate::shim_client::ShimClient;
use crate::system::SingleThread;
use crate::terminal;

/// The most programs inside of an attempt at the same time.
const MAX_PROGRAMS: usize = 32;
/// The most bytes of an order, beside the longest command.
const ORDER_BYTES: usize = 4 * limits::COMMAND_BYTES;

/// The size of a terminal in characters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TerminalSize {
    pub columns: u16,
    pub rows: u16,
}

impl TerminalSize {
    fn window(self) -> Winsize {
        Winsize { ws_row: self.rows, ws_col: self.columns, ws_xpixel: 0, ws_ypixel: 0 }
    }
}

/// A program to start inside of a running attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExecOrder {
    /// Program and arguments.
    pub command: Vec<String>,
    /// Its terminal: the size, and the value of `TERM`. Without one, it has pipes.
    pub terminal: Option<(TerminalSize, String)>,
}

/// Whether the program of an order has a terminal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum HasTerminal {
    No,
    /// It has the one that comes with the order.
    Given,
    /// It may have another one, which the guard sends with the report of the start. Earlier versions take it for
    /// `Given`.
    MayBeReplaced,
}

impl HasTerminal {
    fn number(self) -> u8 {
        match self {
            HasTerminal::No => 0,
            HasTerminal::Given => 1,
            HasTerminal::MayBeReplaced => 2,
        }
    }

    fn of(number: u8) -> HasTerminal {
        match number {
            0 => HasTerminal::No,
            2 => HasTerminal::MayBeReplaced,
            _ => HasTerminal::Given,
        }
    }
}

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
                    *self.terminal.lock().unwrap_or_else(PoisonError::into_inner) = Some(terminal);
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
        self.terminal.lock().unwrap_or_else(PoisonError::into_inner).take()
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

/// The encoded order for a guard.
fn encode(order: &ExecOrder) -> Vec<u8> {
    let has = order.terminal.as_ref().map_or(HasTerminal::No, |_| HasTerminal::MayBeReplaced);
    let mut bytes = vec![has.number()];
    put_length(&mut bytes, order.command.len());
    order.command.iter().for_each(|word| put(&mut bytes, word.as_bytes()));
    put(&mut bytes, order.terminal.as_ref().map_or(&[], |(_, kind)| kind.as_bytes()));
    bytes
}

/// Whether the program has a terminal, its command, and the value of `TERM`.
type Decoded = (HasTerminal, Vec<Vec<u8>>, Vec<u8>);

fn decode(bytes: &[u8]) -> Option<Decoded> {
    let mut rest = bytes;
    let has_terminal = HasTerminal::of(take_byte(&mut rest)?);
    let command = take_list(&mut rest, |rest| take(rest).map(<[u8]>::to_vec))?;
    let kind = take(&mut rest)?.to_vec();
    rest.is_empty().then_some((has_terminal, command, kind))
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

/// Passes an order on to the guard of an attempt, whose `channel` is given if its task runs: before that, a guard takes
/// every byte for a request to stop. Otherwise the order ends with its descriptors.
pub(crate) fn pass_on(channel: Option<&OwnedFd>, descriptors: &[OwnedFd]) {
    let descriptors: Vec<_> = descriptors.iter().map(AsFd::as_fd).collect();
    if let Some(channel) = channel.filter(|_| descriptors.len() == EXEC_DESCRIPTORS) {
        datagram::send(channel, &[CONTROL_EXEC], &descriptors);
    }
}

/// The next control byte of a guard whose task runs, with its descriptors. A closed channel has the effect of
/// [`CONTROL_KILL`].
pub(crate) fn receive(channel: &OwnedFd) -> (u8, Vec<OwnedFd>) {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(EXEC_DESCRIPTORS))];
    let mut ancillary = RecvAncillaryBuffer::new(&mut space);
    let mut byte = [CONTROL_KILL];
    loop {
        let flags = RecvFlags::CMSG_CLOEXEC;
        match rustix::net::recvmsg(channel, &mut [IoSliceMut::new(&mut byte)], &mut ancillary, flags) {
            Ok(message) if message.bytes == 1 => break,
            Err(Errno::INTR) => {}
            _ => return (CONTROL_KILL, Vec::new()),
        }
    }
    let descriptors = ancillary.drain().flat_map(|message| match message {
        RecvAncillaryMessage::ScmRights(descriptors) => descriptors.collect(),
        _ => Vec::new(),
    });
    let descriptors = descriptors.collect();
    let [byte] = byte;
    (byte, descriptors)
}

/// A running program inside of an attempt.
struct Program {
    main: Pid,
    reports: OwnedFd,
}

/// The programs that a guard has started for users.
pub(crate) struct Programs<'a> {
    thread: &'a SingleThread,
    plan: &'a Plan,
    opened: &'a Opened,
    running: Vec<Program>,
    /// Whether the attempt has terminals of its own already.
    has_terminals: bool,
}

impl<'a> Programs<'a> {
    pub(crate) fn new(thread: &'a SingleThread, plan: &'a Plan, opened: &'a Opened) -> Programs<'a> {
        Programs { thread, plan, opened, running: Vec::new(), has_terminals: false }
    }

    /// The sockets that are closed from outside when a program has to end.
    pub(crate) fn sockets(&self) -> impl Iterator<Item = &OwnedFd> {
        self.running.iter().map(|program| &program.reports)
    }

    /// Starts a program, and reports whether that succeeded.
    pub(crate) fn start(&mut self, descriptors: Vec<OwnedFd>) {
        let Ok([order, stdin, stdout, stderr, reports]) =
            <[OwnedFd; EXEC_DESCRIPTORS]>::try_from(descriptors)
        else {
            return;
        };
        match self.run(order, [stdin, stdout, stderr]) {
            Ok((main, terminal)) => {
                let terminal: Vec<_> = terminal.iter().map(AsFd::as_fd).collect();
                // The socket is empty, so the report fits.
                datagram::send(&reports, &Report::Started.encode(), &terminal);
                self.running.push(Program { main, reports });
            }
            Err(StartError::NotStarted(why, error)) => guard::send(&reports, Report::NotStarted(why, error)),
            Err(StartError::Failed(stage, error)) => guard::send(&reports, Report::Failed(stage, error, 0)),
        }
    }

    /// Returns the first process, and the terminal if the guard has made it.
    fn run(
        &mut self,
        order: OwnedFd,
        mut streams: [OwnedFd; 3],
    ) -> Result<(Pid, Option<OwnedFd>), StartError> {
        let failed = |error: io::Error| StartError::Failed(Stage::Process, error.raw_os_error().unwrap_or(0));
        let refused = |error: Errno| StartError::Failed(Stage::Process, error.raw_os_error());
        if self.running.len() >= MAX_PROGRAMS {
            return Err(refused(Errno::BUSY));
        }
        // Without a process namespace, this process must not wait for a program to load.
        if self.plan.fence == Fence::Subreaper {
            return Err(refused(Errno::OPNOTSUPP));
        }
        let (plan, has_terminal) = self.plan_of(order).map_err(failed)?;
        let is_terminal = has_terminal != HasTerminal::No;
        let mut terminal = None;
        if has_terminal == HasTerminal::MayBeReplaced && plan.confinement.is_some() {
            let [given, ..] = &streams;
            // Without one, the program has the given terminal, which has no name in the attempt.
            if let Ok((ours, theirs)) = terminal::make(given, &mut self.has_terminals) {
                streams = theirs;
                terminal = Some(ours);
            }
        }
        if let Some(user) = plan.confinement.as_ref().and_then(|confinement| confinement.user) {
            // A program may open its standard streams again.
            for stream in &streams {
                let (uid, gid) = (Uid::from_raw(user), Gid::from_raw(user));
                rustix::fs::fchown(stream, Some(uid), Some(gid)).map_err(refused)?;
            }
        }
        let [stdin, stdout, stderr] = streams;
        let entrances = self.opened.entrances.try_clone();
        let opened = Opened {
            stdin: stdin.into(),
            stdout,
            stderr,
            entrances: entrances.map_err(failed)?,
            is_terminal,
        };
        let (verdict, answer) = rustix::pipe::pipe_with(PipeFlags::CLOEXEC).map_err(refused)?;
        let main = opened.entrances.run_until_exec(self.thread, |is_inside| {
            program::run(self.thread, &plan, &opened, is_inside, &answer)
        });
        let main = main.map_err(failed)?;
        drop(answer);
        program::read_answer(&verdict).map_or(Ok((main, terminal)), Err)
    }

    /// The task's plan with another program, and whether that has a terminal.
    fn plan_of(&self, order: OwnedFd) -> io::Result<(Plan, HasTerminal)> {
        let order = File::from(order);
        let length = usize::try_from(order.metadata()?.len()).unwrap_or(usize::MAX);
        let invalid = || io::Error::from_raw_os_error(Errno::INVAL.raw_os_error());
        if length > ORDER_BYTES {
            return Err(invalid());
        }
        let mut bytes = vec![0; length];
        order.read_exact_at(&mut bytes, 0)?;
        let (has_terminal, command, kind) = decode(&bytes).ok_or_else(invalid)?;
        let mut environment = self.plan.environment.clone();
        if has_terminal != HasTerminal::No {
            environment.retain(|variable| !variable.starts_with(b"TERM="));
            environment.push([b"TERM=", kind.as_slice()].concat());
        }
        Ok((Plan { command, environment, inputs: Vec::new(), ..self.plan.clone() }, has_terminal))
    }

    /// Reports the end of a program, if the process is one.
    pub(crate) fn ended(&mut self, pid: Pid, status: i32) {
        if let Some(place) = self.running.iter().position(|program| program.main == pid) {
            guard::send(&self.running.swap_remove(place).reports, Report::Ended(status, Consumed::default()));
        }
    }

    /// Ends programs whose users are gone.
    pub(crate) fn end_abandoned(&mut self) {
        // Their sockets would stay readable until the processes are reaped, so they leave the list now.
        self.running.retain(|program| {
            let is_abandoned = matches!(datagram::receive(&program.reports, &mut [0]), Got::End);
            if is_abandoned {
                // The program has a session of its own. Processes that it moved to other groups end with the attempt.
                let _ = rustix::process::kill_process_group(program.main, Signal::KILL);
            }
            !is_abandoned
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn orders_read_back_as_written() {
        let size = TerminalSize { columns: 80, rows: 24 };
        let order =
            ExecOrder { command: vec!["sh".into(), "-c".into()], terminal: Some((size, "xterm".into())) };
        let bytes = encode(&order);
        assert_eq!(bytes, b"\x02\x02\0\0\0\x02\0\0\0sh\x02\0\0\0-c\x05\0\0\0xterm");
        let command = vec![b"sh".to_vec(), b"-c".to_vec()];
        assert_eq!(decode(&bytes), Some((HasTerminal::MayBeReplaced, command, b"xterm".to_vec())));
        assert!((0..bytes.len()).all(|end| decode(&bytes[..end]).is_none()));
    }
}
