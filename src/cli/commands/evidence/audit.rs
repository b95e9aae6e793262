//! `grey audit`: lists, exports and verifies audit records.

use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::path::{Path, PathBuf};

use grey_api::{AuditEntry, AuditList, Call, Client, calls, queries};
use grey_client::clock::time_ms;
use grey_client::connection::session::{Target, connect};
use grey_client::error::{ANSWER_IS_NO, Error, USAGE};
use grey_client::files::atomic_file::AtomicFile;
use grey_client::system::{block_on, identity};
use grey_client::{Reporter, harmless};
use grey_proof::{AuditLine, AuditRecord, AuditVerifier};

use super::verify::trusted_root;
use crate::cli::output::Output;
use crate::cli::output::paging::{Page, print};

/// Records in a request of an export.
const EXPORT_PART: u64 = 1_000;
/// Length of a line of an export, in bytes. A record has less than 16 KiB, and a checkpoint has at most a few hundred
/// certificates.
const MAX_LINE_BYTES: u64 = 4 * 1024 * 1024;

const LIST_EXAMPLES: &str = "\
Examples:
  grey audit list --since 24h                          the last day
  grey audit list --action tenant --tenant team-a      changes of a tenant
  grey audit list --outcome refused --since 2026-12-01";

const EXPORT_EXAMPLES: &str = "\
Examples:
  grey audit export --out audit.jsonl
  grey audit export --after audit.jsonl >> audit.jsonl    only the new records
  grey audit verify --root root.json audit.jsonl";

/// Subcommands of `grey audit`.
#[derive(clap::Subcommand)]
#[command(defer = true)]
pub enum AuditCommand {
    /// List audit records, newest first
    #[command(after_help = LIST_EXAMPLES)]
    List(ListArguments),
    /// Export audit records with their proofs, oldest first
    #[command(after_help = EXPORT_EXAMPLES)]
    Export(ExportArguments),
    /// Verify an export offline
    Verify(VerifyArguments),
}

/// Arguments of `grey audit list`.
#[derive(clap::Args)]
pub struct ListArguments {
    /// Only records of this tenant
    #[arg(long, short, value_name = "NAME", help_heading = "Filters")]
    tenant: Option<String>,
    /// Only records of this actor: a token, a node, `owner` or `cluster`
    #[arg(long, value_name = "NAME", help_heading = "Filters")]
    actor: Option<String>,
    /// Only this action, such as `tenant.create`, or all of a kind, such as `tenant`
    #[arg(long, value_name = "ACTION", help_heading = "Filters")]
    action: Option<String>,
    /// Only applied changes, or only refused requests
    #[arg(long, value_name = "OUTCOME", value_parser = ["applied", "refused"], help_heading = "Filters")]
    outcome: Option<String>,
    /// Only records from this time on: a date, a time in UTC, or a duration before now
    #[arg(long, value_parser = time_ms, value_name = "TIME", help_heading = "Filters")]
    since: Option<u64>,
    /// Only records before this time
    #[arg(long, value_parser = time_ms, value_name = "TIME", help_heading = "Filters")]
    until: Option<u64>,
    /// Maximum number of records, 0 for all [default: 50 in a table, else all]
    #[arg(long, value_name = "COUNT", help_heading = "Pages")]
    limit: Option<u64>,
}

/// Arguments of `grey audit export`.
#[derive(clap::Args)]
pub struct ExportArguments {
    /// File to write [default: standard output]
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Number of the first record
    #[arg(long, default_value_t = 1, value_name = "NUMBER")]
    from: u64,
    /// Continue from this earlier export. Fails if the cluster's log does not match it, for example after a restore
    #[arg(long, value_name = "FILE", conflicts_with = "from")]
    after: Option<PathBuf>,
}

/// Arguments of `grey audit verify`.
#[derive(clap::Args)]
pub struct VerifyArguments {
    /// The export, followed by any later exports that continue it, in order
    #[arg(value_name = "FILE", required = true)]
    files: Vec<PathBuf>,
    /// Root file to trust [default: the local cluster's]
    #[arg(long, value_name = "FILE")]
    root: Option<PathBuf>,
    /// Minimum number of servers that must have signed the log's root, such as 2 of 3
    #[arg(long, value_name = "SERVERS", value_parser = clap::value_parser!(u32).range(1..))]
    quorum: Option<u32>,
}

