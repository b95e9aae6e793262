//! The file of a bill: one JSON object per line. It has the parts of the attempts' proofs, and each shared part once.
//!
//! A line relies only on earlier ones, so a bill of any length is written and checked as a stream.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::prices::PriceList;
use super::usage::{Reservation, StorageDay};
use crate::bundle::{BUNDLE_TYPE, BUNDLE_TYPE_V2, BundledLeaf, BundledLog, ProofBundle};
use crate::digest::Digest;
use crate::envelope::{Envelope, base64_bytes};
use crate::error::ProofError;
use crate::json::from_json;
use crate::proof::Proof;
use crate::report::{LogEntry, ReportHeader};
use crate::result::ResultManifest;
use crate::salts::Salt;
use crate::statement::ExecutionStatement;
use crate::statement_v2::ExecutionStatementV2;

/// The type in the first line of a bill.
pub const BILL_TYPE: &str = "urn:grey:bill:v1";
/// The most bytes of certificates in a bill: those of more than 100,000 workers.
const MAX_CERTIFICATE_BYTES: usize = 256 << 20;
/// The most certificates that a line names.
const MAX_NAMED_CERTIFICATES: usize = 64;

/// The first line of a bill.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BillHeader {
    /// [`BILL_TYPE`].
    #[serde(rename = "type")]
    pub kind: String,
    /// Begin of the period, in milliseconds since 1970.
    pub from_ms: u64,
    /// End of the period, which does not belong to it.
    pub until_ms: u64,
    /// The price lists of the period, ascending by their start.
    pub prices: Vec<PriceList>,
}

/// A signed root of the log. The reports that follow lie under it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Checkpoint {
    note: String,
    servers: Vec<Digest>,
}

/// A signed report. The attempts that follow are in it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Report {
    header: ReportHeader,
    #[serde(with = "base64_bytes")]
    signature: Vec<u8>,
    certificate: Digest,
    issuers: Vec<Digest>,
    entry: LogEntry,
    position: u64,
    path: Vec<Digest>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Attempt<S, T> {
    statement: S,
    result: ResultManifest,
    leaf: BundledLeaf<T>,
    reserved: Reservation,
}

/// A line after the first one.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Line {
    /// Other lines name it by the SHA-256 of its payload.
    Certificate(Envelope),
    Checkpoint(Checkpoint),
    Report(Box<Report>),
    Attempt(Box<Attempt<ExecutionStatementV2, Salt>>),
    AttemptV1(Box<Attempt<ExecutionStatement, Digest>>),
    Storage(StorageDay),
}

/// An item that a tenant pays for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BillEntry {
    /// An attempt with its proof. [`Proof::verify_usage`] checks it.
    Attempt(Box<Proof>, Reservation),
    /// A day of stored content.
    Storage(StorageDay),
}

fn write_line(line: &impl Serialize, out: &mut Vec<u8>) {
    // These types have only texts as keys, and a vector takes all bytes.
    let _ = serde_json::to_writer(&mut *out, line);
    out.push(b'\n');
}

/// Writes the lines of a bill. The output of several writers, one after the other, is a bill, too.
#[derive(Debug, Default)]
pub struct BillWriter {
    certificates: BTreeSet<Digest>,
    checkpoint: Option<Checkpoint>,
    report: Option<Report>,
}

impl BillHeader {
    /// The header of a period.
    pub fn new(from_ms: u64, until_ms: u64, prices: Vec<PriceList>) -> BillHeader {
        BillHeader { kind: BILL_TYPE.to_owned(), from_ms, until_ms, prices }
    }

    /// Appends the line.
    pub fn write(&self, out: &mut Vec<u8>) {
        write_line(self, out);
    }

    /// Reads the first line of a bill.
    ///
    /// # Errors
    /// When the line is no header of this version, or its prices are unknown or out of order.
    pub fn decode(line: &[u8]) -> Result<BillHeader, ProofError> {
        let header: BillHeader = from_json(line).map_err(unreadable)?;
        if header.kind != BILL_TYPE {
            return Err(unreadable(format!("its type is not {BILL_TYPE}")));
        }
        if !header.prices.is_sorted_by(|earlier, later| earlier.from_ms < later.from_ms) {
            return Err(unreadable("its price lists do not ascend by their start"));
        }
        for name in header.prices.iter().flat_map(|list| list.micros.keys()) {
            name.parse::<super::Priced>().map_err(unreadable)?;
        }
        Ok(header)
    }
}

impl BillWriter {
    /// Appends the lines of an entry, after those of its shared parts that are not written yet.
    pub fn write(&mut self, entry: BillEntry, out: &mut Vec<u8>) {
        let line = match entry {
            BillEntry::Storage(day) => Line::Storage(day),
            BillEntry::Attempt(proof, reserved) => match *proof {
                Proof::V1(proof) => Line::AttemptV1(self.attempt(proof, reserved, out)),
                Proof::V2(proof) => Line::Attempt(self.attempt(proof, reserved, out)),
            },
        };
        write_line(&line, out);
    }

