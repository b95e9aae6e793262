//! Many proofs as lines of JSON, with each part that they share once. Bills and bundles have this form.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::bundle::{BundledLeaf, BundledLog, ProofBundle};
use crate::digest::Digest;
use crate::envelope::{Envelope, base64_bytes};
use crate::report::{LogEntry, ReportHeader};
use crate::result::ResultManifest;

/// The most bytes of certificates in a file: those of more than 100,000 workers.
const MAX_CERTIFICATE_BYTES: usize = 256 << 20;
/// The most bytes of one. Each proof gets a copy of all that it names.
const MAX_CERTIFICATE_LINE_BYTES: usize = 64 << 10;
/// The most certificates that a line names.
const MAX_NAMED_CERTIFICATES: usize = 64;

/// A signed root of the log. The reports that follow lie under it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Checkpoint {
    note: String,
    servers: Vec<Digest>,
}

/// A signed report. The attempts that follow are in it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Report {
    header: ReportHeader,
    #[serde(with = "base64_bytes")]
    signature: Vec<u8>,
    certificate: Digest,
    issuers: Vec<Digest>,
    entry: LogEntry,
    position: u64,
    path: Vec<Digest>,
}

/// The part of a proof that belongs to its attempt alone.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct OwnPart<S, T> {
    pub(crate) statement: S,
    pub(crate) result: ResultManifest,
    pub(crate) leaf: BundledLeaf<T>,
}

#[derive(Serialize)]
#[serde(rename_all = "snake_case")]
enum Line<'a> {
    Certificate(Envelope),
    Checkpoint(&'a Checkpoint),
    Report(&'a Report),
}

pub(crate) fn write_line(line: &impl Serialize, out: &mut Vec<u8>) {
    // These types have only texts as keys, and a vector takes all bytes.
    let _ = serde_json::to_writer(&mut *out, line);
    out.push(b'\n');
}

#[derive(Debug, Default)]
pub(crate) struct SharedWriter {
    certificates: BTreeSet<Digest>,
    checkpoint: Option<Checkpoint>,
    report: Option<Report>,
}

impl SharedWriter {
    /// Appends the shared parts of a proof that are not written yet, and returns the rest.
    pub(crate) fn write<S, T>(&mut self, proof: ProofBundle<S, T>, out: &mut Vec<u8>) -> OwnPart<S, T> {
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
            write_line(&Line::Checkpoint(self.checkpoint.insert(checkpoint)), out);
        }
        if self.report.as_ref() != Some(&report) {
            write_line(&Line::Report(self.report.insert(report)), out);
        }
        OwnPart { statement, result, leaf }
    }
}

/// The shared parts that were read. Its errors say why a line cannot be used.
#[derive(Debug, Default)]
pub(crate) struct SharedReader {
    certificates: BTreeMap<Digest, Envelope>,
    certificate_bytes: usize,
    pub(crate) checkpoint: Option<Checkpoint>,
    pub(crate) report: Option<Box<Report>>,
}

impl SharedReader {
    pub(crate) fn add_certificate(&mut self, certificate: Envelope, line_bytes: usize) -> Result<(), String> {
        if line_bytes > MAX_CERTIFICATE_LINE_BYTES {
            return Err("the certificate has more than 64 KiB".to_owned());
        }
        let is_new = self.certificates.insert(Digest::of(&certificate.payload), certificate).is_none();
        self.certificate_bytes += if is_new { line_bytes } else { 0 };
        if self.certificate_bytes > MAX_CERTIFICATE_BYTES {
            return Err("the file has more than 256 MiB of certificates".to_owned());
        }
        Ok(())
    }

    /// Whether the latest checkpoint or report names a certificate.
    pub(crate) fn names(&self, id: &Digest) -> bool {
        let of_report =
            self.report.iter().flat_map(|report| [&report.certificate].into_iter().chain(&report.issuers));
        let servers = self.checkpoint.iter().flat_map(|checkpoint| &checkpoint.servers);
        of_report
            .take(MAX_NAMED_CERTIFICATES + 1)
            .chain(servers.take(MAX_NAMED_CERTIFICATES))
            .any(|named| named == id)
    }

    fn certificate(&self, id: &Digest) -> Result<Envelope, String> {
        self.certificates.get(id).cloned().ok_or_else(|| format!("no earlier line has the certificate {id}"))
    }

    fn certificates(&self, ids: &[Digest]) -> Result<Vec<Envelope>, String> {
        if ids.len() > MAX_NAMED_CERTIFICATES {
            return Err(format!("it needs more than {MAX_NAMED_CERTIFICATES} certificates"));
        }
        ids.iter().map(|id| self.certificate(id)).collect()
    }

    /// The whole proof of an attempt in the latest report.
    pub(crate) fn proof<S, T>(&self, kind: &str, own: OwnPart<S, T>) -> Result<ProofBundle<S, T>, String> {
        let (Some(checkpoint), Some(report)) = (&self.checkpoint, &self.report) else {
            return Err("no earlier lines have the attempt's checkpoint and report".to_owned());
        };
        Ok(ProofBundle {
            kind: kind.to_owned(),
            statement: own.statement,
            result: own.result,
            leaf: own.leaf,
            verdicts: Vec::new(),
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
        })
    }
}
