//! `grey cluster snapshot`, `restore` and `recover`: backups and disaster recovery.

use std::fs::{OpenOptions, Permissions, TryLockError};
use std::io::Write;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use grey_api::{Client, calls};
use grey_client::connection::session::{Target, connect};
use grey_client::error::{ANSWER_IS_NO, Error, UNREACHABLE};
use grey_client::files::atomic_file::is_replaceable;
use grey_client::system::block_on;
use grey_client::{NoticeKind, Reporter, harmless, units};
use grey_deploy::{RestoreOrder, RestoreOutcome, Restorer};
use grey_hosting::Restored as RestoredServer;
use grey_io::atomic_file::sync_directory;
use grey_proof::{Digest, SigningKey};
use grey_server::backup::{Header, SnapshotSummary, has_lost_blobs};
use grey_server::secrets::SecretsKey;
use serde::Serialize;

use super::node_config::ServerArguments;
use crate::cli::output::Output;

/// Suffix of a backup's name while it is written.
const UNFINISHED: &str = "part";
/// Suffix of the name of a backup that lacks files or records.
const INCOMPLETE: &str = "incomplete";

/// Arguments of `grey cluster snapshot`.
#[derive(clap::Args)]
pub struct SnapshotArguments {
    /// File to write the backup to, or to check
    file: PathBuf,
    /// Check an existing backup in full instead of writing one
    #[arg(long)]
    check: bool,
    /// The default: exit with 1 if the backup lacks files or records
    #[arg(long = "strict", hide = true)]
    _strict: bool,
}

/// Arguments of `grey cluster restore`.
#[derive(clap::Args)]
pub struct RestoreArguments {
    /// The backup
    file: PathBuf,
    /// Root key of the cluster, created by `grey cluster init`
    #[arg(long, value_name = "FILE", help_heading = "Restore")]
    root_key: PathBuf,
    /// Add the backup's age to the retention times even if it is below half of that of logs and results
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
    damaged_contents: u64,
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
            damaged_contents,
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
            damaged_contents,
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

/// The reasons why a backup is incomplete.
fn shortcomings(summary: &SnapshotSummary) -> Vec<String> {
    let mut found = Vec::new();
    if summary.lacks_history {
        found.push("the backup lacks records of finished jobs, which its server had not received".to_owned());
    }
    if summary.missing_contents > 0 {
        let count = summary.missing_contents;
        found.push(format!("the backup lacks {count} log(s), input(s) or output file(s) that its jobs need"));
    }
    if summary.damaged_contents > 0 {
        found.push(format!("{} file(s) in the backup are damaged", summary.damaged_contents));
    }
    found
}

fn check(file: &Path) -> Result<SnapshotSummary, Error> {
    grey_server::backup::check_snapshot(file).map_err(|error| Error::failed(error.to_string()))
}

/// The cluster whose backup a new one at this path would replace. Refuses to replace anything else, such as a key.
fn cluster_of_earlier(file: &Path) -> Result<Option<Digest>, Error> {
    if !is_replaceable(file) {
        let error = Error::failed(format!("{} is not a regular file", file.display()));
        return Err(error.hint("name a file for the backup, such as backups/grey.snapshot"));
    }
    // A script may have reserved the name with `mktemp`.
    if !file.metadata().is_ok_and(|facts| facts.len() > 0) {
        return Ok(None);
    }
    let header = Header::of_backup(file).map_err(|error| {
        Error::failed(format!("{} exists, and cannot be read as a backup: {error}", file.display()))
            .hint("name another file")
    })?;
    Ok(Some(header.cluster))
}

/// The name for a new backup that was asked for as `file`. It never replaces the last copy of anything.
fn final_name(
    file: &Path,
    earlier_cluster: Option<Digest>,
    unfinished: &Path,
    summary: &SnapshotSummary,
) -> Result<PathBuf, Error> {
    if earlier_cluster.is_some_and(|cluster| cluster != summary.cluster) {
        let error = Error::failed(format!("{} is the backup of another cluster", file.display()));
        return Err(error.hint("name another file"));
    }
    if summary.is_complete() {
        return Ok(file.to_owned());
    }
    let name = file.with_added_extension(INCOMPLETE);
    // An earlier incomplete backup may have files that the cluster has lost since. So may one that cannot be read.
    if name.exists() && has_lost_blobs(&name, unfinished).unwrap_or(true) {
        return Ok(file.with_added_extension(format!("{}.{INCOMPLETE}", summary.taken_wall_ms)));
    }
    Ok(name)
}

/// Writes a checked backup of the cluster, atomically. Returns its name, which is `file` only if it is complete.
async fn fetch(
    client: &Client,
    output: &Output,
    file: &Path,
    earlier_cluster: Option<Digest>,
) -> Result<(PathBuf, SnapshotSummary), Error> {
    let mut body = client.open(calls::download_cluster_snapshot()).await?;
    // Unlike the random name of an `AtomicFile`, a fixed one lets a second command see the lock, and reuse the space of
    // a killed one.
    let unfinished = file.with_added_extension(UNFINISHED);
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
    let checked = received.await.and_then(|()| {
        let summary = check(&unfinished)?;
        Ok((final_name(file, earlier_cluster, &unfinished, &summary)?, summary))
    });
    let (name, summary) = checked.inspect_err(|_| drop(std::fs::remove_file(&unfinished)))?;
    // Sync the directory: a power failure could otherwise lose the new name.
    let folder = file.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let renamed = std::fs::rename(&unfinished, &name).and_then(|()| sync_directory(folder));
    renamed.map(|()| (name, summary)).map_err(failed)
}

/// A server ends the transfer at each damaged file that it has not noticed before. A check finds all of them at once, and
/// repairs those of which another server has a copy.
async fn fetch_past_damage(
    target: &Target,
    output: &Output,
    file: &Path,
) -> Result<(PathBuf, SnapshotSummary), Error> {
    let earlier_cluster = cluster_of_earlier(file)?;
    let client = connect(target, output).await?;
    let broken = match fetch(&client, output, file, earlier_cluster).await {
        Err(error) if error.exit_status == UNREACHABLE => error,
        fetched => return fetched,
    };
    // If the cluster is gone, the first error says so.
    if super::check::run_check(&client, false).await.is_err() {
        return Err(broken);
    }
    output.note("the transfer broke, so the servers have checked their files; trying once more");
    fetch(&client, output, file, earlier_cluster).await
}

/// Writes a backup, or checks an existing one. Exits with 1 if it is incomplete.
pub fn snapshot(arguments: &SnapshotArguments, target: &Target, output: &Output) -> Result<u8, Error> {
    let file = &arguments.file;
    let replaces = !arguments.check && file.is_file();
    let (name, summary) = if arguments.check {
        (file.clone(), check(file)?)
    } else {
        block_on(fetch_past_damage(target, output, file))?
    };
    let shown = Summary::new(&name, &summary);
    output.result(&shown, || shown.text())?;
    if summary.is_complete() {
        if replaces {
            output.note("the backup has replaced an earlier file of this name");
        }
        return Ok(0);
    }
    let hint = if arguments.check {
        "you can restore the rest; `grey cluster check --backup` then takes lost files from other backups"
            .to_owned()
    } else {
        format!(
            "the rest is in {}, and {} was not written; `grey cluster check` names the damage",
            name.display(),
            file.display()
        )
    };
    output.complain(&Error::failed(shortcomings(&summary).join("; ")).hint(hint));
    Ok(ANSWER_IS_NO)
}

/// The things that the operator of a restored cluster has to act on.
fn warnings(restored: &RestoredServer) -> Vec<String> {
    let mut warnings = shortcomings(&restored.summary);
    if restored.extension_days > 0 {
        warnings.push(format!(
            "the retention times have grown by {} day(s), so that the backup's data does not expire at once; \
             `grey cluster retention` shortens them again",
            restored.extension_days
        ));
    }
    warnings
}

/// Restores backups on a host of `grey cluster up`.
pub struct HostRestorer;

impl Restorer for HostRestorer {
    fn shared_directory(&self, backup: &Path) -> Result<Option<String>, String> {
        Header::of_backup(backup).map(|header| header.files).map_err(|error| error.to_string())
    }

