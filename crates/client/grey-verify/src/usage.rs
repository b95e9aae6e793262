//! Checks a bill, or a file with many proofs, and sums up the usage that they prove.

use std::collections::{BTreeMap, HashSet};
use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::path::Path;

use grey_api::{UsageReport, UsageRow};
use grey_client::error::Error;
use grey_client::files::reading::{as_utf8, unreadable};
use grey_client::{Reporter, harmless};
use grey_proof::{
    AttemptUsage, BILL_TYPE, BillEntry, BillHeader, BillReader, Evidence, MAX_BUNDLE_BYTES, PriceList, Proof,
    ProofError, Reservation, RootFile, StorageDay, UsageSum, utc,
};

use crate::verdict::Report;

const DAY_MS: u64 = 24 * 3_600_000;

/// The fields of a row that a file has. A 0 for the others would read as a measured value.
fn fields(row: &UsageRow, is_bill: bool) -> serde_json::Value {
    const SIGNED: [&str; 7] =
        ["tenant", "completed", "failed", "cancelled", "cpu_ms", "memory_mib_s", "output_bytes"];
    let mut fields = serde_json::json!(row);
    if let Some(fields) = fields.as_object_mut() {
        let is_stated = |name: &str| is_bill && !["started", "waiting_ms"].contains(&name);
        fields.retain(|name, _| SIGNED.contains(&name.as_str()) || is_stated(name));
    }
    fields
}

/// The lines of a file. A longer one than a proof can have is an error.
struct Lines {
    file: BufReader<Box<dyn Read + Send>>,
    line: Vec<u8>,
}

impl Lines {
    fn open(path: &Path) -> Result<Lines, Error> {
        let file = File::open(path).and_then(as_utf8).map_err(|error| unreadable(path, &error))?;
        Ok(Lines { file: BufReader::new(file), line: Vec::new() })
    }

    /// The next line without its end; `None` behind the last one.
    fn next(&mut self, path: &Path) -> Result<Option<&[u8]>, Error> {
        self.line.clear();
        let limit = MAX_BUNDLE_BYTES as u64 + 2;
        let read = (&mut self.file).take(limit).read_until(b'\n', &mut self.line);
        let read = read.map_err(|error| unreadable(path, &error))?;
        let line = grey_io::text::without_mark(&self.line);
        Ok((read > 0).then_some(line.trim_ascii()))
    }
}

/// Whether the name of a file is that of a bill, which can also have one proof, or none.
pub fn is_bill(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("jsonl"))
}

/// Whether a file has 1 document on several lines, as `grey task proof` writes it.
pub fn is_indented(path: &Path) -> Result<bool, Error> {
    Ok(Lines::open(path)?.next(path)? == Some(b"{"))
}

/// Whether the first 2 lines of a file that are not blank are a proof each.
pub fn has_several_proofs(path: &Path) -> Result<bool, Error> {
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

/// Whether the first line of a file is that of a bill.
pub fn has_bill_header(path: &Path) -> Result<bool, Error> {
    Ok(Lines::open(path)?.next(path)?.is_some_and(is_bill_header))
}

fn is_bill_header(line: &[u8]) -> bool {
    String::from_utf8_lossy(line).contains(BILL_TYPE)
}

/// The sums over the lines of a file that hold so far.
struct Tally<'a> {
    root: &'a RootFile,
    evidence: Evidence,
    /// Unset for a file of whole proofs.
    bill: Option<(BillHeader, BillReader)>,
    places: HashSet<(u64, u32)>,
    storage_days: HashSet<(String, u64)>,
    /// The earliest and the latest end of an attempt.
    ends_ms: Option<(u64, u64)>,
    tenants: BTreeMap<String, UsageSum>,
}

