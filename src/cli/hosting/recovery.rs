//! `grey cluster snapshot`, `restore` and `recover`: backups and disaster recovery.

use std::fs::{File, OpenOptions, Permissions, TryLockError};
use std::io::Write;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use grey_api::calls;
use grey_client::connection::session::{Target, connect};
use grey_client::error::Error;
use grey_client::files::atomic_file::is_replaceable;
use grey_client::system::block_on;
use grey_client::{NoticeKind, Reporter, harmless, units};
use grey_server::backup::SnapshotSummary;
use serde::Serialize;

use super::node_config::ServerArguments;
use crate::cli::output::Output;

/// Suffix of an incomplete backup's name.
const UNFINISHED: &str = "part";

/// Arguments of `grey cluster snapshot`.
#[derive(clap::Args)]
pub struct SnapshotArguments {
    /// File to write the backup to, or to check
    file: PathBuf,
    /// Check an existing backup in full instead of writing one
    #[arg(long)]
    check: bool,
    /// Exit with 1 if the backup lacks files or records
    #[arg(long)]
    strict: bool,
}

/// Arguments of `grey cluster restore`.
#[derive(clap::Args)]
pub struct RestoreArguments {
    /// The backup
    file: PathBuf,
    /// Root key of the cluster, created by `grey cluster init`
    #[arg(long, value_name = "FILE", help_heading = "Restore")]
    root_key: PathBuf,
    /// Add the backup's age to the retention times, so that its logs, files and records do not expire at once
    #[arg(long, help_heading = "Restore")]
    extend_retention: bool,
    #[command(flatten)]
    server: ServerArguments,
}

/// Arguments of `grey cluster recover`.
#[derive(clap::Args)]
pub struct RecoverArguments {
    /// Confirm that you give up any data that only the lost servers had
    #[arg(long)]
    yes: bool,
    /// Accept a server that had not received all records of finished jobs; proofs and audit exports can then fail
    #[arg(long)]
    without_history: bool,
}

/// Description of a backup, for output.
#[derive(Serialize)]
struct Summary {
    file: PathBuf,
    cluster: String,
    index: u64,
    taken_wall_ms: u64,
    records: u64,
    contents: u64,
    missing_contents: u64,
    lacks_history: bool,
    bytes: u64,
}

impl Summary {
    fn new(file: &Path, summary: &SnapshotSummary) -> Summary {
        let SnapshotSummary {
            cluster,
            index,
            taken_wall_ms,
            records,
            contents,
            missing_contents,
            lacks_history,
            bytes,
        } = *summary;
        let (file, cluster) = (file.to_path_buf(), cluster.to_string());
        Summary {
            file,
            cluster,
            index,
            taken_wall_ms,
            records,
            contents,
            missing_contents,
            lacks_history,
            bytes,
        }
    }

    fn text(&self) -> String {
        format!(
            "snapshot  {}\ncluster   {}\nas of     entry {}\nholds     {} record(s) of history, {} piece(s) of content, {}\n",
            harmless(&self.file.display().to_string()),
            self.cluster,
            self.index,
            self.records,
            self.contents,
            units::shown_size(self.bytes),
        )
    }
}

fn warn_of_missing_parts(summary: &SnapshotSummary, output: &Output) {
    if summary.lacks_history {
        output.notify(
            NoticeKind::DataLost,
            "warning: the backup lacks records of finished jobs, which its server had not received",
        );
    }
    if summary.missing_contents > 0 {
        output.notify(
            NoticeKind::DataLost,
            &format!(
                "warning: the backup lacks {} log(s), input(s) or output file(s) that its jobs need",
                summary.missing_contents
            ),
        );
    }
}

fn check(file: &Path) -> Result<SnapshotSummary, Error> {
    grey_server::backup::check_snapshot(file).map_err(|error| Error::failed(error.to_string()))
}

/// Writes a checked backup of the cluster to a file, atomically.
async fn fetch(target: &Target, output: &Output, file: &Path) -> Result<SnapshotSummary, Error> {
    if !is_replaceable(file) {
        let error = Error::failed(format!("{} is not a regular file", file.display()));
        return Err(error.hint("name a file for the backup, such as backups/grey.snapshot"));
    }
    let client = connect(target, output).await?;
    let mut body = client.open(calls::download_cluster_snapshot()).await?;
    let mut name = file.as_os_str().to_owned();
    name.push(format!(".{UNFINISHED}"));
    let unfinished = PathBuf::from(name);
    let failed = |error: std::io::Error| Error::io("write", unfinished.display(), &error);
    // A backup is as confidential as a server's data directory. A leftover unfinished file may have wider permissions.
    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(false).mode(0o600);
    let mut written = options.open(&unfinished).map_err(failed)?;
    let is_locked = matches!(written.try_lock(), Err(TryLockError::WouldBlock));
    // The other command may have given the file its final name since it was opened.
    if is_locked
        || unfinished.metadata().map(|facts| facts.ino()).ok()
            != Some(written.metadata().map_err(failed)?.ino())
    {
        return Err(Error::failed(format!("another command writes {}", file.display())));
    }
    written.set_len(0).map_err(failed)?;
    written.set_permissions(Permissions::from_mode(0o600)).map_err(failed)?;
    let received = async {
        let mut received_bytes = 0;
        while let Some(piece) = body.next().await? {
            written.write_all(&piece).map_err(failed)?;
            received_bytes += piece.len() as u64;
            output.progress(&units::shown_size(received_bytes));
        }
        output.progress("");
        written.sync_all().map_err(failed)
    };
    let checked = received.await.and_then(|()| check(&unfinished));
    let summary = checked.inspect_err(|_| drop(std::fs::remove_file(&unfinished)))?;
    // Sync the directory: a power failure could otherwise lose the new name.
    let folder = file.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let renamed = std::fs::rename(&unfinished, file).and_then(|()| File::open(folder)?.sync_all());
    renamed.map(|()| summary).map_err(failed)
}

