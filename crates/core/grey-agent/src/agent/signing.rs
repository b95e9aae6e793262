//! The signature over the results of a report.

use grey_core::{ReportedRun, SignedRoot, StatementVersion, report_root};
use grey_proof::{ReportHeader, derive_seed};

use super::Agent;
use crate::error::AgentError;

impl Agent {
    /// Signs the statements of a report. The salt is secret, and each report of each process has its own. So a
    /// restarted worker signs its unreported results again under another one.
    pub(super) fn sign(&self, sequence: u64, runs: &[ReportedRun]) -> Result<Option<SignedRoot>, AgentError> {
        if runs.is_empty() {
            return Ok(None);
        }
        let signer = &self.options.signer;
        let salt =
            derive_seed(&self.options.salt_seed, &format!("salt/{}/{sequence}", self.options.incarnation));
        let version = StatementVersion::V2;
        let root = report_root(signer, version, &salt, runs)?;
        let leaf_count = runs.iter().map(|run| run.finished.tasks.count).fold(0u32, u32::saturating_add);
        let header = ReportHeader {
            cluster: signer.cluster,
            worker_id: signer.node,
            certificate: signer.certificate,
            incarnation: self.options.incarnation,
            sequence,
            leaf_count,
            root,
        };
        let signature = header.sign(&self.key)?.to_vec();
        Ok(Some(SignedRoot { root, salt, signature, version }))
    }
}
