//! Starts the local cluster's background process.

use std::io::{BufRead, BufReader, Read, Seek, SeekFrom};
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};

use grey_client::connection::session::{LOG_FILE, SOCKET_FILE};
use grey_client::error::Error;
use grey_client::system::{create_private_directory, is_locked, private};
use grey_client::{NoticeKind, Reporter, harmless};
use rustix::fs::Access;
use rustix::io::Errno;
use serde::{Deserialize, Serialize};

/// How much of the log is searched for the reason of a failed start, in bytes.
const LOG_READ_BYTES: u64 = 16 * 1024;

/// The only message of the background process on its standard output.
#[derive(Debug, Serialize, Deserialize)]
pub enum StartReport {
    /// The process accepts requests.
    Ready,
    /// Another process holds the directory.
    Locked,
    /// The process cannot start, for this reason.
    Failed(String),
}

/// The first error that the background process has written to its log.
fn logged_error(log: &Path, begin: u64) -> Option<String> {
    let mut text = String::new();
    let mut file = std::fs::File::open(log).ok()?;
    file.seek(SeekFrom::Start(begin)).ok()?;
    file.take(LOG_READ_BYTES).read_to_string(&mut text).ok()?;
    let error = text.lines().find_map(|line| line.strip_prefix("error: "))?;
    Some(harmless(error))
}

/// Refuses a directory in which this user can neither start nor reach a local cluster.
pub fn check_directory(directory: &Path) -> Result<(), Error> {
    let shown = directory.display();
    grey_node::format::check_local_directory(directory).map_err(|error| Error::usage(error.to_string()))?;
    if directory.symlink_metadata().is_ok() && !directory.is_dir() {
        let error = Error::failed(format!("{shown} is a file, or a broken symlink"));
        return Err(error.hint("name a directory in GREY_DATA or --data-dir"));
    }
    let is_foreign = rustix::fs::access(directory.join(SOCKET_FILE), Access::WRITE_OK) == Err(Errno::ACCESS);
    if is_foreign && is_locked(directory) {
        let error = Error::failed(format!("another user runs the local cluster in {shown}"));
        return Err(
            error.hint("that user can stop it with `grey down`; then `chown -R` gives its files back to you")
        );
    }
    Ok(())
}

/// A warning for root, whose files would keep the owner of the directory from starting its cluster.
fn warning_for_root(directory: &Path) -> Option<String> {
    let owner = directory.join(LOG_FILE).metadata().ok()?.uid();
    (owner != 0 && rustix::process::geteuid().is_root()).then(|| {
        let shown = directory.display();
        format!("{shown} belongs to user {owner}, and now gets files of root; after `grey down`, run `chown -R {owner} {shown}`")
    })
}

/// Starts the background process, and returns whether it runs now. If another process holds the directory, it does
/// not: another command is starting the cluster, or the cluster is about to end.
pub fn start(directory: &Path, reporter: &dyn Reporter) -> Result<bool, Error> {
    check_directory(directory)?;
    match report(directory)? {
        StartReport::Ready => {
            warning_for_root(directory)
                .iter()
                .for_each(|warning| reporter.notify(NoticeKind::UnexpectedCluster, warning));
            Ok(true)
        }
        StartReport::Locked => Ok(false),
        StartReport::Failed(reason) => {
            let hint = format!("its log is {}", directory.join(LOG_FILE).display());
            Err(Error::failed(format!("the local cluster cannot start: {reason}")).hint(hint))
        }
    }
}

/// Starts the background process and waits for its report. The process has its own process group, so that a
/// Ctrl-C at this terminal does not reach it.
fn report(directory: &Path) -> Result<StartReport, Error> {
    let failed = |what: &str, error: &std::io::Error| {
        Error::io("start", format!("the local cluster in {} ({what})", directory.display()), error)
    };
    create_private_directory(directory).map_err(|error| failed("its directory", &error))?;
    let log_path = directory.join(LOG_FILE);
    let log_begin = log_path.metadata().map_or(0, |metadata| metadata.len());
    let mut options = std::fs::OpenOptions::new();
    let log = private(options.create(true).append(true)).open(&log_path);
    let log = log.map_err(|error| failed("its log", &error))?;
    let binary = std::env::current_exe().map_err(|error| failed("this binary", &error))?;
    // The cluster would hold the locks and pipes of this command's caller, such as that of `flock`. It works without this.
    drop(grey_exec::close_on_exec());
    let mut child = Command::new(binary)
        .arg("__local")
        .arg("--data-dir")
        .arg(directory)
        .env_remove(grey_variables::ADDR)
        .env_remove(grey_variables::TOKEN)
        .env_remove(grey_variables::CONTEXT)
        .env_remove(grey_variables::CA)
        .current_dir("/")
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(log)
        .process_group(0)
        .spawn()
        .map_err(|error| failed("its process", &error))?;
    let mut line = String::new();
    if let Some(stdout) = child.stdout.take() {
        BufReader::new(stdout).read_line(&mut line).map_err(|error| failed("its process", &error))?;
    }
    match serde_json::from_str(line.trim()) {
        Ok(StartReport::Ready) => Ok(StartReport::Ready),
        Ok(report) => {
            drop(child.wait());
            Ok(report)
        }
        Err(_) => {
            let ended = child.wait().map_or_else(|error| error.to_string(), |status| status.to_string());
            let unknown = || format!("its process exited ({ended}) before it was ready");
            Ok(StartReport::Failed(logged_error(&log_path, log_begin).unwrap_or_else(unknown)))
        }
    }
}
