//! `grey verify` for a file with many proofs: the check of each, and the usage that they prove.

use std::collections::{BTreeMap, HashSet};
use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::path::Path;

use grey_api::{UsageReport, UsageRow};
use grey_proof::{Evidence, MAX_BUNDLE_BYTES, Proof, RootFile, utc};

use crate::cli::commands::operate::tenant_usage::shown;
use crate::cli::error::{ANSWER_IS_NO, CliError};
use crate::cli::files::reading::{as_utf8, unreadable};
use crate::cli::output::{Output, harmless};

/// Outcome of an attempt that failed because of the cluster. It costs nothing.
const INFRASTRUCTURE: &str = "infrastructure";
const MIB: u128 = 1 << 20;

/// Sums over proven attempts, in units that lose nothing.
#[derive(Default)]
struct Sum {
    completed: u64,
    failed: u64,
    cancelled: u64,
    cpu_us: u128,
    memory_byte_us: u128,
    output_bytes: u128,
}

impl Sum {
    fn add(&mut self, proof: &Proof) {
        let (statement, result) = (proof.claims(), proof.result());
        match (statement.outcome, statement.exit_code) {
            ("exited", Some(0)) => self.completed += 1,
            ("cancelled", _) => self.cancelled += 1,
            _ => self.failed += 1,
        }
        if statement.outcome == INFRASTRUCTURE {
            return;
        }
        self.cpu_us += u128::from(statement.cpu_time_us);
        self.memory_byte_us += u128::from(statement.peak_memory_bytes) * u128::from(statement.duration_us);
        self.output_bytes += u128::from(result.stdout_size_bytes);
        self.output_bytes += result.files.iter().map(|file| u128::from(file.size_bytes)).sum::<u128>();
    }

    fn row(self, tenant: String) -> UsageRow {
        let narrow = |amount: u128| u64::try_from(amount).unwrap_or(u64::MAX);
        UsageRow {
            tenant,
            completed: self.completed,
            failed: self.failed,
            cancelled: self.cancelled,
            cpu_ms: narrow(self.cpu_us / 1_000),
            memory_mib_s: narrow(self.memory_byte_us / MIB / 1_000_000),
            output_bytes: narrow(self.output_bytes),
            ..UsageRow::default()
        }
    }
}

/// Proofs have no waiting times and no reserved resources, and a 0 for these would read as a measured value.
fn signed_fields(row: &UsageRow) -> serde_json::Value {
    serde_json::json!({
        "tenant": row.tenant,
        "completed": row.completed,
        "failed": row.failed,
        "cancelled": row.cancelled,
        "cpu_ms": row.cpu_ms,
        "memory_mib_s": row.memory_mib_s,
        "output_bytes": row.output_bytes,
    })
}

/// The lines of a file. A longer one than a proof can have is an error.
struct Lines {
    file: BufReader<Box<dyn Read + Send>>,
    line: Vec<u8>,
}

impl Lines {
    fn open(path: &Path) -> Result<Lines, CliError> {
        let file = File::open(path).and_then(as_utf8).map_err(|error| unreadable(path, &error))?;
        Ok(Lines { file: BufReader::new(file), line: Vec::new() })
    }

    /// The next line without its end; `None` behind the last one.
    fn next(&mut self, path: &Path) -> Result<Option<&[u8]>, CliError> {
        self.line.clear();
        let limit = MAX_BUNDLE_BYTES as u64 + 2;
        let read = (&mut self.file).take(limit).read_until(b'\n', &mut self.line);
        let read = read.map_err(|error| unreadable(path, &error))?;
        let line = self.line.strip_prefix(b"\xef\xbb\xbf").unwrap_or(&self.line);
        Ok((read > 0).then_some(line.trim_ascii()))
    }
}

/// Whether the name of a file is that of a bill, which can also have one proof, or none.
pub fn is_bill(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("jsonl"))
}

/// Whether a file has 1 document on several lines, as `grey task proof` writes it.
pub fn is_indented(path: &Path) -> Result<bool, CliError> {
    Ok(Lines::open(path)?.next(path)? == Some(b"{"))
}

