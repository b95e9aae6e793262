//! Linux and macOS.

use std::ffi::OsString;
use std::fs::{DirBuilder, File, Metadata, Permissions};
use std::io::{self, IsTerminal, Read};
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use rustix::fs::{FlockOperation, flock};
use rustix::termios::{
    LocalModes, OptionalActions, SpecialCodeIndex, Termios, tcgetattr, tcgetwinsize, tcsetattr,
};
use tokio::signal::unix::{Signal, SignalKind, signal};

/// The most pasted input that is kept from reaching the shell.
const MAX_PASTED_BYTES: u64 = 1 << 20;

/// Signals of Ctrl-C.
pub type Interrupts = Signal;

pub fn watch_interrupts() -> io::Result<Interrupts> {
    signal(SignalKind::interrupt())
}

/// Signals by which a supervisor ends a process.
pub type EndRequests = Signal;

pub fn watch_end_requests() -> io::Result<EndRequests> {
    signal(SignalKind::terminate())
}

/// Signals that end a process, apart from Ctrl-C.
pub struct Terminations {
    terminated: Signal,
    hung_up: Signal,
}

impl Terminations {
    pub fn watch() -> io::Result<Terminations> {
        Ok(Terminations {
            terminated: signal(SignalKind::terminate())?,
            hung_up: signal(SignalKind::hangup())?,
        })
    }

    pub async fn recv(&mut self) {
        tokio::select! {
            _ = self.terminated.recv() => {}
            _ = self.hung_up.recv() => {}
        }
    }
}

