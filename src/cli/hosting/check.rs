//! `grey cluster check`: checks all stored data, and repairs it from backups.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{Seek, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use grey_api::{BlobRequest, Client, StorageCheck, StorageCheckRequest, calls};
use grey_client::connection::session::{Target, connect};
use grey_client::error::Error;
use grey_client::files::upload;
use grey_client::{NoticeKind, Reporter, harmless};
use grey_inputs::Inputs;
use grey_node::error::NodeError;
use grey_proof::Digest;
use grey_server::backup::{Visitor, walk};
use grey_store::SnapshotPart;

use crate::cli::output::Output;

/// The bounds of the pause between 2 questions about a check. Within them, it is a tenth of the time so far.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(10);
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Arguments of `grey cluster check`.
#[derive(clap::Args)]
pub struct CheckArguments {
    /// Backup to take lost files from, or a directory of backups; may be repeated
    #[arg(long = "backup", value_name = "PATH")]
    backups: Vec<PathBuf>,
    /// Only look for missing files, instead of reading all files and records
    #[arg(long)]
    quick: bool,
}

/// The backups at a path, newest first.
fn backups_at(path: &Path) -> Result<Vec<PathBuf>, Error> {
    let unreadable = |error| Error::io("read", path.display(), &error);
    if !path.metadata().map_err(unreadable)?.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let mut found = Vec::new();
    for entry in path.read_dir().map_err(unreadable)? {
        let entry = entry.map_err(unreadable)?;
        if entry
            .path()
            .extension()
            .is_some_and(|extension| extension == "snapshot" || extension == "incomplete")
        {
            found.push((entry.metadata().and_then(|facts| facts.modified()).ok(), entry.path()));
        }
    }
    if found.is_empty() {
        return Err(Error::usage(format!("{} has no file named *.snapshot", path.display())));
    }
    found.sort_unstable();
    Ok(found.into_iter().rev().map(|(_, path)| path).collect())
}

/// Uploads the lost files of a backup, one at a time, so that the temporary directory needs room for one only.
struct Repair<'a> {
    client: &'a Client,
    output: &'a Output,
    runtime: tokio::runtime::Handle,
    lost: BTreeSet<Digest>,
    open: Option<File>,
    /// The failure of an upload, which ends the command.
    failure: Option<Error>,
}

impl Visitor for Repair<'_> {
    fn reads(&self, digest: &Digest) -> bool {
        self.lost.contains(digest) && self.failure.is_none()
    }

    fn part(&mut self, part: &SnapshotPart) -> Result<(), NodeError> {
        let written = match (part, &mut self.open) {
            (SnapshotPart::Content(digest), _) => {
                self.reads(digest).then(tempfile::tempfile).transpose().map(|file| self.open = file)
            }
            (SnapshotPart::Piece(piece), Some(file)) => file.write_all(piece),
            _ => Ok(()),
        };
        written.map_err(NodeError::io("write", "a temporary file"))
    }

    fn content(&mut self, digest: &Digest, size_bytes: u64) -> Result<(), NodeError> {
        let Some(mut file) = self.open.take() else { return Ok(()) };
        file.rewind().map_err(NodeError::io("read", "a temporary file"))?;
        let mut inputs = Inputs::default();
        inputs.add_temporary(file, &BlobRequest { digest: digest.to_string(), size_bytes });
        match self.runtime.block_on(upload::replace(&inputs, self.client, &digest.to_string())) {
            Ok(()) => drop(self.lost.remove(digest)),
            Err(error) => self.failure = Some(error),
        }
        Ok(())
    }
}

impl Repair<'_> {
    /// Returns the number of files that it has restored.
    fn take_from(mut self, backups: &[PathBuf]) -> Result<usize, Error> {
        let wanted = self.lost.len();
        for backup in backups {
            let before = self.lost.len();
            if before == 0 {
                break;
            }
            let name = harmless(&backup.display().to_string());
            // Each file is checked by its digest, so the intact part of a damaged backup is good.
            if let Err(error) = walk(backup, &mut self) {
                self.output.notify(NoticeKind::DataLost, &format!("warning: {name}: {error}"));
            }
            self.failure.take().map_or(Ok(()), Err)?;
            if self.lost.len() < before {
                self.output.note(&format!("restored {} file(s) from {name}", before - self.lost.len()));
            }
        }
        Ok(wanted - self.lost.len())
    }
}

pub(super) async fn run_check(client: &Client, quick: bool) -> Result<StorageCheck, Error> {
    let begun = Instant::now();
    let mut request = StorageCheckRequest { id: None, quick };
    loop {
        let check = client.call(calls::check_storage(&request)).await?;
        if check.finished {
            return Ok(check);
        }
        request.id = Some(check.id);
        tokio::time::sleep((begun.elapsed() / 10).clamp(MIN_POLL_INTERVAL, MAX_POLL_INTERVAL)).await;
    }
}

fn text(check: &StorageCheck) -> String {
    let lines = check.servers.iter().map(|server| {
        let problem =
            server.problem.as_ref().map(|problem| format!("; {}", harmless(problem))).unwrap_or_default();
        format!(
            "{}: read {} file(s), fetched {}{problem}\n",
            harmless(&server.name),
            server.read,
            server.repaired
        )
    });
    let end = match check.lost {
        0 if check.servers.iter().any(|server| server.problem.is_some()) => String::new(),
        0 => "no file is lost\n".to_owned(),
        lost => {
            format!("{lost} file(s) are lost; damaged jobs: {}\n", harmless(&check.damaged_jobs.join(" ")))
        }
    };
    lines.chain([end]).collect()
}

/// Exits with 1 if a file is lost, or a server has a problem.
pub fn check(arguments: &CheckArguments, target: &Target, output: &Output) -> Result<u8, Error> {
    let list_backups =
        || arguments.backups.iter().map(|path| backups_at(path)).collect::<Result<Vec<_>, _>>();
    // A wrong path fails at once. The list is not kept, because backups rotate while the check runs.
    list_backups()?;
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
    let runtime = runtime.map_err(|error| Error::io("start", "a thread", &error))?;
    let client = runtime.block_on(connect(target, output))?;
    let mut check = runtime.block_on(run_check(&client, arguments.quick))?;
    // A restored list can name further lost files.
    loop {
        let lost = check.lost_files.iter().filter_map(|digest| digest.parse().ok()).collect();
        let repair = Repair {
            client: &client,
            output,
            runtime: runtime.handle().clone(),
            lost,
            open: None,
            failure: None,
        };
        if repair.take_from(&list_backups()?.concat())? == 0 {
            break;
        }
        let before = core::mem::replace(&mut check, runtime.block_on(run_check(&client, true))?);
        for server in &mut check.servers {
            let Some(earlier) = before.servers.iter().find(|earlier| earlier.name == server.name) else {
                continue;
            };
            server.read += earlier.read;
            server.repaired += earlier.repaired;
        }
        if check.lost_files == before.lost_files {
            break;
        }
    }
    output.result(&check, || text(&check))?;
    if check.lost > 0 {
        let other = if arguments.backups.is_empty() {
            "`--backup PATH` restores files from a backup. Otherwise"
        } else {
            "Now"
        };
        output
            .note(&format!("{other} delete the damaged jobs with `grey job delete`, and submit them again"));
    }
    Ok(u8::from(check.lost > 0 || check.servers.iter().any(|server| server.problem.is_some())))
}
