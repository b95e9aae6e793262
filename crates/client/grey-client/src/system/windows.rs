//! Windows.

use std::fs::{File, Metadata};
use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};

use tokio::signal::windows::{CtrlBreak, CtrlC, ctrl_break, ctrl_c};

/// Signals of Ctrl-C.
pub type Interrupts = CtrlC;

pub fn watch_interrupts() -> io::Result<Interrupts> {
    ctrl_c()
}

/// Signals by which a supervisor ends a process.
pub type EndRequests = CtrlBreak;

pub fn watch_end_requests() -> io::Result<EndRequests> {
    ctrl_break()
}

/// Signals that end a process, apart from Ctrl-C.
pub struct Terminations(CtrlBreak);

impl Terminations {
    pub fn watch() -> io::Result<Terminations> {
        ctrl_break().map(Terminations)
    }

    pub async fn recv(&mut self) {
        self.0.recv().await;
    }
}

/// Creates a directory, and those above it. Below a user's profile it is private to the user.
pub fn create_private_directory(path: &Path) -> io::Result<()> {
    std::fs::create_dir_all(path)
}

/// The things that standard input can be. Windows streams none of them.
pub enum StandardInput {
    Nothing,
    File(File),
    Stream(Peekable),
    Opaque,
}

impl StandardInput {
    pub fn here() -> io::Result<StandardInput> {
        Ok(if super::console::input_may_have_data() { StandardInput::Opaque } else { StandardInput::Nothing })
    }
}

pub fn read_at(_file: &File, _buffer: &mut [u8], _offset: u64) -> io::Result<usize> {
    Err(io::ErrorKind::Unsupported.into())
}

pub enum Peekable {}

impl Peekable {
    pub fn peek(&self, _max_bytes: usize) -> io::Result<Vec<u8>> {
        match *self {}
    }

    pub fn widen(&self, _size_bytes: usize) {}

    pub fn take(&self, _max_bytes: u64) -> io::Result<Vec<u8>> {
        match *self {}
    }

    pub async fn until_readable(&self) -> io::Result<()> {
        match *self {}
    }
}

/// No mode bits open a file to other users.
pub fn make_private(_path: &Path) -> io::Result<()> {
    Ok(())
}

pub fn make_file_private(_file: &File) -> io::Result<()> {
    Ok(())
}

/// No mode bits open a file to other users.
pub fn is_open_to_others(_facts: &Metadata) -> bool {
    false
}

/// A file without a name cannot be opened anew here.
pub fn path_of_descriptor(_file: &std::fs::File) -> Option<PathBuf> {
    None
}

pub fn set_permissions(_file: &std::fs::File, _like: &Metadata, _executable: bool) -> io::Result<()> {
    Ok(())
}

/// Every file has a name here.
pub fn create_unnamed(_directory: &Path) -> Option<std::fs::File> {
    None
}

pub fn give_name(_file: &std::fs::File, _path: &Path) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Creates a symbolic link.
pub fn create_link(target: &Path, path: &Path) -> io::Result<()> {
    let is_directory = path.parent().is_some_and(|parent| parent.join(target).is_dir());
    if is_directory {
        std::os::windows::fs::symlink_dir(target, path)
    } else {
        std::os::windows::fs::symlink_file(target, path)
    }
}

pub fn home_of_account() -> Option<PathBuf> {
    None
}

/// A file inherits the permissions of its directory.
pub fn open_to_all(_: &std::path::Path) -> std::io::Result<()> {
    Ok(())
}

pub fn is_closed_to_others(_: &std::path::Path) -> bool {
    false
}

/// The user's home directory.
pub fn home() -> Option<PathBuf> {
    ["HOME", "USERPROFILE"]
        .iter()
        .find_map(|name| std::env::var_os(name).filter(|value| !value.is_empty()))
        .map(PathBuf::from)
}

/// No local cluster runs on Windows.
pub fn is_locked(_directory: &Path) -> bool {
    false
}

/// Lets the console take escape codes, such as those of colours. Returns whether it does.
pub fn takes_escape_codes() -> bool {
    anstyle_query::windows::enable_ansi_colors().unwrap_or(false)
}

/// Columns and lines of the terminal, if there is one.
pub fn window_size(stream: impl IsTerminal) -> Option<(usize, usize)> {
    let (width, height) = terminal_size::terminal_size().filter(|_| stream.is_terminal())?;
    Some((width.0.into(), height.0.into()))
}

/// Starts the user's browser. Returns whether there is a program for it.
pub fn open_in_browser(address: &str) -> bool {
    let mut command = std::process::Command::new("rundll32");
    command.args(["url.dll,FileProtocolHandler", address]).spawn().is_ok()
}

/// Windows has no background jobs.
pub fn is_in_foreground() -> bool {
    true
}