/// Creates a directory, and those above it, for this user only.
pub fn create_private_directory(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

/// Whether other users can read or write a file.
pub fn is_open_to_others(facts: &Metadata) -> bool {
    facts.permissions().mode() & 0o077 != 0
}

/// A path that opens a file anew, also after its name is removed. Only Linux has one.
pub fn path_of_descriptor(file: &File) -> Option<PathBuf> {
    Some(PathBuf::from(format!("/proc/self/fd/{}", file.as_raw_fd()))).filter(|path| path.exists())
}

/// Gives a file the permissions of another one. If the owner's execute bit has to change, all of them follow the read
/// bits, so that the umask applies.
pub fn set_permissions(file: &File, like: &Metadata, executable: bool) -> io::Result<()> {
    let mode = like.permissions().mode() & 0o777;
    file.set_permissions(Permissions::from_mode(match (mode & 0o100 != 0, executable) {
        (false, true) => mode | (mode & 0o444) >> 2,
        (true, false) => mode & 0o666,
        _ => mode,
    }))
}

/// Takes the permissions of the group and of others from a file.
pub fn make_file_private(file: &File) -> io::Result<()> {
    let permissions = Permissions::from_mode(file.metadata()?.permissions().mode() & !0o077);
    match file.set_permissions(permissions) {
        // FAT and many network file systems have one mode for all files.
        Err(error)
            if matches!(error.kind(), io::ErrorKind::PermissionDenied | io::ErrorKind::Unsupported) =>
        {
            Ok(())
        }
        changed => changed,
    }
}

/// The same for a directory.
pub fn make_private(directory: &Path) -> io::Result<()> {
    make_file_private(&File::open(directory)?)
}

/// A new file without a name in a directory's file system, if [`give_name`] can give it one later.
#[cfg(target_os = "linux")]
pub fn create_unnamed(directory: &Path) -> Option<File> {
    use rustix::fs::{Mode, OFlags};
    static HAS_PROC: std::sync::LazyLock<bool> =
        std::sync::LazyLock::new(|| Path::new("/proc/self/fd").exists());
    let flags = OFlags::TMPFILE | OFlags::WRONLY | OFlags::CLOEXEC;
    HAS_PROC.then(|| rustix::fs::open(directory, flags, Mode::from_raw_mode(0o666)).ok())?.map(File::from)
}

#[cfg(not(target_os = "linux"))]
pub fn create_unnamed(_directory: &Path) -> Option<File> {
    None
}

/// Gives a file of [`create_unnamed`] a name that is not in use.
pub fn give_name(file: &File, path: &Path) -> io::Result<()> {
    use rustix::fs::{AtFlags, CWD};
    let source = format!("/proc/self/fd/{}", file.as_raw_fd());
    Ok(rustix::fs::linkat(CWD, source, CWD, path, AtFlags::SYMLINK_FOLLOW)?)
}

/// Creates a symbolic link.
pub fn create_link(target: &Path, path: &Path) -> io::Result<()> {
    std::os::unix::fs::symlink(target, path)
}

/// The user's home directory.
pub fn home() -> Option<PathBuf> {
    std::env::var_os("HOME").filter(|value| !value.is_empty()).map(PathBuf::from)
}

/// The home directory in the user database. `getent` also knows the users of a directory service, which a statically
/// linked program does not see.
pub fn home_of_account() -> Option<PathBuf> {
    let uid = rustix::process::getuid().as_raw().to_string();
    let entry = Command::new("/usr/bin/getent").args(["passwd", &uid]).output().ok()?.stdout;
    let home = entry.split(|byte| *byte == b':').nth(5)?;
    Some(PathBuf::from(OsString::from_vec(home.to_vec()))).filter(|home| home.is_absolute())
}

/// Lets all users read a file, or list a directory, whatever the umask is.
pub fn open_to_all(path: &Path) -> io::Result<()> {
    std::fs::set_permissions(path, Permissions::from_mode(if path.is_dir() { 0o755 } else { 0o644 }))
}

/// Whether other users cannot reach the files of a directory.
pub fn is_closed_to_others(directory: &Path) -> bool {
    directory.metadata().is_ok_and(|facts| facts.permissions().mode() & 0o001 == 0)
}

/// Whether a process has locked the data directory.
pub fn is_locked(directory: &Path) -> bool {
    File::open(directory.join("lock")).is_ok_and(|file| {
        flock(&file, FlockOperation::NonBlockingLockShared) == Err(rustix::io::Errno::WOULDBLOCK)
    })
}

/// Whether terminals take escape codes, such as those of colours.
pub fn takes_escape_codes() -> bool {
    true
}

/// Columns and lines of the terminal behind a stream, if it is one and says so.
pub fn window_size(stream: impl std::os::fd::AsFd) -> Option<(usize, usize)> {
    let size = tcgetwinsize(stream).ok().filter(|size| size.ws_col > 0 && size.ws_row > 0)?;
    Some((size.ws_col.into(), size.ws_row.into()))
}

/// Whether this process is not a background job of the terminal behind stderr.
pub fn is_in_foreground() -> bool {
    !rustix::termios::tcgetpgrp(io::stderr()).is_ok_and(|group| group != rustix::process::getpgrp())
}

/// The settings of the terminal behind standard input.
#[derive(Clone)]
pub struct InputMode(Termios);

impl InputMode {
    /// The current settings; `None` if the input is no terminal.
    pub fn current() -> io::Result<Option<InputMode>> {
        if !io::stdin().is_terminal() {
            return Ok(None);
        }
        Ok(Some(InputMode(tcgetattr(io::stdin())?)))
    }

    /// Passes each key on at once and unseen, also Ctrl-C.
    pub fn pass_keys(&self) -> io::Result<()> {
        let mut keys = self.0.clone();
        keys.local_modes.remove(LocalModes::ICANON | LocalModes::ECHO | LocalModes::ISIG);
        keys.special_codes[SpecialCodeIndex::VMIN] = 1;
        keys.special_codes[SpecialCodeIndex::VTIME] = 0;
        Ok(tcsetattr(io::stdin(), OptionalActions::Flush, &keys)?)
    }

    /// Shows nothing of the lines that a person types.
    pub fn hide_lines(&self) -> io::Result<()> {
        let mut hidden = self.0.clone();
        hidden.local_modes.remove(LocalModes::ECHO);
        Ok(tcsetattr(io::stdin(), OptionalActions::Flush, &hidden)?)
    }

    /// Whether more than line ends follows the line that was read, as after a paste. It takes that input.
    pub fn has_further_input(&self) -> bool {
        // In the mode of lines, an unfinished one cannot be read. A read ends after 0.1 s without input.
        let mut bytes = self.0.clone();
        bytes.local_modes.remove(LocalModes::ICANON | LocalModes::ECHO);
        bytes.special_codes[SpecialCodeIndex::VMIN] = 0;
        bytes.special_codes[SpecialCodeIndex::VTIME] = 1;
        let mut rest = Vec::new();
        if tcsetattr(io::stdin(), OptionalActions::Now, &bytes).is_ok() {
            drop(io::stdin().take(MAX_PASTED_BYTES).read_to_end(&mut rest));
        }
        !rest.trim_ascii().is_empty()
    }

    /// Passes everything on as it was typed, for a program that has a terminal elsewhere.
    pub fn pass_all(&self) -> io::Result<()> {
        let mut raw = self.0.clone();
        raw.make_raw();
        // `Flush` would drop the keys that were typed ahead.
        Ok(tcsetattr(io::stdin(), OptionalActions::Drain, &raw)?)
    }

    pub fn restore(&self) -> io::Result<()> {
        Ok(tcsetattr(io::stdin(), OptionalActions::Flush, &self.0)?)
    }
}

/// Starts the user's browser. Returns whether there is a program for it.
pub fn open_in_browser(address: &str) -> bool {
    let program = if cfg!(target_os = "macos") { "open" } else { "xdg-open" };
    let mut command = Command::new(program);
    command.arg(address).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    command.spawn().is_ok()
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn executable_is_as_private_as_other_files() {
        let file = tempfile::NamedTempFile::new().unwrap();
        set_permissions(file.as_file(), &file.path().metadata().unwrap(), true).unwrap();
        assert_eq!(file.path().metadata().unwrap().permissions().mode() & 0o777, 0o700);
    }
}