    fn restore(&self, order: &RestoreOrder<'_>) -> Result<RestoreOutcome, String> {
        let access = super::content::access(order.config).map_err(|error| error.message)?;
        let root_key = SigningKey::from_seed(order.root_key.0);
        let restored =
            grey_hosting::restore(order.config, access, order.backup, &root_key, order.extends_retention)
                .map_err(|error| error.to_string())?;
        let is_needed = |key: &&Digest| SecretsKey::new(key.0).map(|key| key.id) == restored.secrets_key;
        Ok(RestoreOutcome {
            warnings: warnings(&restored),
            has_secrets: restored.secrets_key.is_some(),
            secrets_key: order.secrets_keys.iter().find(is_needed).copied(),
            founded: restored.founded,
        })
    }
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
    let root_key = grey_node::files::root_key_in(&arguments.root_key)
        .map_err(|error| Error::failed(error.to_string()))?;
    let restored = grey_hosting::restore(
        &config,
        super::content::access(&config)?,
        &arguments.file,
        &root_key,
        arguments.extend_retention,
    )
    .map_err(|error| Error::failed(error.to_string()))?;
    for warning in warnings(&restored) {
        output.notify(NoticeKind::DataLost, &format!("warning: {warning}"));
    }
    let result = Restored {
        cluster: restored.founded.cluster.to_string(),
        server: restored.server,
        index: restored.summary.index,
        ca_file: restored.founded.ca_file,
        token_file: restored.founded.token_file,
    };
    output.note("changes after the snapshot are lost; tokens that were revoked after it are valid again");
    output.note(
        "earlier nodes no longer belong to the cluster; they must join again, with new data directories",
    );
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
    output
        .note("other nodes no longer belong to the cluster; they must join again, with new data directories");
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
