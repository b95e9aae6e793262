//! Keys and certificates of a local node, in files that only their owner reads.

use std::path::Path;
use std::sync::Arc;

use grey_core::{Signer, Tier};
use grey_proof::{
    Certificate, Digest, Envelope, Role, RootClass, RootFile, SigningKey, VerifyingKey, derive_seed,
};
use parking_lot::RwLock;
use serde::{Deserialize, Serialize};

use crate::error::NodeError;
use crate::files::{secret, secret_in, write_new};

/// Validity of a local cluster's certificates: 10 years, in milliseconds.
const VALIDITY_MS: u64 = 10 * 365 * 24 * 3_600 * 1_000;
/// A clock that was set back a little must not put executions before their certificate.
const BACKDATED_MS: u64 = 24 * 3_600 * 1_000;

/// The keys and certificates of this node.
pub struct Identity {
    /// The root that verifiers keep.
    pub root: RootFile,
    /// Signs reports.
    worker_seed: [u8; 32],
    /// Signs checkpoints.
    pub server_key: SigningKey,
    pub worker_certificate: Envelope,
    pub server_certificate: Envelope,
    /// The fields that all statements of this node share.
    pub signer: Signer,
    pub worker_key: VerifyingKey,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Certificates {
    worker: Envelope,
    server: Envelope,
}

/// The certificates of a server's key, which are renewed together.
pub struct Certified {
    pub server_certificate: Envelope,
    /// The certificates of the issuing keys that signed it; none if the root did.
    pub issuers: Vec<Envelope>,
}

impl Signing {
    /// The current certificates of the server's key.
    pub fn certified(&self) -> Arc<Certified> {
        self.certified.read().clone()
    }

    /// Replaces the certificates of the server's key.
    pub fn renewed(&self, certified: Arc<Certified>) {
        *self.certified.write() = certified;
    }
}

/// The keys and certificates with which a server signs and builds proofs.
pub struct Signing {
    /// The root that verifiers keep.
    pub root: RootFile,
    pub cluster: Digest,
    /// Signs checkpoints.
    pub server_key: SigningKey,
    pub certified: RwLock<Arc<Certified>>,
    /// The signer and certificate of the worker in the same process. The state has the certificates of other workers.
    pub worker: Option<(Signer, Envelope)>,
}

impl Identity {
    /// The keys and certificates for this node's role as a server.
    pub fn into_signing(self) -> Signing {
        Signing {
            root: self.root,
            cluster: self.signer.cluster,
            server_key: self.server_key,
            certified: RwLock::new(Arc::new(Certified {
                server_certificate: self.server_certificate,
                issuers: Vec::new(),
            })),
            worker: Some((self.signer, self.worker_certificate)),
        }
    }

    /// Opens the identity in `directory`, or creates it.
    pub fn open(directory: &Path, wall_ms: u64) -> Result<Identity, NodeError> {
        let path = directory.join("certificates.json");
        // A new key in place of a lost one would sign results that no certificate vouches for.
        let key =
            |name| if path.exists() { secret_in(&directory.join(name)) } else { secret(directory, name) };
        let root_key = SigningKey::from_seed(key("root.key")?);
        let node_secret = key("node.key")?;
        let worker_seed = derive_seed(&node_secret, "worker");
        let worker_key = SigningKey::from_seed(worker_seed).verifying_key();
        let server_key = SigningKey::from_seed(derive_seed(&node_secret, "server"));
        let cluster = root_key.verifying_key().id();
        let issue = |key: VerifyingKey, role, serial| -> Result<Envelope, NodeError> {
            let not_before_ms = wall_ms.saturating_sub(BACKDATED_MS);
            let certificate = Certificate {
                cluster,
                node_id: key.id(),
                role,
                public_key: key,
                tier: Tier::Software.name().to_owned(),
                serial,
                not_before_ms,
                not_after_ms: not_before_ms.saturating_add(VALIDITY_MS),
            };
            Ok(certificate.sign(&root_key)?)
        };
        let certificates = match std::fs::read(&path) {
            Ok(bytes) => serde_json::from_slice(&bytes).map_err(|error| NodeError::DamagedKey {
                file: path.display().to_string(),
                reason: error.to_string(),
            })?,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                let worker = issue(worker_key, Role::Worker, 1)?;
                let server = issue(server_key.verifying_key(), Role::Server, 2)?;
                let certificates = Certificates { worker, server };
                write_new(
                    directory,
                    "certificates.json",
                    &serde_json::to_vec_pretty(&certificates).unwrap_or_default(),
                )?;
                certificates
            }
            Err(error) => return Err(NodeError::io("read", path.display())(error)),
        };
        let certificate = Certificate::open(&certificates.worker, [&root_key.verifying_key()])?;
        Certificate::open(&certificates.server, [&root_key.verifying_key()])?;
        if certificate.node_id != worker_key.id() {
            let file = directory.join("node.key").display().to_string();
            let reason = "it is not the key of certificates.json, so no proof would verify; restore it from a \
                          copy, or begin with another data directory";
            return Err(NodeError::DamagedKey { file, reason: reason.to_owned() });
        }
        let root = RootFile::new(RootClass::Local, &root_key.verifying_key(), 1);
        if !directory.join("root.json").exists() {
            write_new(directory, "root.json", &root.encode())?;
        }
        let signer = Signer {
            cluster,
            node: worker_key.id(),
            certificate: certificate.id()?,
            tier: "software".into(),
        };
        Ok(Identity {
            root,
            worker_seed,
            server_key,
            worker_certificate: certificates.worker,
            server_certificate: certificates.server,
            signer,
            worker_key,
        })
    }

    pub fn cluster(&self) -> Digest {
        self.signer.cluster
    }

    /// The key that signs reports.
    pub fn report_key(&self) -> SigningKey {
        SigningKey::from_seed(self.worker_seed)
    }
}
