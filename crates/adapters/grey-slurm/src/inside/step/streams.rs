//! The input and output of a step's tasks.

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;

use rustix::event::{PollFd, PollFlags, poll};

use crate::inside::channel::{Half, Message};
use crate::inside::node::POLL_INTERVAL;
use crate::inside::task;

/// A longer line is written in parts.
const MAX_LINE_BYTES: usize = 1 << 20;

/// News of a task.
pub(super) enum Event {
    /// Bytes for PMI.
    Request(Vec<u8>),
    NeedsPmix,
    /// Without a status, the connection has broken.
    Ended(Option<ExitStatus>),
}

/// Standard input. It leaves a terminal alone while `srun` is in the background, where a read would stop the process.
pub(super) struct Input;

impl Read for Input {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        let stdin = std::io::stdin();
        loop {
            poll(&mut [PollFd::new(&stdin, PollFlags::IN)], None)?;
            match rustix::termios::tcgetpgrp(&stdin) {
                Ok(foreground) if foreground != rustix::process::getpgrp() => {
                    std::thread::sleep(POLL_INTERVAL)
                }
                _ => return Ok(rustix::io::read(&stdin, buffer)?),
            }
        }
    }
}

pub(super) fn broadcast_input(input: impl Read, mut tasks: Vec<Half>) {
    if tasks.is_empty() {
        return;
    }
    let mut send = |bytes| {
        let message = Message::Data(0, bytes);
        tasks.retain_mut(|task| task.send(&message).is_ok());
        !tasks.is_empty()
    };
    task::pump(input, &mut send);
    send(Vec::new());
}

/// Writes the output of a task until its end. With a `prefix`, it writes whole lines, so that tasks do not mix them.
pub(super) fn gather(
    mut incoming: Half,
    prefix: Option<&str>,
    terminal: Option<&UnixStream>,
    report: impl Fn(Event),
) -> Option<ExitStatus> {
    let write = |stream: u8, bytes: &[u8]| {
        if let Some(mut terminal) = terminal.filter(|_| stream == 1) {
            // The task's status still counts after the terminal has closed.
            drop(terminal.write_all(bytes));
            return Some(());
        }
        let lines = bytes.split_inclusive(|byte| *byte == b'\n');
        let text =
            lines.flat_map(|line| [prefix.unwrap_or_default().as_bytes(), line]).collect::<Vec<_>>().concat();
        let mut stream: Box<dyn Write> =
            if stream == 1 { Box::new(std::io::stdout().lock()) } else { Box::new(std::io::stderr().lock()) };
        stream.write_all(&text).and_then(|()| stream.flush()).ok()
    };
    let (mut output, mut errors) = (Vec::new(), Vec::new());
    loop {
        match incoming.receive().ok()? {
            Message::Request(bytes) => report(Event::Request(bytes)),
            Message::NeedsPmix => report(Event::NeedsPmix),
            Message::Data(stream, bytes) => {
                let held = if stream == 1 { &mut output } else { &mut errors };
                held.extend(bytes);
                let end = match prefix {
                    Some(_) if held.len() < MAX_LINE_BYTES => {
                        held.iter().rposition(|byte| *byte == b'\n').map_or(0, |last| last + 1)
                    }
                    _ => held.len(),
                };
                write(stream, held.drain(..end).as_slice())?;
            }
            Message::Ended(status) => {
                return write(1, &output).and(write(2, &errors)).map(|()| ExitStatus::from_raw(status));
            }
            _ => return None,
        }
    }
}
