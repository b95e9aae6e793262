//! The credentials of a node: its secret, its certificates, and the last known addresses of the servers.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use grey_core::NodeRole;
use grey_proof::{Digest, Envelope, RootClass, RootFile, SigningKey, derive_seed};
use grey_trust::join::Accept;
use grey_trust::{Authority, IdentityHandle, TlsIdentity, class_of_root, pem, root_of_chain};
use parking_lot::RwLock;
use serde::{Deserialize, Serialize};

use super::issuing::certificate_id;
use super::local_identity::{Certified, Signing};
use crate::clock::wall_ms;
use crate::error::NodeError;
use crate::files::{secret, sync_directory, write_new};
use crate::membership::ServerPlace;

pub const NODE_FILE: &str = "node.json";
pub const NODE_KEY_FILE: &str = "node.key";
const TLS_FILE: &str = "tls.chain";
const AUTHORITY_FILE: &str = "authority.key";
/// The next issuing key, before it is current.
const NEXT_AUTHORITY_FILE: &str = "authority.next";
/// The cluster's root certificates, for clients.
pub const CA_FILE: &str = "ca.pem";
/// The second root alone. Browsers import only the first certificate of a file, and none with an Ed25519 key.
const BROWSER_CA_FILE: &str = "browser-ca.pem";
const ROOT_FILE: &str = "root.json";

/// A server, as it was last known.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Known {
    number: u64,
    address: String,
    tls_key: Digest,
}

/// The content of `node.json`.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct NodeFile {
    cluster: Digest,
    role: String,
    server: Option<u64>,
    certificate: Envelope,
    issuer: Envelope,
    servers: Vec<Known>,
}

/// The credentials of a node.
pub struct NodeCredentials {
    directory: PathBuf,
    role: NodeRole,
    secret: [u8; 32],
    file: NodeFile,
    pub tls: TlsIdentity,
}

fn damaged(path: &Path) -> impl FnOnce(String) -> NodeError + '_ {
    |reason| NodeError::Damaged { file: path.display().to_string(), reason }
}

