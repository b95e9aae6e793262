//! The files that `grey tenant usage` writes for `grey verify`: a bill, or whole proofs.

use std::path::Path;

use bytes::Bytes;
use grey_api::{Call, Client, queries};
use grey_proof::{BillEntry, BillHeader, BillReader, BillWriter, Proof, ProofError};

use crate::Reporter;
use crate::error::Error;
use crate::files::atomic_file::AtomicFile;

/// The request for the first page of a file.
pub type UsageFile = Call<Bytes, queries::UsageProofs>;

/// Writes the bill of a report to a file. Each page has the certificates that it needs, and the file has them once.
pub async fn save_bill(
    client: &Client,
    first: UsageFile,
    name: &Path,
    reporter: &dyn Reporter,
) -> Result<(), Error> {
    let invalid = |error: ProofError| Error::failed(format!("the cluster sent an invalid bill: {error}"));
    let (mut file, mut writer) = (AtomicFile::named(name)?, BillWriter::default());
    let (mut after, mut attempts) = (None::<String>, 0_u64);
    loop {
        let page = client.call(first.clone().after(after.as_deref())).await?;
        let mut lines = page.split(|byte| *byte == b'\n').filter(|line| !line.is_empty());
        let (mut reader, mut written, mut last) = (BillReader::default(), Vec::new(), None);
        if after.is_none() {
            BillHeader::decode(lines.next().unwrap_or_default()).map_err(invalid)?.write(&mut written);
        }
        for line in lines {
            let Some(entry) = reader.read(line).map_err(invalid)? else { continue };
            if let BillEntry::Attempt(proof, _) = &entry {
                (last, attempts) = (Some(proof.place()), attempts + 1);
            }
            writer.write(entry, &mut written);
        }
        file.write(&written)?;
        let Some((report, leaf)) = last else { break };
        after = Some(format!("{report}.{leaf}"));
        reporter.progress(&format!("{attempts} attempt(s)"));
    }
    file.finish()?;
    reporter.note(&format!("{} has {attempts} attempt(s); `grey verify` checks it", name.display()));
    Ok(())
}

/// Writes the proofs behind a report to a file, one per line.
pub async fn save_proofs(
    client: &Client,
    first: UsageFile,
    file: &Path,
    reporter: &dyn Reporter,
) -> Result<(), Error> {
    let proofs = write_proofs(client, first, AtomicFile::named(file)?, reporter).await?;
    let sums = if proofs > 1 { "sums them up" } else { "checks it" };
    reporter.note(&format!("{} has {proofs} proof(s); `grey verify` {sums}", file.display()));
    Ok(())
}

/// Returns the number of proofs.
async fn write_proofs(
    client: &Client,
    first: UsageFile,
    mut file: AtomicFile,
    reporter: &dyn Reporter,
) -> Result<u64, Error> {
    let (mut after, mut proofs) = (None::<String>, 0_u64);
    loop {
        let page = client.call(first.clone().after(after.as_deref())).await?;
        let lines = page.trim_ascii_end();
        let Some(last) = lines.rsplit(|byte| *byte == b'\n').next().filter(|line| !line.is_empty()) else {
            break;
        };
        let last = Proof::decode(last)
            .map_err(|error| Error::failed(format!("the cluster sent an invalid proof: {error}")))?;
        let (report, leaf) = last.place();
        after = Some(format!("{report}.{leaf}"));
        proofs += lines.split(|byte| *byte == b'\n').count() as u64;
        file.write(&page)?;
        reporter.progress(&format!("{proofs} proof(s)"));
    }
    file.finish()?;
    Ok(proofs)
}
