//! The attachments of a bundle: the commit and the data sets of its job, and the documents of its images and builds.

use std::collections::{BTreeMap, BTreeSet};

use grey_api::{Client, calls};
use grey_proof::Digest;
use grey_proof::provenance::BundleWriter;
use grey_request::DataName;

use super::producer::if_known;
use crate::error::Error;
use crate::files::commit;
use crate::files::commit::{Claim, Files};
use crate::files::registry::documents;
use crate::{NoticeKind, Reporter, harmless};

/// A line of a bundle has 16 MiB, and JSON may double each byte of a document.
const MAX_DOCUMENT_BYTES: usize = 7 << 20;

/// The attachment with the versions of the data sets that a job had, separated by spaces.
pub const DATA_ATTACHMENT: &str = "data";

/// The line with a job's data sets, if it has any.
pub(super) fn of_data(labels: &BTreeMap<String, String>) -> Vec<u8> {
    let mut line = Vec::new();
    let names = Vec::from_iter(DataName::of_labels(labels).iter().map(DataName::to_string));
    if !names.is_empty() {
        BundleWriter::attachment(DATA_ATTACHMENT, &names.join(" "), &mut line);
    }
    line
}

/// The line with a job's commit, if it has one.
pub(super) fn of_commit(labels: &BTreeMap<String, String>) -> Vec<u8> {
    let mut line = Vec::new();
    if let Some((claim, _)) = Claim::of_labels(labels) {
        BundleWriter::attachment(commit::ATTACHMENT, &claim.to_string(), &mut line);
    }
    line
}

/// Names that commit. Warns if a clean clone lacks files of the job.
pub(super) fn note_commit(labels: &BTreeMap<String, String>, reporter: &dyn Reporter) {
    let Some((claim, differences)) = Claim::of_labels(labels) else { return };
    let commit = &claim.commit;
    match claim.files {
        Files::Same => reporter.note(&format!("the job's files are those of commit {commit}")),
        Files::SameInputs => reporter.notify(NoticeKind::WeakEvidence, &format!("warning: commit {commit} has the job's inputs, but a reader also needs a task file for it; `grey job publish` writes one")),
        Files::Differ => reporter.notify(NoticeKind::WeakEvidence, &format!(
            "warning: a clean clone will not verify, because the job's files differed from commit {commit}: {}. \
             Commit or remove them and submit again, or give them to the reader",
            harmless(differences)
        )),
    }
}

/// A blob of at most `max_bytes`. The inner `None` stands for a larger one.
async fn stored(client: &Client, digest: Digest, max_bytes: usize) -> Result<Option<Option<Vec<u8>>>, Error> {
    let Some(mut body) = if_known(client.open(calls::get_blob(&digest.to_string())).await)? else {
        return Ok(None);
    };
    let mut bytes = Vec::new();
    while let Some(piece) = body.next().await? {
        bytes.extend_from_slice(&piece);
        if bytes.len() > max_bytes {
            return Ok(Some(None));
        }
    }
    Ok(Some(Some(bytes)))
}

/// The lines with the settings and the reports of builds.
pub(super) async fn of_builds(
    client: &Client,
    digests: &BTreeSet<Digest>,
    reporter: &dyn Reporter,
) -> Result<Vec<u8>, Error> {
    let mut lines = Vec::new();
    for digest in digests {
        match stored(client, *digest, MAX_DOCUMENT_BYTES)
            .await?
            .flatten()
            .and_then(|bytes| String::from_utf8(bytes).ok())
        {
            Some(text) => BundleWriter::attachment(&documents::name_of(*digest), &text, &mut lines),
            None => {
                reporter.notify(
                    NoticeKind::WeakEvidence,
                    "warning: the settings of a build have expired or are too large, so a reader cannot check the \
                     packages; submit the job again, and export that",
                );
                break;
            }
        }
    }
    Ok(lines)
}

/// The documents in the cluster's copy of an image's archive, if that stands for an image of a registry.
async fn stored_documents(client: &Client, archive: Digest) -> Result<Option<Vec<String>>, Error> {
    let found = stored(client, archive, documents::MAX_ARCHIVE_BYTES).await?;
    Ok(found.map_or(Some(Vec::new()), |bytes| documents::of_archive(&bytes?)))
}

/// The lines with the documents of the images that have these archives.
pub(super) async fn of_images(
    client: &Client,
    archives: &BTreeSet<Digest>,
    reporter: &dyn Reporter,
) -> Result<Vec<u8>, Error> {
    let (mut named, mut lines) = (BTreeMap::new(), Vec::new());
    for archive in archives {
        let mut texts = documents::recall(*archive);
        if texts.is_empty()
            && let Some(stored) = stored_documents(client, *archive).await?
        {
            reporter.notify(
                NoticeKind::WeakEvidence,
                "warning: this machine has not pulled an image of the job, so a reader may need its registry; \
                 run `grey image upload NAME@sha256:DIGEST`, and export again",
            );
            texts = stored;
        }
        named.extend(texts.into_iter().map(|text| (documents::name_of(Digest::of(text.as_bytes())), text)));
    }
    named.iter().for_each(|(name, text)| BundleWriter::attachment(name, text, &mut lines));
    Ok(lines)
}
