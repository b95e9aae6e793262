//! Fetches SLSA provenance, and the key that verifies it.

use std::path::Path;

use grey_api::{Client, calls};
use grey_proof::Envelope;
use grey_proof::provenance::{MAX_SIGSTORE_SUBJECTS, sigstore_bundle};
use serde_json::Value;

use crate::connection::session::Target;
use crate::error::Error;
use crate::files::reading::digest_of;
use crate::{Reporter, harmless};

/// The key of the named tenant, or of the user's.
pub async fn export_key(client: &Client, named: Option<&str>, target: &Target) -> Result<Vec<u8>, Error> {
    let own = target.tenant().unwrap_or_default();
    Ok(client.call(calls::get_export_key().tenant(named.unwrap_or(&own))).await?.to_vec())
}

/// The export that a user asks for.
pub struct Export<'a> {
    pub task: &'a str,
    /// The output file by which the user has named the task.
    pub file: Option<&'a Path>,
    pub has_commands: bool,
    pub is_sigstore: bool,
}

/// An envelope with its statement.
fn opened(bytes: &[u8]) -> Result<(Envelope, Value), Error> {
    let invalid = |error| Error::failed(format!("the cluster sent an invalid export: {error}"));
    let envelope: Envelope = serde_json::from_slice(bytes).map_err(invalid)?;
    let statement = serde_json::from_slice(&envelope.payload).map_err(invalid)?;
    Ok((envelope, statement))
}

impl Export<'_> {
    pub async fn fetch(&self, client: &Client, reporter: &dyn Reporter) -> Result<Vec<u8>, Error> {
        let call = calls::get_task_slsa(self.task).commands(self.has_commands);
        let bytes = client.call(call.clone()).await?;
        let (mut envelope, mut statement) = opened(&bytes)?;
        let builder = statement["predicate"]["runDetails"]["builder"]["id"].as_str().unwrap_or_default();
        if let Some((_, tenant)) = builder.split_once(":tenant:") {
            let tenant = harmless(tenant);
            reporter
                .note(&format!("`grey cluster export-key --tenant {tenant}` prints the key for this export"));
        }
        if !self.is_sigstore {
            return Ok(bytes.to_vec());
        }
        let subjects = |statement: &Value| statement["subject"].as_array().map_or(0, Vec::len);
        if let Some(file) = self.file
            && subjects(&statement) > MAX_SIGSTORE_SUBJECTS
        {
            let digest = digest_of(file)?.1.to_string();
            (envelope, statement) = opened(&client.call(call.digest(digest.as_str())).await?)?;
            reporter.note(&format!(
                "the export covers only {}, because the task has too many files",
                file.display()
            ));
        }
        let (task, count) = (self.task, subjects(&statement));
        if count > MAX_SIGSTORE_SUBJECTS {
            let message = format!(
                "{task} has {count} output files, and a Sigstore bundle can have {MAX_SIGSTORE_SUBJECTS}"
            );
            return Err(Error::failed(message).hint("export one with --of FILE, or all with --slsa"));
        }
        Ok(sigstore_bundle(&envelope).into_bytes())
    }
}