/// Whether the first 2 lines of a file that are not blank are a proof each.
pub fn has_several_proofs(path: &Path) -> Result<bool, CliError> {
    let (mut lines, mut proofs) = (Lines::open(path)?, 0);
    while proofs < 2 {
        match lines.next(path)? {
            Some([]) => {}
            Some(line) if Proof::decode(line).is_ok() => proofs += 1,
            _ => return Ok(false),
        }
    }
    Ok(true)
}

/// Verifies each proof of a file, and sums up the usage of each tenant. `name` is the path that the user gave.
pub fn verify_all(
    path: &Path,
    name: &Path,
    root: &RootFile,
    quorum: Option<u32>,
    output: &Output,
) -> Result<u8, CliError> {
    let evidence = Evidence { quorum, ..Evidence::default() };
    let (mut lines, mut number, mut refusal) = (Lines::open(path)?, 0_u64, None);
    let (mut places, mut ends_ms) = (HashSet::new(), None);
    let mut tenants: BTreeMap<String, Sum> = BTreeMap::new();
    while let Some(line) = lines.next(path)? {
        number += 1;
        if line.is_empty() {
            continue;
        }
        let refused = match Proof::decode(line) {
            Err(_) if String::from_utf8_lossy(line).contains(grey_proof::AUDIT_EXPORT_TYPE) => {
                Some("it belongs to an audit export; `grey audit verify` checks those".to_owned())
            }
            Err(error) => Some(error.to_string()),
            Ok(proof) => {
                let verification = proof.verify(root, &evidence);
                let claims = proof.claims();
                let refused = verification.checks.into_iter().find_map(|check| {
                    check.refusal.map(|refusal| format!("task t{}: {refusal}", claims.task_id))
                });
                let is_new = places.insert(proof.place());
                if refused.is_none() && is_new {
                    tenants.entry(claims.tenant.to_owned()).or_default().add(&proof);
                    let end_ms = claims.completed_at_ms;
                    let (first_ms, last_ms) = ends_ms.unwrap_or((end_ms, end_ms));
                    ends_ms = Some((end_ms.min(first_ms), end_ms.max(last_ms)));
                }
                refused.or_else(|| {
                    (!is_new).then(|| format!("task t{}: the proof is in the file twice", claims.task_id))
                })
            }
        };
        if let Some(refused) = refused {
            refusal = Some(format!("line {number}: {refused}"));
            break;
        }
        output.progress(&format!("{number} proof(s) verified"));
    }
    let holds = refusal.is_none();
    let rows = tenants.into_iter().map(|(tenant, sum)| sum.row(tenant)).collect();
    let report = UsageReport { from_ms: 0, until_ms: 0, currency: None, incomplete_before_ms: None, rows };
    let document = serde_json::json!({
        "holds": holds,
        "root_class": root.class.name(),
        "proofs": places.len(),
        "refusal": refusal,
        "first_end_ms": ends_ms.map(|(first_ms, _)| first_ms),
        "last_end_ms": ends_ms.map(|(_, last_ms)| last_ms),
        "usage": report.rows.iter().map(signed_fields).collect::<Vec<_>>(),
    });
    output.result(&document, || match &refusal {
        Some(refusal) => format!("REFUSED  {}: {}\n", name.display(), harmless(refusal)),
        None if places.is_empty() => "There are no proofs, so the file proves no usage.\n".to_owned(),
        None => {
            let hold = if places.len() == 1 { "The proof holds" } else { "All proofs hold" };
            let (usage, root) = (shown(&report, None), root.class.name());
            let (first_ms, last_ms) = ends_ms.unwrap_or_default();
            let [first, last] = [first_ms, last_ms].map(|end_ms| utc(end_ms).unwrap_or_default());
            format!(
                "{usage}\nThe attempts ended from {first} to {last}.\n{hold} ({}), under a {root} root.\n",
                places.len()
            )
        }
    })?;
    Ok(if holds { 0 } else { ANSWER_IS_NO })
}
