//! `grey task exec`: a program inside of a running task, with this terminal or pipes.

use std::io::{self, IsTerminal, Read, Write};
use std::time::Duration;

use bytes::Bytes;
use grey_api::{Client, ExecEnd, ExecFrame, ExecFrames, ExecRequest, ExecTerminal};
use grey_client::connection::stop_signals::StopSignals;
use grey_client::error::Error;
use grey_client::inside::stream::{ENTERED_RESULT, PIECE_BYTES, broken, open};
use grey_client::system::{InputMode, window_size};
use grey_client::{NoticeKind, Reporter, harmless};
use tokio::sync::mpsc::{Sender, channel};

use crate::cli::output::{Output, write_fully};

pub const EXEC_EXAMPLES: &str = "\
Examples:
  grey task exec t42 -- ls -l
  grey task exec -it t42 -- sh
  tar c data | grey task exec -i t42 -- tar x

The program has the task's user, limits, files and network, and this command exits with its status. It is killed when
the task finishes, when you stop this command, or when your token is revoked or expires. The audit log names the program.
The task counts as entered: its result is not cached, and does not verify against a task file.";

/// How often the size of this terminal is compared.
pub(super) const RESIZE_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The pause before a read from an empty non-blocking pipe is repeated.
const EMPTY_PIPE_PAUSE: Duration = Duration::from_millis(5);
/// The exit status of a program whose reader has closed its pipe, as in a shell.
const BROKEN_PIPE: u8 = 141;

/// Arguments of `grey task exec`.
#[derive(clap::Args)]
pub struct ExecArguments {
    /// Pass standard input of this command on to the program
    #[arg(long, short)]
    interactive: bool,
    /// Give the program a terminal
    #[arg(long, short)]
    tty: bool,
    /// The task
    pub task: String,
    /// The program and its arguments, as separate words
    #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true, value_name = "COMMAND")]
    command: Vec<String>,
}

/// Restores this terminal when it is dropped.
pub(super) struct Raw(Option<InputMode>);

impl Raw {
    pub(super) fn new(is_raw: bool) -> Result<Raw, Error> {
        let failed = |error: io::Error| Error::io("set up", "this terminal", &error);
        let mode = if is_raw { InputMode::current().map_err(failed)? } else { None };
        mode.as_ref().map_or(Ok(()), InputMode::pass_all).map_err(failed)?;
        Ok(Raw(mode))
    }
}

impl Drop for Raw {
    fn drop(&mut self) {
        self.0.take().map(|mode| mode.restore());
    }
}

pub(super) fn terminal() -> ExecTerminal {
    let (columns, rows) = window_size(io::stdout()).unwrap_or((80, 24));
    let short = |length: usize| u16::try_from(length).unwrap_or(u16::MAX);
    let kind = std::env::var("TERM").unwrap_or_default();
    ExecTerminal { columns: short(columns), rows: short(rows), kind }
}

/// Sends standard input until its end. It blocks, so it has a thread of its own, which may outlive the program.
pub(super) fn send_input(pieces: &Sender<io::Result<Bytes>>) -> io::Result<()> {
    let mut buffer = vec![0; PIECE_BYTES];
    loop {
        let frame = match io::stdin().lock().read(&mut buffer) {
            Ok(length @ 1..) => {
                ExecFrame::Input(Bytes::copy_from_slice(buffer.get(..length).unwrap_or_default()))
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                std::thread::sleep(EMPTY_PIPE_PAUSE);
                continue;
            }
            Err(error) => return Err(error),
            Ok(0) => ExecFrame::EndOfInput,
        };
        let is_end = frame == ExecFrame::EndOfInput;
        if pieces.blocking_send(Ok(frame.encode())).is_err() || is_end {
            return Ok(());
        }
    }
}

/// Returns whether the stream still has a reader.
pub(super) fn write(stream: impl Write, data: &[u8]) -> Result<bool, Error> {
    match write_fully(stream, data) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(false),
        Err(error) => Err(Error::io("write", "the program's output", &error).in_run()),
    }
}

/// The exit status after a signal; `None` at once if signals are not watched.
async fn stopped(stops: Option<&mut StopSignals>) -> Option<u8> {
    let stops = stops?;
    stops.recv().await;
    Some(stops.exit_status)
}

/// Runs the program, and returns its exit status.
pub async fn exec(
    client: &Client,
    task: &str,
    arguments: &ExecArguments,
    output: &Output,
) -> Result<u8, Error> {
    if arguments.tty && arguments.interactive && !io::stdin().is_terminal() {
        let error = Error::usage("`--tty` needs a terminal as standard input");
        return Err(error.hint("leave out `-t` to send a file or a pipe"));
    }
    let request = ExecRequest { command: arguments.command.clone(), terminal: arguments.tty.then(terminal) };
    let mut size = request.terminal.clone();
    let (pieces, mut body) = open(client, task, &ExecFrame::Request(request), output).await?;
    output.note(&format!("entering {task}: {ENTERED_RESULT}"));
    let raw = Raw::new(arguments.tty && arguments.interactive)?;
    // The default action of the signal would leave the terminal raw.
    let watch = |mode: InputMode| StopSignals::watch_with_last_step(move || drop(mode.restore()));
    let mut stops = raw.0.clone().map(watch).transpose()?;
    let (input, (unreadable, mut input_errors)) = (pieces.clone(), channel(1));
    if arguments.interactive {
        std::thread::spawn(move || send_input(&input).map_err(|error| unreadable.blocking_send(error)));
    } else if !arguments.tty {
        drop(input.send(Ok(ExecFrame::EndOfInput.encode())).await);
    }
    let (mut frames, mut resize_polls) = (ExecFrames::default(), tokio::time::interval(RESIZE_POLL_INTERVAL));
    loop {
        while let Some(frame) = frames.next_frame().map_err(|error| Error::failed(error.to_string()))? {
            match frame {
                ExecFrame::Stdout(data) if !write(io::stdout().lock(), &data)? => return Ok(BROKEN_PIPE),
                ExecFrame::Stderr(data) if !write(io::stderr().lock(), &data)? => return Ok(BROKEN_PIPE),
                ExecFrame::End(ExecEnd { exit_code, problem }) => {
                    drop(raw);
                    problem.iter().for_each(|problem| output.notify(NoticeKind::Failure, &harmless(problem)));
                    return Ok(exit_code);
                }
                _ => {}
            }
        }
        tokio::select! {
            piece = body.next() => match piece {
                Ok(Some(piece)) => frames.push(&piece),
                Ok(None) => return Err(broken().in_run()),
                Err(error) => return Err(Error::failed(format!("the program's exit status is unknown: {error}")).in_run()),
            },
            Some(error) = input_errors.recv() => return Err(Error::io("read", "standard input", &error).in_run()),
            Some(exit_status) = stopped(stops.as_mut()) => return Ok(exit_status),
            _ = resize_polls.tick(), if size.is_some() => {
                let now = terminal();
                if size.as_ref() != Some(&now) {
                    drop(pieces.send(Ok(ExecFrame::Resize(now.clone()).encode())).await);
                    size = Some(now);
                }
            }
        }
    }
}
