//! The parts of the command line that differ between operating systems.

mod connections;
#[cfg(windows)]
mod console;
#[cfg(unix)]
mod peeking;
#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;

use std::path::PathBuf;

pub use connections::is_own_connection;
#[cfg(windows)]
pub use console::InputMode;
use futures_util::FutureExt;
pub use grey_inputs::{identity, is_executable, is_pipe, private};
#[cfg(unix)]
pub use peeking::*;
#[cfg(unix)]
pub use unix::*;
#[cfg(windows)]
pub use windows::*;

use crate::error::Error;

/// Grey's directory for files that only save time.
pub fn cache_directory() -> Option<PathBuf> {
    let given =
        std::env::var_os("XDG_CACHE_HOME").map(PathBuf::from).filter(|directory| directory.is_absolute());
    Some(given.or_else(|| Some(home()?.join(".cache")))?.join("grey"))
}

/// Watches for Ctrl-C from here on.
pub fn interrupts() -> Result<Interrupts, Error> {
    watch_interrupts().map_err(|error| Error::io("watch", "for Ctrl-C", &error))
}

/// The runtime of a client command.
pub fn runtime() -> Result<tokio::runtime::Runtime, Error> {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| Error::io("start", "the runtime", &error))
}

/// Runs the work of a client command. The box lets all work with one type of result share the runtime's code.
pub fn block_on<T>(work: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    runtime()?.block_on(work.boxed_local())
}

/// The relative path with a worker's name, unless it could lead elsewhere.
pub fn plain_path(name: &[u8]) -> Option<std::path::PathBuf> {
    let path = grey_files::local_path(name);
    let is_inside = path.components().all(|part| matches!(part, std::path::Component::Normal(_)));
    // The components leave out `.` and empty names.
    let is_plain = path.components().count() == name.split(|byte| *byte == b'/').count();
    (is_inside && is_plain).then_some(path)
}
