//! Carries keys and output between the program and its latest client, and hangs up if no client returns.

use std::ffi::{OsStr, OsString};
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::time::Duration;

use futures_util::future::OptionFuture;
use futures_util::stream::{self, StreamExt};
use grey_api::{ExecEnd, ExecFrame};
use grey_client::error::{Error, RUN_FAILED};
use grey_client::system::block_on;
use grey_client::units;
use grey_slurm::{JOB_TERMINAL_ARGUMENT, STEP_TERMINAL_ARGUMENT};
use rustix::process::Signal;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, sleep_until};

use super::connection::{Connection, Stream};
use super::program::{Program, SESSION_ARGUMENT, begin_session};
use super::{ARGUMENT, HEARTBEAT_INTERVAL, LINGER_VARIABLE};

const DEFAULT_LINGER_MS: u64 = 10 * 60 * 1_000;
/// The silence after which a client counts as gone. The first client has at least this time to connect.
const SILENCE_TIMEOUT: Duration = HEARTBEAT_INTERVAL.saturating_mul(6);
/// The most output that waits for a client, and the most input that waits for the program.
const MAX_WAITING_BYTES: usize = 256 * 1024;
const _: () = assert!(MAX_WAITING_BYTES + MAX_LINE_BYTES <= grey_api::EXEC_FRAME_BYTES);
/// The most bytes of an unfinished line, such as a prompt, that the next client sees again.
const MAX_LINE_BYTES: usize = 1024;
/// The most reads of the output that an exited program has left. Its background jobs could write for ever.
const MAX_LAST_READS: usize = 64;
/// The signals of a worker, and the one that tells of the program's exit.
const SIGNALS: [Signal; 6] =
    [Signal::TERM, Signal::INT, Signal::HUP, Signal::USR1, Signal::USR2, Signal::CHILD];

/// Acts as a process of an interactive task, if the command line says so. Returns the exit status.
pub fn run_if_requested(words: &[OsString]) -> Option<u8> {
    let [binary, argument, command @ ..] = words else { return None };
    if argument == SESSION_ARGUMENT {
        return Some(begin_session(command));
    }
    let owners =
        [(ARGUMENT, Owner::Task), (JOB_TERMINAL_ARGUMENT, Owner::Job), (STEP_TERMINAL_ARGUMENT, Owner::Step)];
    owners.into_iter().find(|(name, _)| argument == name).map(|(_, owner)| {
        let mut holder = Holder::new(owner, binary, command);
        let held = block_on(async move {
            holder.hold().await.map_err(|error| Error::io("provide", "a terminal", &error))
        });
        held.unwrap_or_else(|error| {
            eprintln!("grey: {}", error.message);
            RUN_FAILED
        })
    })
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Owner {
    Task,
    /// A job of `salloc` or `srun`. It hangs up when it is told to stop, because shells ignore `SIGTERM`.
    Job,
    /// A step within a job of Slurm. It also hangs up without its only client, which is at standard input and output.
    Step,
}

struct Holder<'a> {
    owner: Owner,
    binary: &'a OsStr,
    command: &'a [OsString],
    /// It starts when the first client has told the size of its terminal.
    program: Option<Program>,
    exit_status: Option<u8>,
    client: Option<Connection>,
    /// The time of the client's last frame, or of its loss.
    last_contact: Instant,
    typed: Vec<u8>,
    /// The output since the last client has left.
    unseen: Vec<u8>,
    /// The last line that a client has got.
    line: Vec<u8>,
}

fn append_bounded(queue: &mut Vec<u8>, piece: &[u8], max_bytes: usize) {
    queue.extend_from_slice(piece);
    queue.drain(..queue.len().saturating_sub(max_bytes));
}

fn status_after(signal: Signal) -> u8 {
    u8::try_from(128 + signal.as_raw()).unwrap_or(u8::MAX)
}

