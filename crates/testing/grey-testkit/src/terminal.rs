//! A command at a terminal of 80 columns and 24 lines.

use std::fs::File;
use std::io::{Read, Write};
use std::os::fd::OwnedFd;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
use rustix::termios::{LocalModes, Winsize, tcgetattr, tcsetwinsize};

use crate::{Ran, finish};

/// The person's side of a terminal: the keyboard and the screen.
pub struct Terminal {
    person: File,
    /// Keeps the terminal open after the command has ended.
    _terminal: File,
    command: Child,
}

impl Terminal {
    /// Starts a command with all of its streams at the terminal.
    pub fn with(command: Command) -> Terminal {
        Terminal::with_output(command, None)
    }

    /// The same, with standard output elsewhere if `stdout` is given.
    pub fn with_output(mut command: Command, stdout: Option<Stdio>) -> Terminal {
        let person: OwnedFd = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC).unwrap();
        grantpt(&person).unwrap();
        unlockpt(&person).unwrap();
        let path = ptsname(&person, Vec::new()).unwrap();
        let terminal =
            std::fs::OpenOptions::new().read(true).write(true).open(path.to_str().unwrap()).unwrap();
        tcsetwinsize(&terminal, Winsize { ws_row: 24, ws_col: 80, ws_xpixel: 0, ws_ypixel: 0 }).unwrap();
        let stream = || Stdio::from(terminal.try_clone().unwrap());
        let command =
            command.stdin(stream()).stdout(stdout.unwrap_or_else(stream)).stderr(stream()).spawn().unwrap();
        Terminal { person: File::from(person), _terminal: terminal, command }
    }

    /// The output on the screen up to a text.
    pub fn read_until(&mut self, text: &str) -> String {
        let begun = Instant::now();
        let mut seen = Vec::new();
        let mut piece = [0; 4_096];
        while !String::from_utf8_lossy(&seen).contains(text) {
            let shown = String::from_utf8_lossy(&seen);
            assert!(begun.elapsed() < Duration::from_secs(60), "no `{text}`: {shown}");
            let second = Timespec { tv_sec: 1, tv_nsec: 0 };
            if poll(&mut [PollFd::new(&self.person, PollFlags::IN)], Some(&second)) != Ok(1) {
                continue;
            }
            let read = self.person.read(&mut piece).unwrap();
            seen.extend_from_slice(&piece[..read]);
        }
        String::from_utf8_lossy(&seen).into_owned()
    }

    pub fn type_keys(&mut self, keys: &[u8]) {
        self.person.write_all(keys).unwrap();
    }

    pub fn resize(&self, columns: u16, rows: u16) {
        tcsetwinsize(&self.person, Winsize { ws_row: rows, ws_col: columns, ws_xpixel: 0, ws_ypixel: 0 })
            .unwrap();
    }

    /// Closes the window, and waits for the command's end.
    pub fn close(self) -> Ran {
        drop(self.person);
        finish(self.command)
    }

    pub fn process_id(&self) -> i32 {
        i32::try_from(self.command.id()).unwrap()
    }

    /// Waits for the command's end with a status. Returns whether the terminal shows typed keys then.
    pub fn echoes_after_end(self, status: i32) -> bool {
        assert_eq!(finish(self.command).status, status);
        tcgetattr(&self._terminal).unwrap().local_modes.contains(LocalModes::ECHO)
    }

    /// Waits for the command's end.
    pub fn finish(self) -> Ran {
        finish(self.command)
    }
}
