//! The file of a bill: one JSON object per line. It has the parts of the attempts' proofs, and each shared part once.
//!
//! A line relies only on earlier ones, so a bill of any length is written and checked as a stream.

use serde::{Deserialize, Serialize};

use super::prices::PriceList;
use super::usage::{Reservation, StorageDay};
use crate::bundle::{BUNDLE_TYPE, BUNDLE_TYPE_V2, BundledLeaf, ProofBundle};
use crate::digest::Digest;
use crate::envelope::Envelope;
use crate::error::ProofError;
use crate::json::from_json;
use crate::proof::Proof;
use crate::result::ResultManifest;
use crate::salts::Salt;
use crate::shared_parts::{Checkpoint, OwnPart, Report, SharedReader, SharedWriter, write_line};
use crate::statement::ExecutionStatement;
use crate::statement_v2::ExecutionStatementV2;

/// The type in the first line of a bill.
pub const BILL_TYPE: &str = "urn:grey:bill:v1";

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

/// Writes the lines of a bill. The output of several writers, one after the other, is a bill, too.
#[derive(Debug, Default)]
pub struct BillWriter(SharedWriter);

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
        let OwnPart { statement, result, leaf } = self.0.write(proof, out);
        Box::new(Attempt { statement, result, leaf, reserved })
    }
}

fn unreadable(reason: impl ToString) -> ProofError {
    ProofError::Unreadable { expected: "a line of a bill", reason: reason.to_string() }
}

/// Reads the lines of a bill after the first one, without verifying them.
#[derive(Debug, Default)]
pub struct BillReader(SharedReader);

impl BillReader {
    /// The entry in a line. `None` for a part that later entries share.
    ///
    /// # Errors
    /// When the line is malformed, or relies on a line that did not precede it.
    pub fn read(&mut self, line: &[u8]) -> Result<Option<BillEntry>, ProofError> {
        match from_json(line).map_err(unreadable)? {
            Line::Certificate(certificate) => {
                self.0.add_certificate(certificate, line.len()).map_err(unreadable)?
            }
            Line::Checkpoint(checkpoint) => self.0.checkpoint = Some(checkpoint),
            Line::Report(report) => self.0.report = Some(report),
            Line::Storage(day) => return Ok(Some(BillEntry::Storage(day))),
            Line::Attempt(attempt) => return self.entry(BUNDLE_TYPE_V2, *attempt, Proof::V2).map(Some),
            Line::AttemptV1(attempt) => return self.entry(BUNDLE_TYPE, *attempt, Proof::V1).map(Some),
        }
        Ok(None)
    }

    fn entry<S, T>(
        &self,
        kind: &str,
        attempt: Attempt<S, T>,
        version: fn(ProofBundle<S, T>) -> Proof,
    ) -> Result<BillEntry, ProofError> {
        let Attempt { statement, result, leaf, reserved } = attempt;
        let proof = version(self.0.proof(kind, OwnPart { statement, result, leaf }).map_err(unreadable)?);
        Ok(BillEntry::Attempt(Box::new(proof), reserved))
    }
}
