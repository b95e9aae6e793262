//! Builds proofs from history. The worker signed the same statements, and the same function rebuilds them.

use std::sync::Arc;

use grey_api::{ErrorCode, Problem};
use grey_core::{
    ReportRecord, Signer, State, StatementVersion, VerdictLeaf, certified_tier, leaves, report_header,
    statement,
};
use grey_node::credentials::{Issuing, Signing};
use grey_node::membership::MembershipView;
use grey_proof::provenance::ManifestSalts;
use grey_proof::{
    BUNDLE_TYPE, BUNDLE_TYPE_V2, BundledLeaf, BundledLog, Certificate, Digest, Envelope, LeafSalts, LogEntry,
    LoggedVerdict, MerkleTree, Proof, ProofBundle, ReportHeader, ResultManifest, SigningKey, leaf_hash,
    leaf_salt, log_inclusion_path, report_digest, verify_inclusion,
};
use grey_store::TreeFile;
use tokio::sync::watch;

use super::cosign_client::{Checkpoint, Cosigners, alone, current_log};
use crate::control_client::ControlClient;
use crate::history::records::Records;
use crate::history::reports::run_of;
use crate::problems::unreadable;

/// The state, keys and certificates from which this server builds proofs.
pub struct Prover {
    pub control: ControlClient,
    pub membership: watch::Receiver<Arc<MembershipView>>,
    pub signing: Arc<Signing>,
    /// Issues certificates; `None` in a local cluster.
    pub issuing: Option<Arc<Issuing>>,
    pub tree: TreeFile,
    pub records: Records,
    /// The servers that sign the log's checkpoints with this one; `None` in a local cluster.
    pub(crate) cosigners: Option<Cosigners>,
}

impl Prover {
    /// The key that signs a tenant's provenance for other tools. They check only the key, so no tenants share one.
    pub fn export_key(&self, tenant: &str) -> Result<SigningKey, Problem> {
        Ok(SigningKey::from_seed(self.export_secret()?.derive_seed(&format!("tenant/{tenant}"))))
    }

    fn export_secret(&self) -> Result<SigningKey, Problem> {
        let Some(issuing) = &self.issuing else {
            return Ok(SigningKey::from_seed(self.signing.server_key.derive_seed("export")));
        };
        let key = issuing.with(issuing.named(), grey_trust::Authority::export_key);
        key.map_err(|reason| Problem::new(ErrorCode::Unavailable, reason).retry_after_ms(1_000))
    }

    /// A signed checkpoint that covers a position of the log.
    pub async fn checkpoint(&self, position: u64) -> Result<Arc<Checkpoint>, Problem> {
        match &self.cosigners {
            None => Ok(alone(self, &current_log(self).await?)),
            Some(cosigners) => cosigners.checkpoint(self, position).await,
        }
    }

    /// The path from a leaf with these bytes to the root of a checkpoint.
    fn path(&self, position: u64, bytes: &[u8], checkpoint: &Checkpoint) -> Result<Vec<Digest>, Problem> {
        let path = log_inclusion_path(position, checkpoint.size, |hash| self.tree.read(hash));
        let path = path.map_err(|error| unreadable(&error))?;
        let path = path.ok_or_else(|| broken("the log does not contain the record"))?;
        if !verify_inclusion(&leaf_hash(bytes), position, checkpoint.size, &path, &checkpoint.root) {
            return Err(broken("tree.hashes is damaged: its hashes do not match the log's root"));
        }
        Ok(path)
    }
}

fn broken(what: &str) -> Problem {
    Problem::new(ErrorCode::Internal, format!("the proof cannot be built: {what}"))
}

/// The signer of a report, and the certificate that the report names.
pub(crate) async fn certified(
    prover: &Prover,
    by: Digest,
    id: Digest,
) -> Result<(Signer, Envelope), Problem> {
    if let Some((signer, certificate)) = &prover.signing.worker {
        return if (by, id) == (signer.node, signer.certificate) {
            Ok((*signer, certificate.clone()))
        } else {
            Err(broken("the report names a certificate that this node does not have"))
        };
    }
    let in_state = move |state: &State| state.certificate(&id).map(|(node, bytes)| (*node, bytes.to_vec()));
    let found = match prover.control.find_live(in_state).await? {
        None => prover.records.certificate(&id)?.map(|record| (record.node, record.bytes)),
        found => found,
    };
    let found = found.filter(|(node, _)| *node == by);
    let (_, bytes) = found.ok_or_else(|| broken("the cluster no longer has the report's certificate"))?;
    let certificate = serde_json::from_slice(&bytes).map_err(|error| broken(&error.to_string()))?;
    Ok((
        Signer {
            cluster: prover.signing.cluster,
            node: by,
            certificate: id,
            tier: certified_tier(Some(&bytes)),
        },
        certificate,
    ))
}