impl Page for AuditList {
    type Item = AuditEntry;
    type Query = queries::AuditRecords;
    fn request(list: Call<Self, Self::Query>, limit: u64, next: Option<&str>) -> Call<Self, Self::Query> {
        list.limit(limit).before(next)
    }
    fn parts(&mut self) -> (&mut Vec<AuditEntry>, &mut Option<String>) {
        (&mut self.records, &mut self.next)
    }
    fn header(wide: bool) -> Vec<&'static str> {
        let mut header = vec!["NUMBER", "TIME", "ACTOR", "ACTION", "TARGET", "OUTCOME", "CHANGE"];
        if wide {
            header.extend(["ROLE", "TENANT", "ORIGIN", "REQUEST", "INDEX"]);
        }
        header
    }
    fn rows(items: &[AuditEntry], wide: bool) -> Vec<Vec<String>> {
        let text = |text: &str| if text.is_empty() { "-".to_owned() } else { harmless(text) };
        let row = |item: &AuditEntry| {
            let outcome = match item.count {
                0 | 1 => item.outcome.clone(),
                count => format!("{} {count} times", item.outcome),
            };
            let mut row = vec![
                item.number.to_string(),
                harmless(&item.time),
                text(&item.actor),
                text(&item.action),
                text(&item.target),
                harmless(&outcome),
                text(&item.change),
            ];
            if wide {
                row.extend([&item.role, &item.tenant, &item.origin, &item.request].map(|field| text(field)));
                row.push(item.index.to_string());
            }
            row
        };
        items.iter().map(row).collect()
    }
}

impl ListArguments {
    fn records(&self) -> Call<AuditList, queries::AuditRecords> {
        calls::list_audit_records()
            .tenant(self.tenant.as_deref())
            .actor(self.actor.as_deref())
            .action(self.action.as_deref())
            .outcome(self.outcome.as_deref())
            .since_ms(self.since)
            .until_ms(self.until)
    }
}

/// The last record in a part of an export.
fn last_record(part: &[u8]) -> Result<Option<AuditRecord>, Error> {
    let Some(line) = part.trim_ascii_end().rsplit(|byte| *byte == b'\n').next() else { return Ok(None) };
    if line.is_empty() {
        return Ok(None);
    }
    let line: AuditLine = serde_json::from_slice(line)
        .map_err(|error| Error::failed(format!("the cluster sent an invalid audit record: {error}")))?;
    Ok(Some(line.record))
}

/// The number of the record that follows an export. A restored cluster uses the numbers after its backup again, so the
/// numbers alone would hide its first records.
async fn number_after(client: &Client, path: &Path) -> Result<u64, Error> {
    let mut line = String::new();
    first_refusal(path, |found| {
        found.clone_into(&mut line);
        Ok(())
    })?;
    let Ok(AuditLine { record: last, .. }) = serde_json::from_str(&line) else {
        let error = Error::usage(format!("{} does not end with an audit record", path.display()));
        return Err(error.hint("name the latest export that is not empty"));
    };
    let record_from =
        async |from: u64| last_record(&client.call(calls::export_audit_records().from(from).limit(1)).await?);
    let continues = match record_from(last.number).await? {
        // A later record means that this one has expired.
        Some(found) => found == last || found.number > last.number,
        None => record_from(0).await?.is_none(),
    };
    if continues {
        return Ok(last.number.saturating_add(1));
    }
    let message = format!(
        "record {} of {} is not in the cluster's log: the cluster was restored or recovered, or is another one",
        last.number,
        path.display()
    );
    Err(Error::failed(message).hint("keep the file, and begin a new one with `grey audit export --out FILE`"))
}

/// Exports to standard output, or into a file that takes its name when it is complete: a failed export must not replace
/// an earlier one, whose records may have expired.
async fn export(client: &Client, mut from: u64, path: Option<&Path>, output: &Output) -> Result<u64, Error> {
    let mut file = path.map(AtomicFile::named).transpose()?;
    let mut records = 0;
    loop {
        let part = client.call(calls::export_audit_records().from(from).limit(EXPORT_PART)).await?;
        let Some(last) = last_record(&part)? else { break };
        match &mut file {
            Some(file) => file.write(&part)?,
            None => output.bytes(&part)?,
        }
        // The first line is the checkpoint.
        records += part.iter().filter(|byte| **byte == b'\n').count().saturating_sub(1) as u64;
        from = last.number.saturating_add(1);
        output.progress(&format!("exported {records} audit record(s)"));
    }
    file.map(AtomicFile::finish).transpose()?;
    Ok(records)
}

