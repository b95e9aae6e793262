//! Starts the script or a task of a step, and carries the streams of the latter.

use std::fs::File;
use std::io::{Read, Write};
use std::os::unix::fs::FileTypeExt;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::Path;
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustix::process::{Pid, Resource, Rlimit, Signal, kill_process_group, test_kill_process_group};

use super::channel::{Channel, Message};
use super::rank::Rank;
use super::variables::Variables;
use crate::error::{Result, io};
use crate::plan::Streams;
use crate::text::pattern::file_name;

/// The argument of this binary that runs a program on a terminal, whose clients come through the task's channel.
pub const JOB_TERMINAL_ARGUMENT: &str = "__job-terminal";
/// The same for a terminal whose only client is at its standard input and output.
pub const STEP_TERMINAL_ARGUMENT: &str = "__step-terminal";
/// The time in which the helpers of an exited task, as in `> >(gzip >log.gz)`, can finish.
const HELPER_TIMEOUT: Duration = Duration::from_secs(5);
const HELPER_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The most bytes of a stream in 1 message.
const PIECE_BYTES: usize = 64 * 1024;

/// Each task of a step, and each step that waits, takes descriptors.
pub(super) fn raise_descriptors() {
    let limit = rustix::process::getrlimit(Resource::Nofile);
    // With the lower limit, fewer steps run at once.
    let _ = rustix::process::setrlimit(
        Resource::Nofile,
        Rlimit { current: limit.maximum.min(Some(65_536)).max(limit.current), ..limit },
    );
}

/// Passes a stream on in pieces, until its end or until `take` returns false.
pub(super) fn pump(mut stream: impl Read, mut take: impl FnMut(Vec<u8>) -> bool) {
    let mut buffer = vec![0; PIECE_BYTES];
    loop {
        match stream.read(&mut buffer) {
            Ok(length @ 1..) if take(buffer.get(..length).unwrap_or_default().to_vec()) => {}
            Err(error) if error.kind() == std::io::ErrorKind::Interrupted => {}
            _ => return,
        }
    }
}

/// The paths that the patterns of streams give a process.
pub(super) fn files(patterns: &Streams, directory: &str, variables: &Variables) -> Streams {
    let path = |pattern: &String| {
        Path::new(directory)
            .join(file_name(pattern, |name| variables.get(name).cloned()))
            .display()
            .to_string()
    };
    let Streams { input, output, error } = patterns;
    Streams {
        input: input.as_ref().map(path),
        output: output.as_ref().map(path),
        error: error.as_ref().or(output.as_ref()).map(path),
    }
}

/// Opens a log file for appending, so that several writers can share it. It creates missing directories.
pub(super) fn open_log(path: &str, truncates: bool) -> Result<File> {
    let open = || {
        Path::new(path).parent().map_or(Ok(()), std::fs::create_dir_all)?;
        let file = File::options().create(true).append(true).open(path)?;
        if truncates && file.metadata()?.len() > 0 {
            file.set_len(0)?;
        }
        Ok(file)
    };
    open().map_err(io("open", path))
}

/// Creates or empties a log before its writers start. The reader of a named pipe would take this for its end.
pub(super) fn prepare_log(path: &str, truncates: bool) -> Result<()> {
    if std::fs::metadata(path).is_ok_and(|found| found.file_type().is_fifo()) {
        return Ok(());
    }
    open_log(path, truncates).map(drop)
}

/// Starts a command in a process group of its own. Streams without a file stay as the command has them.
pub(super) fn spawn(command: &mut Command, files: &Streams) -> Result<Child> {
    if let Some(path) = &files.output {
        command.stdout(open_log(path, false)?);
    }
    if let Some(path) = &files.error {
        command.stderr(open_log(path, false)?);
    }
    if let Some(path) = &files.input {
        command.stdin(File::open(path).map_err(io("open", path))?);
    }
    let spawned = command.process_group(0).spawn();
    spawned.map_err(io("execute", command.get_program().display()))
}

/// Returns whether the rest of a task's process group has exited in time.
fn wait_for_helpers(group: Pid) -> bool {
    let begun = Instant::now();
    while test_kill_process_group(group).is_ok() {
        if begun.elapsed() > HELPER_TIMEOUT {
            return false;
        }
        std::thread::sleep(HELPER_POLL_INTERVAL);
    }
    true
}

/// Carries the streams of a task until its end. Calls `ended` before it reports that.
pub(super) fn attend(
    mut child: Child,
    rank: Option<&Rank>,
    Channel { outgoing, mut incoming }: Channel,
    ended: impl FnOnce(),
) {
    let outgoing = Mutex::new(outgoing);
    let send = |message| outgoing.lock().send(&message).is_ok();
    let (mut stdin, stdout, stderr) = (child.stdin.take(), child.stdout.take(), child.stderr.take());
    // This reads on after the task has ended. Unread input would reset the connection, and lose the last output.
    std::thread::spawn(move || {
        while let Ok(Message::Data(_, bytes)) = incoming.receive() {
            stdin.take_if(|pipe| bytes.is_empty() || pipe.write_all(&bytes).is_err());
        }
    });
    let status = std::thread::scope(|scope| {
        stdout.map(|pipe| scope.spawn(|| pump(pipe, |bytes| send(Message::Data(1, bytes)))));
        stderr.map(|pipe| scope.spawn(|| pump(pipe, |bytes| send(Message::Data(2, bytes)))));
        rank.map(|rank| scope.spawn(|| rank.relay(send)));
        let status = child.wait();
        if !wait_for_helpers(Pid::from_child(&child)) {
            // They would keep the pipes open. The last one may just have exited.
            let _ = kill_process_group(Pid::from_child(&child), Signal::KILL);
            let seconds = HELPER_TIMEOUT.as_secs();
            let line = format!(
                "slurmstepd: note: killed the processes that outlived their task by {seconds} s; `wait` for them\n"
            );
            send(Message::Data(2, line.into_bytes()));
        }
        rank.into_iter().for_each(Rank::close);
        ended();
        status
    });
    send(status.map_or_else(
        |error| Message::Refused(error.to_string(), false),
        |status| Message::Ended(status.into_raw()),
    ));
}
