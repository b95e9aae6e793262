//! The user's program, in a session of its own on a pseudo-terminal.

use std::ffi::{OsStr, OsString};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Child, Command};
use std::time::Duration;

use grey_api::ExecTerminal;
use grey_client::error::RUN_FAILED;
use rustix::process::{Signal, kill_process_group};
use rustix::pty::OpenptFlags;
use rustix::termios::{InputModes, OptionalActions, Winsize, tcgetattr, tcgetpgrp, tcsetattr, tcsetwinsize};

use super::LINGER_VARIABLE;
use super::connection::Stream;

/// The argument with which this binary takes over a terminal and becomes the program. Between `fork` and `exec`, the
/// same steps would need unsafe code.
pub const SESSION_ARGUMENT: &str = "__terminal-session";
/// The time in which programs save their files after `SIGHUP`.
const HANG_UP_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub struct Program {
    pub terminal: Stream,
    /// While it is open, reads of `terminal` do not fail, whatever the program closes.
    _inner_end: OwnedFd,
    process: Child,
}

fn window(size: &ExecTerminal) -> Winsize {
    Winsize { ws_row: size.rows, ws_col: size.columns, ws_xpixel: 0, ws_ypixel: 0 }
}

impl Program {
    pub fn start(binary: &OsStr, command: &[OsString], size: &ExecTerminal) -> io::Result<Program> {
        let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC;
        let terminal = rustix::pty::openpt(flags)?;
        rustix::pty::unlockpt(&terminal)?;
        let inner = rustix::pty::ioctl_tiocgptpeer(&terminal, flags)?;
        tcsetwinsize(&terminal, window(size))?;
        // Otherwise, backspace removes only the last byte of a letter.
        let mut modes = tcgetattr(&inner)?;
        modes.input_modes.insert(InputModes::IUTF8);
        tcsetattr(&inner, OptionalActions::Now, &modes)?;
        let process = Command::new(binary)
            .arg(SESSION_ARGUMENT)
            .args(command)
            .env("TERM", if size.kind.is_empty() { "xterm" } else { &size.kind })
            .env_remove(LINGER_VARIABLE)
            .stdin(inner.try_clone()?)
            .stdout(inner.try_clone()?)
            .stderr(inner.try_clone()?)
            .spawn()?;
        Ok(Program { terminal: Stream::new(terminal)?, _inner_end: inner, process })
    }

    pub fn resize(&self, size: &ExecTerminal) -> io::Result<()> {
        Ok(tcsetwinsize(self.terminal.descriptor(), window(size))?)
    }

    /// Signals the processes in the foreground, if there are any.
    pub fn signal(&self, signal: Signal) {
        let _ = tcgetpgrp(self.terminal.descriptor()).and_then(|group| kill_process_group(group, signal));
    }

    /// Its exit status as shells have it, once it has exited.
    pub fn exit_status(&mut self) -> io::Result<Option<u8>> {
        let code =
            self.process.try_wait()?.and_then(|status| status.code().or(status.signal().map(|n| 128 + n)));
        Ok(code.map(|code| u8::try_from(code).unwrap_or(u8::MAX)))
    }

    /// Closes the terminal, and gives the program and its job in the foreground time to exit.
    pub async fn hang_up(self) {
        let Program { terminal, mut process, .. } = self;
        let job = tcgetpgrp(terminal.descriptor());
        drop(terminal);
        let exited = async {
            while matches!(process.try_wait(), Ok(None))
                || job.and_then(rustix::process::test_kill_process_group).is_ok()
            {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        // The worker kills the processes that are left.
        let _ = tokio::time::timeout(HANG_UP_TIMEOUT, exited).await;
    }
}

/// Becomes the program. Returns only with the exit status of a failure.
pub fn begin_session(command: &[OsString]) -> u8 {
    if let Err(error) = rustix::process::setsid().and_then(|_| rustix::process::ioctl_tiocsctty(io::stdin()))
    {
        eprintln!("grey: cannot take over the terminal: {error}");
        return RUN_FAILED;
    }
    let (name, error) = match command.split_first() {
        Some((program, arguments)) => {
            (program.to_string_lossy(), Command::new(program).args(arguments).exec())
        }
        None => ("bash or sh".into(), become_shell()),
    };
    eprintln!("grey: cannot run {name}: {error}");
    if error.kind() == io::ErrorKind::NotFound { 127 } else { 126 }
}

fn become_shell() -> io::Error {
    let prompt = |default: &str| std::env::var_os("PS1").unwrap_or_else(|| default.into());
    // The worker's start-up files could replace the task's PATH, and their prompt looks like that of a local shell.
    drop(Command::new("bash").arg("--norc").env("PS1", prompt(r"$GREY_TASK \W \$ ")).exec());
    Command::new("sh").env("PS1", prompt("$GREY_TASK $ ")).exec()
}