/// All issuing certificates that this server has, current and earlier: those behind its own certificate, that of its
/// issuing key, and those of the state.
pub(crate) fn issuers(prover: &Prover) -> Vec<Envelope> {
    let membership = prover.membership.borrow().clone();
    let kept = membership.issuers.iter().filter_map(|bytes| serde_json::from_slice(bytes).ok());
    let held = prover.issuing.iter().filter_map(|issuing| issuing.certificate());
    let mut found: Vec<Envelope> = Vec::new();
    for issuer in prover.signing.certified().issuers.iter().cloned().chain(held).chain(kept) {
        if !found.contains(&issuer) {
            found.push(issuer);
        }
    }
    found
}

/// The issuers that signed one of these certificates. Verifiers accept a limited number of issuers.
pub(crate) fn needed(mut issuers: Vec<Envelope>, certificates: &[&Envelope]) -> Vec<Envelope> {
    issuers.retain(|issuer| {
        let Ok(issuer) = Certificate::decode(&issuer.payload) else { return false };
        let mut opened = certificates.iter().map(|one| Certificate::open(one, [&issuer.public_key]));
        opened.any(|opened| opened.is_ok())
    });
    issuers
}

/// The leaves of the report that a worker has signed.
pub(crate) fn leaves_of(signer: &Signer, report: &ReportRecord) -> Result<Vec<Digest>, Problem> {
    match &report.added.reused {
        Some(reused) => Ok(reused.leaves.clone()),
        None => leaves(signer, report.signed.version, &report.signed.salt, &report.runs)
            .map_err(|error| broken(&error.to_string())),
    }
}

/// The part of a proof that all attempts of a report share, under a recent checkpoint of the log.
pub struct ReportProof {
    report: Arc<ReportRecord>,
    signer: Signer,
    certificate: Envelope,
    issuers: Vec<Envelope>,
    header: ReportHeader,
    /// The tree over the statements.
    tree: MerkleTree,
    log: BundledLog,
    checkpoint: Arc<Checkpoint>,
}

impl ReportProof {
    pub async fn of(prover: &Prover, report: Arc<ReportRecord>) -> Result<ReportProof, Problem> {
        ReportProof::covering(prover, report, &[]).await
    }

    /// Like [`ReportProof::of`], under a checkpoint that also covers some verdicts.
    pub(super) async fn covering(
        prover: &Prover,
        report: Arc<ReportRecord>,
        verdicts: &[VerdictLeaf],
    ) -> Result<ReportProof, Problem> {
        let (signer, certificate) = certified(prover, report.node, report.certificate).await?;
        let leaves = leaves_of(&signer, &report)?;
        let leaf_count = u32::try_from(leaves.len()).map_err(|_| broken("the report has too many leaves"))?;
        let header = report_header(prover.signing.cluster, &report, leaf_count);
        let digest =
            report_digest(&header, &report.signed.signature).map_err(|error| broken(&error.to_string()))?;
        let entry = LogEntry {
            report_digest: digest,
            term: report.term,
            index: report.index,
            refused: report.refused.clone(),
        };
        let last = verdicts.iter().map(|leaf| leaf.position).fold(report.position, u64::max);
        let checkpoint = prover.checkpoint(last).await?;
        let bytes = entry.encode_v1().map_err(|error| broken(&error.to_string()))?;
        let log_path = prover.path(report.position, &bytes, &checkpoint)?;
        let mut issuers = needed(issuers(prover), &[&certificate]);
        let others = checkpoint.issuers.iter().filter(|one| !issuers.contains(one)).cloned();
        issuers.extend(others.collect::<Vec<_>>());
        let log = BundledLog {
            entry,
            position: report.position,
            path: log_path,
            checkpoint: checkpoint.note.clone(),
            servers: checkpoint.servers.clone(),
        };
        let tree = MerkleTree::new(leaves);
        Ok(ReportProof { report, signer, certificate, issuers, header, tree, log, checkpoint })
    }

    pub(super) fn covers(&self, verdicts: &[VerdictLeaf]) -> bool {
        verdicts.iter().all(|leaf| leaf.position < self.checkpoint.size)
    }