fn read(path: &Path) -> Result<Option<Vec<u8>>, NodeError> {
    match std::fs::read(path) {
        Ok(bytes) => Ok(Some(bytes)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(NodeError::io("read", path.display())(error)),
    }
}

pub fn tls_seed(secret: &[u8; 32]) -> [u8; 32] {
    derive_seed(secret, "tls")
}

pub fn proof_key(secret: &[u8; 32], role: NodeRole) -> SigningKey {
    SigningKey::from_seed(derive_seed(secret, role.name()))
}

/// Writes the root certificates that clients trust: the cluster's, and the one for clients without Ed25519 if the server
/// has an issuing key that issues them certificates.
pub(crate) fn keep_roots(
    directory: &Path,
    root: &[u8],
    authority: Option<&Authority>,
) -> Result<(), NodeError> {
    let p256_root = authority.map(Authority::p256_root_pem).transpose()?;
    let roots = pem(root) + p256_root.as_deref().unwrap_or_default();
    for (name, content) in [(CA_FILE, Some(roots)), (BROWSER_CA_FILE, p256_root)] {
        if let Some(content) = content
            && read(&directory.join(name))?.as_deref() != Some(content.as_bytes())
        {
            write_new(directory, name, content.as_bytes())?;
        }
    }
    Ok(())
}

/// The secret of the node in this directory. It is created for a node that has not joined yet.
pub fn node_secret(directory: &Path) -> Result<[u8; 32], NodeError> {
    let path = directory.join(NODE_KEY_FILE);
    if directory.join(NODE_FILE).exists() && read(&path)?.is_none() {
        // With a new key, the node would start and then fail every handshake.
        let reason =
            "it is missing; restore it from a copy, or remove the node and join with an empty directory";
        return Err(damaged(&path)(reason.to_owned()));
    }
    secret(directory, NODE_KEY_FILE)
}

impl NodeCredentials {
    /// Reads the credentials in a directory; none where the node has not joined a cluster yet.
    pub fn open(directory: &Path, role: NodeRole) -> Result<Option<NodeCredentials>, NodeError> {
        let path = directory.join(NODE_FILE);
        let Some(bytes) = read(&path)? else { return Ok(None) };
        let file: NodeFile =
            serde_json::from_slice(&bytes).map_err(|error| damaged(&path)(error.to_string()))?;
        if file.role != role.name() {
            let found = if role == NodeRole::Server { "worker" } else { "server" };
            let directory = directory.display().to_string();
            return Err(NodeError::AnotherKind { directory, found, expected: role.name() });
        }
        let secret = node_secret(directory)?;
        let path = directory.join(TLS_FILE);
        let bytes = read(&path)?.ok_or_else(|| damaged(&path)("it is missing".to_owned()))?;
        let tls = TlsIdentity::decode(tls_seed(&secret), &bytes)
            .map_err(|error| damaged(&path)(error.to_string()))?;
        Ok(Some(NodeCredentials { directory: directory.to_path_buf(), role, secret, file, tls }))
    }

    /// Stores the credentials of an admitted node. Without `node.json`, which is written last, the others do not count.
    pub fn accepted(directory: &Path, role: NodeRole, accept: &Accept) -> Result<NodeCredentials, NodeError> {
        let credentials = NodeCredentials::of(directory, role, node_secret(directory)?, accept)?;
        credentials.write()?;
        Ok(credentials)
    }

    /// The credentials from an accept message. They are not on the disk yet.
    fn of(
        directory: &Path,
        role: NodeRole,
        secret: [u8; 32],
        accept: &Accept,
    ) -> Result<NodeCredentials, NodeError> {
        let parse = |bytes: &[u8]| -> Result<Envelope, NodeError> {
            serde_json::from_slice(bytes)
                .map_err(|error| damaged(&directory.join(NODE_FILE))(error.to_string()))
        };
        let servers = accept.servers.iter().map(|server| Known {
            number: server.number,
            address: server.address.clone(),
            tls_key: server.tls_key,
        });
        let file = NodeFile {
            cluster: accept.cluster,
            role: role.name().to_owned(),
            server: accept.server,
            certificate: parse(&accept.certificate)?,
            issuer: parse(&accept.issuer)?,
            servers: servers.collect(),
        };
        root_of_chain(&accept.tls_chain, &accept.cluster)?;
        let tls = TlsIdentity::new(tls_seed(&secret), accept.tls_chain.clone(), wall_ms());
        Ok(NodeCredentials { directory: directory.to_path_buf(), role, secret, file, tls })
    }

    /// Replaces the credentials with renewed ones. They are in use before [`NodeCredentials::write`] stores them, because the
    /// cluster already counts on them.
    pub fn renewed(&mut self, accept: &Accept) -> Result<(), NodeError> {
        let next = NodeCredentials::of(&self.directory, self.role, self.secret, accept)?;
        // An unusable certificate must not replace a usable one, least of all on the disk.
        IdentityHandle::new(&next.tls)?;
        *self = next;
        Ok(())
    }

    /// Writes the credentials to the disk, `node.json` last.
    pub fn write(&self) -> Result<(), NodeError> {
        let root_certificate = self.tls.root().unwrap_or_default();
        let root = root_of_chain(&[root_certificate.to_vec()], &self.file.cluster)?;
        let root_file = RootFile::new(self.class(), &root, 1);
        write_new(&self.directory, ROOT_FILE, &root_file.encode())?;
        // A running server keeps this file itself, because it depends on the issuing key.
        if self.role == NodeRole::Worker || !self.directory.join(CA_FILE).exists() {
            keep_roots(&self.directory, root_certificate, self.authority()?.as_ref())?;
        }
        write_new(&self.directory, TLS_FILE, &self.tls.encode())?;
        self.write_file()
    }

    fn write_file(&self) -> Result<(), NodeError> {
        let bytes = serde_json::to_vec_pretty(&self.file).unwrap_or_default();
        write_new(&self.directory, NODE_FILE, &bytes)
    }

    /// Stores the addresses of the servers for the next start.
    pub fn know(&mut self, servers: &[ServerPlace]) -> Result<(), NodeError> {
        let known = servers.iter().map(|place| Known {
            number: place.number,
            address: place.address.clone(),
            tls_key: place.tls_key,
        });
        self.file.servers = known.collect();
        self.write_file()
    }

    pub fn cluster(&self) -> Digest {
        self.file.cluster
    }

    /// The cluster's class, from its root certificate.
    pub fn class(&self) -> RootClass {
        class_of_root(self.tls.root().unwrap_or_default())
    }

    /// The server's number; 0 for a worker.
    pub fn number(&self) -> u64 {
        self.file.server.unwrap_or(0)
    }

    pub fn servers(&self) -> Vec<ServerPlace> {
        let place = |known: &Known| ServerPlace {
            number: known.number,
            address: known.address.clone(),
            tls_key: known.tls_key,
        };
        self.file.servers.iter().map(place).collect()
    }

    /// The key that signs a worker's statements, or a server's checkpoints.
    pub fn proof_key(&self) -> SigningKey {
        proof_key(&self.secret, self.role)
    }

    /// The certificate of its proof key.
    pub fn certificate(&self) -> &Envelope {
        &self.file.certificate
    }

    /// The certificate of its proof key, with that of the issuing key that signed it.
    pub fn certified(&self) -> Arc<Certified> {
        let (server_certificate, issuers) = (self.file.certificate.clone(), vec![self.file.issuer.clone()]);
        Arc::new(Certified { server_certificate, issuers })
    }

    /// The digest of the certificate of the issuing key that signed its certificates.
    pub fn issuer(&self) -> Result<Digest, NodeError> {
        certificate_id(&self.file.issuer)
    }

    /// The keys and certificates with which a server signs.
    pub fn signing(&self) -> Result<Signing, NodeError> {
        let path = self.directory.join(ROOT_FILE);
        let bytes = std::fs::read(&path).map_err(NodeError::io("read", path.display()))?;
        Ok(Signing {
            root: RootFile::decode(&bytes)?,
            cluster: self.cluster(),
            server_key: self.proof_key(),
            certified: RwLock::new(self.certified()),
            worker: None,
        })
    }

    /// The current issuing key, if this server has it.
    pub fn authority(&self) -> Result<Option<Authority>, NodeError> {
        self.authority_in(AUTHORITY_FILE)
    }

    /// The next issuing key, if this server has it.
    pub(crate) fn next_authority(&self) -> Result<Option<Authority>, NodeError> {
        self.authority_in(NEXT_AUTHORITY_FILE)
    }

    fn authority_in(&self, name: &str) -> Result<Option<Authority>, NodeError> {
        let path = self.directory.join(name);
        let Some(bytes) = read(&path)? else { return Ok(None) };
        let authority = Authority::decode(&bytes, &self.cluster());
        authority.map(Some).map_err(|error| damaged(&path)(error.to_string()))
    }

    /// Stores the current issuing key.
    pub(crate) fn keep_authority(directory: &Path, authority: &Authority) -> Result<(), NodeError> {
        write_new(directory, AUTHORITY_FILE, &authority.encode())
    }

    /// Stores the next issuing key.
    pub(crate) fn keep_next_authority(directory: &Path, authority: &Authority) -> Result<(), NodeError> {
        write_new(directory, NEXT_AUTHORITY_FILE, &authority.encode())
    }

    /// Makes the next issuing key the current one, durably.
    pub(crate) fn adopt_authority(directory: &Path) -> Result<(), NodeError> {
        let (from, to) = (directory.join(NEXT_AUTHORITY_FILE), directory.join(AUTHORITY_FILE));
        std::fs::rename(from, &to).map_err(NodeError::io("write", to.display()))?;
        sync_directory(directory)
    }

    /// Removes the next issuing key, durably.
    pub(crate) fn drop_next_authority(directory: &Path) -> Result<(), NodeError> {
        let path = directory.join(NEXT_AUTHORITY_FILE);
        match std::fs::remove_file(&path) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                Err(NodeError::io("remove", path.display())(error))
            }
            _ => sync_directory(directory),
        }
    }

    pub fn directory(&self) -> &Path {
        &self.directory
    }
}