impl<'a> Holder<'a> {
    fn new(owner: Owner, binary: &'a OsStr, command: &'a [OsString]) -> Holder<'a> {
        Holder {
            owner,
            binary,
            command,
            program: None,
            exit_status: None,
            client: None,
            last_contact: Instant::now(),
            typed: Vec::new(),
            unseen: Vec::new(),
            line: Vec::new(),
        }
    }

    async fn hold(&mut self) -> io::Result<u8> {
        let linger_ms = std::env::var(LINGER_VARIABLE).ok().and_then(|text| text.parse().ok());
        let linger_ms = linger_ms.unwrap_or(DEFAULT_LINGER_MS);
        let mut channel = Some(io::stdin().as_fd().try_clone_to_owned()?);
        if let Some(input) = channel.take_if(|_| self.owner == Owner::Step) {
            self.welcome(Connection::over(input, io::stdout().as_fd().try_clone_to_owned()?)?);
        }
        let channel = channel.map(Stream::new).transpose()?;
        let mut signals = stream::SelectAll::new();
        for kind in SIGNALS {
            let mut coming = signal(SignalKind::from_raw(kind.as_raw()))?;
            signals.push(stream::poll_fn(move |context| coming.poll_recv(context).map(|_| Some(kind))));
        }
        loop {
            // A client closes its connection when it has all output.
            if let Some(exit_status) = self.exit_status.filter(|_| self.client.is_none()) {
                return self.log_unseen().map(|()| exit_status);
            }
            if channel.is_none() && self.client.is_none() {
                return self.hang_up(Signal::HUP).await;
            }
            let patience = match (&self.client, &self.program) {
                (Some(_), _) => SILENCE_TIMEOUT,
                (None, None) => SILENCE_TIMEOUT.max(Duration::from_millis(linger_ms)),
                (None, Some(_)) => Duration::from_millis(linger_ms),
            };
            let runs = self.exit_status.is_none();
            let terminal = self.program.as_ref().filter(|_| runs).map(|program| &program.terminal);
            let is_busy = self.client.as_ref().is_some_and(Connection::is_busy);
            let may_type = self.typed.len() < MAX_WAITING_BYTES;
            tokio::select! {
                Some(client) = OptionFuture::from(channel.as_ref().map(Connection::accept)), if runs => self.welcome(client?),
                Some(frame) = OptionFuture::from(self.client.as_mut().map(|client| client.advance(may_type))) => {
                    match frame {
                        Ok(frame) => frame.map_or(Ok(()), |frame| self.obey(frame))?,
                        Err(_) => (self.client, self.last_contact) = (None, Instant::now()),
                    }
                }
                Some(piece) = OptionFuture::from(terminal.map(Stream::read)), if !is_busy => self.show(piece?),
                Some(written) = OptionFuture::from(terminal.map(|to| to.write_from(&mut self.typed))) => written?,
                Some(kind) = signals.next(), if runs => match &self.program {
                    Some(_) if kind == Signal::CHILD => self.notice_exit()?,
                    Some(program) if self.owner != Owner::Task && [Signal::TERM, Signal::HUP].contains(&kind) => {
                        program.signal(kind);
                        return self.hang_up(kind).await;
                    }
                    Some(program) => {
                        program.signal(kind);
                        // The worker may kill this process next.
                        self.log_unseen()?;
                    }
                    None => return Ok(status_after(kind)),
                },
                () = sleep_until(self.last_contact + patience), if channel.is_some() => if self.client.take().is_none() {
                    break;
                },
            }
        }
        self.log_unseen()?;
        eprintln!(
            "grey: the terminal was closed, because nobody was attached for {}",
            units::shown_span(linger_ms)
        );
        self.hang_up(Signal::HUP).await
    }

    async fn hang_up(&mut self, cause: Signal) -> io::Result<u8> {
        let logged = self.log_unseen();
        OptionFuture::from(self.program.take().map(Program::hang_up)).await;
        logged.map(|()| status_after(cause))
    }

    fn welcome(&mut self, client: Connection) {
        self.last_contact = Instant::now();
        if let Some(earlier) = self.client.replace(client) {
            let problem = Some("another terminal has taken over".to_owned());
            earlier.close_with(&ExecFrame::End(ExecEnd { exit_code: RUN_FAILED, problem }));
        }
        let missed = [core::mem::take(&mut self.line), core::mem::take(&mut self.unseen)].concat();
        self.show(missed);
        // Editors then draw their screen again.
        self.program.iter().for_each(|program| program.signal(Signal::WINCH));
    }

    fn obey(&mut self, frame: ExecFrame) -> io::Result<()> {
        self.last_contact = Instant::now();
        match (frame, &self.program) {
            (ExecFrame::Resize(size), None) => {
                self.program = Some(Program::start(self.binary, self.command, &size)?)
            }
            (ExecFrame::Resize(size), Some(program)) => program.resize(&size)?,
            (ExecFrame::Input(keys), _) if self.exit_status.is_none() => self.typed.extend_from_slice(&keys),
            _ => {}
        }
        Ok(())
    }

    fn show(&mut self, piece: Vec<u8>) {
        let Some(client) = &mut self.client else {
            return append_bounded(&mut self.unseen, &piece, MAX_WAITING_BYTES);
        };
        let last = piece.rsplit(|byte| *byte == b'\n').next().unwrap_or_default();
        if last.len() < piece.len() {
            self.line.clear();
        }
        append_bounded(&mut self.line, last, MAX_LINE_BYTES);
        client.send(&ExecFrame::Stdout(piece.into()));
    }

    fn notice_exit(&mut self) -> io::Result<()> {
        let Some(program) = &mut self.program else { return Ok(()) };
        let Some(exit_code) = program.exit_status()? else { return Ok(()) };
        let rest: Vec<Vec<u8>> =
            (0..MAX_LAST_READS).map_while(|_| program.terminal.read_now().ok()).collect();
        rest.into_iter().for_each(|piece| self.show(piece));
        self.client
            .iter_mut()
            .for_each(|client| client.send(&ExecFrame::End(ExecEnd { exit_code, problem: None })));
        self.exit_status = Some(exit_code);
        self.typed.clear();
        Ok(())
    }

    /// Puts the output that no client has got into the task's log.
    fn log_unseen(&mut self) -> io::Result<()> {
        io::stdout().write_all(&core::mem::take(&mut self.unseen))?;
        io::stdout().flush()
    }
}