/// Checks the lines of a file, up to the first one that is refused. Returns its number and the reason.
fn first_refusal(
    path: &Path,
    mut check: impl FnMut(&str) -> Result<(), String>,
) -> Result<Option<String>, Error> {
    let unreadable =
        |error: std::io::Error| Error { exit_status: USAGE, ..Error::io("read", path.display(), &error) };
    let mut file =
        BufReader::new(File::open(path).and_then(grey_client::files::reading::as_utf8).map_err(unreadable)?);
    for number in 1_u64.. {
        let mut line = Vec::new();
        if (&mut file).take(MAX_LINE_BYTES).read_until(b'\n', &mut line).map_err(unreadable)? == 0 {
            break;
        }
        let line = String::from_utf8_lossy(grey_io::text::without_mark(&line));
        let line = line.trim();
        if line.is_empty() {
            continue;
        }
        if let Err(reason) = check(line) {
            return Ok(Some(format!("line {number}: {reason}")));
        }
    }
    Ok(None)
}

fn verify(arguments: &VerifyArguments, target: Option<&Target>, output: &Output) -> Result<u8, Error> {
    let mut root = trusted_root(arguments.root.as_deref(), target, output)?;
    if let Some(quorum) = arguments.quorum {
        root.checkpoint_signatures = root.checkpoint_signatures.max(quorum);
    }
    let mut verifier = AuditVerifier::new(&root);
    let mut refusal = None;
    for path in &arguments.files {
        refusal = first_refusal(path, |line| verifier.line(line))?.map(|reason| (path, reason));
        if refusal.is_some() {
            break;
        }
    }
    let summary = verifier.summary();
    let without_records = arguments.files.first().filter(|_| summary.records == 0);
    let refusal =
        refusal.or_else(|| without_records.map(|path| (path, "it has no audit records".to_owned())));
    let reason = refusal.as_ref().map(|(_, reason)| reason);
    let file = refusal.as_ref().map(|(path, _)| path.display().to_string());
    let report = serde_json::json!({ "holds": refusal.is_none(), "refusal": reason, "refused_file": file, "summary": summary });
    output.result(&report, || match &refusal {
        Some((path, reason)) => format!("REFUSED  {}: {}\n", path.display(), harmless(reason)),
        None => format!(
            "holds  {} record(s), number {} to {}, none missing between them; at least {} server(s) signed each checkpoint\n",
            summary.records, summary.first, summary.last, summary.signatures
        ),
    })?;
    Ok(if refusal.is_none() { 0 } else { ANSWER_IS_NO })
}

/// Runs a subcommand of `grey audit`.
pub fn audit(
    command: &AuditCommand,
    target: impl Fn() -> Result<Target, Error>,
    output: &Output,
) -> Result<u8, Error> {
    match command {
        AuditCommand::Verify(arguments) => verify(arguments, target().ok().as_ref(), output),
        AuditCommand::List(arguments) => block_on(async {
            let client = connect(&target()?, output).await?;
            if print(&client, arguments.records(), output.row_limit(arguments.limit, 50), output)
                .await?
                .is_some()
            {
                output.note("there are more records; --limit 0 shows all");
            }
            Ok(0)
        }),
        AuditCommand::Export(arguments) => block_on(async {
            if let Some((out, after)) = arguments.out.as_deref().zip(arguments.after.as_deref())
                && identity(out).is_ok_and(|out| identity(after).is_ok_and(|after| after == out))
            {
                let error = Error::usage("--out would replace the export that --after continues");
                return Err(error.hint("name a new file, or leave out --out and append with `>>`"));
            }
            let client = connect(&target()?, output).await?;
            let from = match &arguments.after {
                Some(path) => number_after(&client, path).await?,
                None => arguments.from,
            };
            match arguments.out.as_deref().filter(|path| *path != Path::new("-")) {
                None => drop(export(&client, from, None, output).await?),
                Some(path) => {
                    let records = export(&client, from, Some(path), output).await?;
                    output.note(&format!("{} has {records} audit record(s)", path.display()));
                }
            }
            Ok(0)
        }),
    }
}