/// Writes a backup, or checks an existing one.
pub fn snapshot(arguments: &SnapshotArguments, target: &Target, output: &Output) -> Result<u8, Error> {
    let file = &arguments.file;
    let replaces = !arguments.check && file.is_file();
    let summary = if arguments.check { check(file)? } else { block_on(fetch(target, output, file))? };
    warn_of_missing_parts(&summary, output);
    if replaces {
        output.note("the backup has replaced an earlier file of this name");
    }
    let summary = Summary::new(&arguments.file, &summary);
    output.result(&summary, || summary.text())?;
    Ok(u8::from(arguments.strict && (summary.missing_contents > 0 || summary.lacks_history)))
}

/// Result of `grey cluster restore`.
#[derive(Serialize)]
struct Restored {
    cluster: String,
    server: u64,
    index: u64,
    ca_file: PathBuf,
    token_file: PathBuf,
}

/// Creates the first server of a cluster from a backup, in the data directory.
pub fn restore(arguments: &RestoreArguments, data_dir: Option<&Path>, output: &Output) -> Result<u8, Error> {
    let config = arguments.server.config(data_dir)?;
    let restored = grey_hosting::restore(
        &config,
        super::content::access(&config)?,
        &arguments.file,
        &arguments.root_key,
        arguments.extend_retention,
    )
    .map_err(|error| Error::failed(error.to_string()))?;
    warn_of_missing_parts(&restored.summary, output);
    if restored.is_expiring {
        output.notify(
            NoticeKind::DataLost,
            "warning: the backup is old, and the server removes what has expired since; to keep that, restore into an \
             empty directory with --extend-retention",
        );
    }
    let result = Restored {
        cluster: restored.founded.cluster.to_string(),
        server: restored.server,
        index: restored.summary.index,
        ca_file: restored.founded.ca_file,
        token_file: restored.founded.token_file,
    };
    output.note("changes after the snapshot are lost; tokens that were revoked after it are valid again");
    output
        .note("earlier nodes no longer belong to the cluster; they must join again, with empty directories");
    output.result(&result, || {
        format!(
            "cluster   {}\nserver    {}, as of entry {}\nroot      {} (as before)\ntoken     {} (for an operator: GREY_TOKEN; valid for 365 days)\n",
            result.cluster,
            result.server,
            result.index,
            harmless(&result.ca_file.display().to_string()),
            harmless(&result.token_file.display().to_string()),
        )
    })?;
    Ok(0)
}

/// Result of `grey cluster recover`.
#[derive(Serialize)]
struct Recovered {
    cluster: String,
    server: u64,
    index: u64,
    term: u64,
    forgotten: Vec<String>,
}

/// Continues the cluster with only the server in the data directory.
pub fn recover(arguments: &RecoverArguments, data_dir: Option<&Path>, output: &Output) -> Result<u8, Error> {
    let directory = data_dir.ok_or_else(|| {
        Error::usage("give the data directory of the server that continues with --data-dir")
    })?;
    if !arguments.yes {
        return Err(Error::failed(
            "recovery permanently drops data that only the lost servers had; confirm with --yes if none of \
             them can return",
        ));
    }
    let recovery = grey_hosting::recover(directory, arguments.without_history)
        .map_err(|error| Error::failed(error.to_string()))?;
    let result = Recovered {
        cluster: recovery.cluster.to_string(),
        server: recovery.server,
        index: recovery.index,
        term: recovery.term,
        forgotten: recovery.forgotten,
    };
    output.note("later entries that only the lost servers had are lost");
    output.note("other nodes no longer belong to the cluster; they must join again, with empty directories");
    output.result(&result, || {
        let names: Vec<String> = result.forgotten.iter().map(|name| harmless(name)).collect();
        format!(
            "cluster   {}\nserver    {} goes on alone, as of entry {} of term {}\nforgotten {}\n",
            result.cluster,
            result.server,
            result.index,
            result.term,
            if names.is_empty() { "nobody".to_owned() } else { names.join(", ") },
        )
    })?;
    Ok(0)
}