impl Tally<'_> {
    /// Adds a line. The error is the reason why it is refused.
    fn add(&mut self, line: &[u8], is_first: bool) -> Result<(), String> {
        let text = |error: ProofError| error.to_string();
        if is_first && is_bill_header(line) {
            self.bill = Some((BillHeader::decode(line).map_err(text)?, BillReader::default()));
            return Ok(());
        }
        let entry = match &mut self.bill {
            Some((_, reader)) => reader.read(line).map_err(text)?,
            None => match Proof::decode(line) {
                Err(_) if String::from_utf8_lossy(line).contains(grey_proof::AUDIT_EXPORT_TYPE) => {
                    return Err("it belongs to an audit export; `grey audit verify` checks those".to_owned());
                }
                proof => Some(BillEntry::Attempt(Box::new(proof.map_err(text)?), Reservation::default())),
            },
        };
        match entry {
            None => Ok(()),
            Some(BillEntry::Attempt(proof, reserved)) => self
                .add_attempt(&proof, &reserved)
                .map_err(|refusal| format!("task t{}: {refusal}", proof.claims().task_id)),
            Some(BillEntry::Storage(day)) => self.add_storage(day),
        }
    }

    fn check_period(&self, time_ms: u64) -> Result<(), String> {
        match &self.bill {
            Some((header, _)) if !(header.from_ms..header.until_ms).contains(&time_ms) => {
                Err("it lies outside of the bill's period".to_owned())
            }
            _ => Ok(()),
        }
    }

    fn sum_of(&mut self, tenant: &str) -> (&mut UsageSum, &[PriceList]) {
        let prices = self.bill.as_ref().map_or(&[][..], |(header, _)| &header.prices);
        (self.tenants.entry(tenant.to_owned()).or_default(), prices)
    }

    fn add_attempt(&mut self, proof: &Proof, reserved: &Reservation) -> Result<(), String> {
        let verify = if self.bill.is_some() { Proof::verify_usage } else { Proof::verify };
        let checks = verify(proof, self.root, &self.evidence).checks;
        checks.into_iter().find_map(|check| check.refusal).map_or(Ok(()), Err)?;
        let usage = AttemptUsage::of(proof);
        let end_ms = usage.completed_at_ms;
        self.check_period(end_ms)?;
        if !self.places.insert(proof.place()) {
            return Err("the proof is in the file twice".to_owned());
        }
        let (first_ms, last_ms) = self.ends_ms.unwrap_or((end_ms, end_ms));
        self.ends_ms = Some((end_ms.min(first_ms), end_ms.max(last_ms)));
        let (sum, prices) = self.sum_of(proof.claims().tenant);
        sum.add_attempt(&usage, reserved, prices);
        Ok(())
    }

    fn add_storage(&mut self, day: StorageDay) -> Result<(), String> {
        self.check_period(day.until_ms)?;
        if !self.storage_days.insert((day.tenant.clone(), day.until_ms / DAY_MS)) {
            return Err("the stored content of this day is in the file twice".to_owned());
        }
        let (sum, prices) = self.sum_of(&day.tenant);
        sum.add_storage(&day, prices);
        Ok(())
    }

    fn report(&self) -> UsageReport {
        let header = self.bill.as_ref().map(|(header, _)| header);
        let prices = header.map_or(&[][..], |header| &header.prices);
        UsageReport {
            from_ms: header.map_or(0, |header| header.from_ms),
            until_ms: header.map_or(0, |header| header.until_ms),
            currency: PriceList::common_currency(prices).map(harmless),
            prices: prices.iter().cloned().map(Into::into).collect(),
            incomplete_before_ms: None,
            rows: self
                .tenants
                .iter()
                .map(|(tenant, sum)| UsageRow::of(tenant.clone(), sum, prices))
                .collect(),
        }
    }

    /// The sums of a file that holds, for people.
    fn shown(&self, report: &UsageReport, tables: fn(&UsageReport) -> String) -> String {
        if report.rows.is_empty() {
            return "There are no proofs, so the file proves no usage.\n".to_owned();
        }
        let mut text = tables(report);
        if !report.prices.is_empty() {
            text += "\nWorkers sign usage. Prices, reservations and stored content are as the cluster states them.\n";
        }
        if let Some((first_ms, last_ms)) = self.ends_ms {
            let [first, last] = [first_ms, last_ms].map(|end_ms| utc(end_ms).unwrap_or_default());
            let (count, root) = (self.places.len(), self.root.class.name());
            let hold = if count == 1 { "The proof holds" } else { "All proofs hold" };
            text += &format!(
                "The attempts ended from {first} to {last}.\n{hold} ({count}), under a {root} root.\n"
            );
        }
        text
    }
}

/// Verifies each proof of a file, and sums up the usage of each tenant. `name` is the path that the user gave.
/// `tables` shows the sums and the prices.
pub fn verify_all(
    path: &Path,
    name: &Path,
    root: &RootFile,
    quorum: Option<u32>,
    tables: fn(&UsageReport) -> String,
    reporter: &dyn Reporter,
) -> Result<Report, Error> {
    let mut tally = Tally {
        root,
        evidence: Evidence { quorum, ..Evidence::default() },
        bill: None,
        places: HashSet::new(),
        storage_days: HashSet::new(),
        ends_ms: None,
        tenants: BTreeMap::new(),
    };
    let (mut lines, mut number, mut refusal) = (Lines::open(path)?, 0_u64, None);
    while let Some(line) = lines.next(path)? {
        number += 1;
        if line.is_empty() {
            continue;
        }
        if let Err(refused) = tally.add(line, number == 1) {
            refusal = Some(format!("line {number}: {refused}"));
            break;
        }
        reporter.progress(&format!("{} proof(s) verified", tally.places.len()));
    }
    let (report, is_bill) = (tally.report(), tally.bill.is_some());
    let mut document = serde_json::json!({
        "holds": refusal.is_none(),
        "root_class": root.class.name(),
        "proofs": tally.places.len(),
        "refusal": refusal,
        "first_end_ms": tally.ends_ms.map(|(first_ms, _)| first_ms),
        "last_end_ms": tally.ends_ms.map(|(_, last_ms)| last_ms),
        "usage": report.rows.iter().map(|row| fields(row, is_bill)).collect::<Vec<_>>(),
    });
    if let Some(document) = document.as_object_mut().filter(|_| is_bill) {
        document.insert("currency".to_owned(), serde_json::json!(report.currency));
        document.insert("prices".to_owned(), serde_json::json!(report.prices));
    }
    let text = match &refusal {
        Some(refusal) => format!("REFUSED  {}: {}\n", name.display(), harmless(refusal)),
        None => tally.shown(&report, tables),
    };
    Ok(Report { holds: refusal.is_none(), document, text })
}
