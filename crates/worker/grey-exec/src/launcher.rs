//! The start of a shim: the binary re-executed.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, OwnedFd};

use rustix::process::{Resource, Rlimit};

use crate::os::relro;
use crate::os::system::{self, SingleThread};
use crate::protocol::plan::LAUNCH_ARGUMENT;
use crate::sandbox::seccomp::{self, Sockets};
use crate::shim;

/// The exit status of a shim that was started by hand or could not do its work.
const FAILED: i32 = 125;

/// Becomes a shim and never returns if the process was started as one; otherwise does nothing.
///
/// It must be the first statement of the `main` of every binary that is given as `ProcessOptions::launcher`: a shim may
/// have one thread only, and must not open anything that a task could inherit.
pub fn run_if_requested() {
    let mut arguments = std::env::args_os();
    if arguments.nth(1).is_some_and(|argument| argument == LAUNCH_ARGUMENT) {
        run()
    }
}

fn run() -> ! {
    let begun = SingleThread::verify().and_then(|thread| settle(&thread).map(|socket| (thread, socket)));
    let (thread, socket) = begun.unwrap_or_else(|error| {
        eprintln!("grey: {LAUNCH_ARGUMENT} is for Grey itself: {error}");
        system::exit_now(FAILED)
    });
    // Built here, the filter of most tasks exists in every guard.
    let _ = seccomp::with_sockets(Sockets::Internet);
    // Without it, attempts only start more slowly.
    let _ = relro::move_to_file(&thread);
    shim::serve(&thread, socket)
}

/// Takes the worker's socket, and leaves everything else behind that a guard could inherit.
fn settle(thread: &SingleThread) -> io::Result<OwnedFd> {
    let socket = system::take_channel(thread)?;
    system::become_standard(File::open("/dev/null")?.as_fd(), 0)?;
    // In its own session, the shim survives signals to the worker's terminal or process group.
    rustix::process::setsid()?;
    // Guards have the secrets of their tasks in memory.
    rustix::process::setrlimit(Resource::Core, Rlimit { current: Some(0), maximum: Some(0) })?;
    std::env::set_current_dir("/")?;
    Ok(socket)
}