    fn attempt<S, T>(
        &mut self,
        proof: ProofBundle<S, T>,
        reserved: Reservation,
        out: &mut Vec<u8>,
    ) -> Box<Attempt<S, T>> {
        let ProofBundle { statement, result, leaf, report, signature, certificate, issuers, log, .. } = proof;
        let mut id = |certificate: Envelope| {
            let id = Digest::of(&certificate.payload);
            if self.certificates.insert(id) {
                write_line(&Line::Certificate(certificate), out);
            }
            id
        };
        let checkpoint =
            Checkpoint { note: log.checkpoint, servers: log.servers.into_iter().map(&mut id).collect() };
        let report = Report {
            header: report,
            signature,
            certificate: id(certificate),
            issuers: issuers.into_iter().map(id).collect(),
            entry: log.entry,
            position: log.position,
            path: log.path,
        };
        if self.checkpoint.as_ref() != Some(&checkpoint) {
            write_line(&Line::Checkpoint(self.checkpoint.insert(checkpoint).clone()), out);
        }
        if self.report.as_ref() != Some(&report) {
            write_line(&Line::Report(Box::new(self.report.insert(report).clone())), out);
        }
        Box::new(Attempt { statement, result, leaf, reserved })
    }
}

fn unreadable(reason: impl ToString) -> ProofError {
    ProofError::Unreadable { expected: "a line of a bill", reason: reason.to_string() }
}

/// Reads the lines of a bill after the first one, without verifying them.
#[derive(Debug, Default)]
pub struct BillReader {
    certificates: BTreeMap<Digest, Envelope>,
    certificate_bytes: usize,
    checkpoint: Option<Checkpoint>,
    report: Option<Box<Report>>,
}

impl BillReader {
    /// The entry in a line. `None` for a part that later entries share.
    ///
    /// # Errors
    /// When the line is malformed, or relies on a line that did not precede it.
    pub fn read(&mut self, line: &[u8]) -> Result<Option<BillEntry>, ProofError> {
        match from_json(line).map_err(unreadable)? {
            Line::Certificate(certificate) => {
                let is_new =
                    self.certificates.insert(Digest::of(&certificate.payload), certificate).is_none();
                self.certificate_bytes += if is_new { line.len() } else { 0 };
                if self.certificate_bytes > MAX_CERTIFICATE_BYTES {
                    return Err(unreadable("the bill has more than 256 MiB of certificates"));
                }
            }
            Line::Checkpoint(checkpoint) => self.checkpoint = Some(checkpoint),
            Line::Report(report) => self.report = Some(report),
            Line::Storage(day) => return Ok(Some(BillEntry::Storage(day))),
            Line::Attempt(attempt) => return self.entry(BUNDLE_TYPE_V2, *attempt, Proof::V2).map(Some),
            Line::AttemptV1(attempt) => return self.entry(BUNDLE_TYPE, *attempt, Proof::V1).map(Some),
        }
        Ok(None)
    }

    fn certificate(&self, id: &Digest) -> Result<Envelope, ProofError> {
        let found = self.certificates.get(id).cloned();
        found.ok_or_else(|| unreadable(format!("no earlier line has the certificate {id}")))
    }

    fn certificates(&self, ids: &[Digest]) -> Result<Vec<Envelope>, ProofError> {
        if ids.len() > MAX_NAMED_CERTIFICATES {
            return Err(unreadable(format!("it needs more than {MAX_NAMED_CERTIFICATES} certificates")));
        }
        ids.iter().map(|id| self.certificate(id)).collect()
    }

    fn entry<S, T>(
        &self,
        kind: &str,
        attempt: Attempt<S, T>,
        version: fn(ProofBundle<S, T>) -> Proof,
    ) -> Result<BillEntry, ProofError> {
        let (Some(checkpoint), Some(report)) = (&self.checkpoint, &self.report) else {
            return Err(unreadable("no earlier lines have the attempt's checkpoint and report"));
        };
        let Attempt { statement, result, leaf, reserved } = attempt;
        let proof = version(ProofBundle {
            kind: kind.to_owned(),
            statement,
            result,
            leaf,
            report: report.header.clone(),
            signature: report.signature.clone(),
            certificate: self.certificate(&report.certificate)?,
            issuers: self.certificates(&report.issuers)?,
            log: BundledLog {
                entry: report.entry.clone(),
                position: report.position,
                path: report.path.clone(),
                checkpoint: checkpoint.note.clone(),
                servers: self.certificates(&checkpoint.servers)?,
            },
        });
        Ok(BillEntry::Attempt(Box::new(proof), reserved))
    }
}