    /// The proof of the attempt with this leaf, with those of its task's verdicts that are about it.
    pub(super) fn judged(
        &self,
        prover: &Prover,
        leaf: u32,
        verdicts: &[VerdictLeaf],
    ) -> Result<Proof, Problem> {
        let (proof, mut logged) = (self.attempt(leaf)?, Vec::new());
        for (position, record) in verdicts.iter().map(|verdict| (verdict.position, verdict.record())) {
            if record.subjects().any(|subject| subject.is_of(&proof.claims())) {
                let bytes = record.encode().map_err(|error| broken(&error.to_string()))?;
                logged.push(LoggedVerdict {
                    path: prover.path(position, &bytes, &self.checkpoint)?,
                    record,
                    position,
                });
            }
        }
        Ok(proof.with_verdicts(logged))
    }

    /// The proof of the attempt with this leaf, without verdicts. It serves as a proof of usage.
    pub fn attempt(&self, leaf: u32) -> Result<Proof, Problem> {
        let (run, offset) =
            run_of(&self.report, leaf).ok_or_else(|| broken("the report does not contain the attempt"))?;
        let origin = self.report.origin(leaf);
        let as_signed = origin.map(|origin| {
            let mut run = run.clone();
            (run.finished.tasks.first, run.finished.epoch) = (origin.attempt.task, origin.attempt.epoch);
            run.context.iter_mut().for_each(|context| context.job = origin.job);
            run
        });
        let (run, leaf) = (as_signed.as_ref().unwrap_or(run), origin.map_or(leaf, |origin| origin.leaf));
        let context =
            run.context.as_ref().ok_or_else(|| broken("the report does not know the attempt's task"))?;
        let unwritten = || broken("the statement cannot be written");
        let result = run.finished.result.manifest();
        let salt = &self.report.signed.salt;
        match self.report.signed.version {
            StatementVersion::V1 => {
                let statement = statement(&self.signer, context, &run.finished, offset);
                let statement = statement.ok_or_else(unwritten)?;
                self.bundle(BUNDLE_TYPE, statement, result, (leaf, Digest(leaf_salt(salt, leaf))))
                    .map(Proof::V1)
            }
            StatementVersion::V2 => {
                let statement = self.signer.statement_v2((salt, leaf), context, &run.finished, offset);
                let salt = match run.finished.manifests.get(offset as usize) {
                    Some(manifest) => ManifestSalts::of(salt, leaf).seal(manifest).leaf_salt(),
                    None => LeafSalts::of(salt, leaf).statement,
                };
                self.bundle(BUNDLE_TYPE_V2, statement.ok_or_else(unwritten)?, result, (leaf, salt))
                    .map(Proof::V2)
            }
        }
    }

    fn bundle<S, T>(
        &self,
        kind: &str,
        statement: S,
        result: ResultManifest,
        (index, salt): (u32, T),
    ) -> Result<ProofBundle<S, T>, Problem> {
        let path = self.tree.path(index as usize).ok_or_else(|| broken("the leaf is missing"))?;
        Ok(ProofBundle {
            kind: kind.to_owned(),
            statement,
            result,
            leaf: BundledLeaf { index, salt, path },
            report: self.header.clone(),
            signature: self.report.signed.signature.clone(),
            issuers: self.issuers.clone(),
            certificate: self.certificate.clone(),
            log: self.log.clone(),
            verdicts: Vec::new(),
        })
    }
}

#[cfg(test)]
mod tests {
    use grey_core::NodeRole;
    use grey_proof::SigningKey;
    use grey_trust::Authority;

    use super::*;

    #[test]
    fn proof_includes_issuers_of_its_own_certificates_only() {
        let root = SigningKey::from_seed([1; 32]);
        let key = SigningKey::from_seed([2; 32]).verifying_key();
        let authorities: Vec<Authority> =
            (10..22).map(|seed| Authority::found(&root, [seed; 32], 1).unwrap()).collect();
        let issue =
            |number: usize, role| authorities[number].issue_proof(&key, role, "software", 1, 1).unwrap();
        let (worker, server) = (issue(3, NodeRole::Worker), issue(7, NodeRole::Server));
        let all: Vec<Envelope> = authorities.iter().map(|authority| authority.issuer().clone()).collect();
        assert_eq!(needed(all.clone(), &[&worker, &server]), [all[3].clone(), all[7].clone()]);
        let same = issue(3, NodeRole::Server);
        assert_eq!(needed(all.clone(), &[&worker, &same]), [all[3].clone()]);
        let by_the_root = Certificate::decode(&worker.payload).unwrap().sign(&root).unwrap();
        assert!(needed(all, &[&by_the_root, &by_the_root]).is_empty());
    }
}
