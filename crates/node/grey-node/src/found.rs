//! Founds a cluster: keys, certificates, and the credentials of the first server. It starts no server.

use std::path::{Path, PathBuf};

use grey_core::{EnrolFounder, NewNode, NodeRole, Tier, TokenRole, TokenRow, limits};
use grey_disk::DirectoryLock;
use grey_proof::{Digest, RootClass, SigningKey};
use grey_trust::join::{Accept, ServerAddress};
use grey_trust::{ApiToken, Authority, certificate_request, tls_key_of_seed};
use serde::{Deserialize, Serialize};

use crate::clock::wall_ms;
use crate::config::{ServerConfig, host_name};
use crate::credentials::{CA_FILE, NodeCredentials, certificate_id, node_secret, proof_key, tls_seed};
use crate::error::NodeError;
use crate::files::{secret, write_new};
use crate::format::check_node_directory;
use crate::membership::FOUNDER;
use crate::random::random;

/// The `EnrolFounder` entry, which the first server proposes at its first start.
const FOUNDING_FILE: &str = "founding.json";
/// The first token of the client API, for the operator.
const TOKEN_FILE: &str = "operator.token";
/// The root key. The file may be moved to another machine.
const ROOT_KEY_FILE: &str = "root.key";
/// The serial number of the founder's certificates; the authority's own is 1.
const FOUNDER_SERIAL: u64 = 2;
/// Validity of the first token: a year, in milliseconds.
const TOKEN_MS: u64 = 365 * 24 * 3_600 * 1_000;

/// A cluster that was founded.
#[derive(Debug, Clone)]
pub struct Founded {
    pub cluster: Digest,
    /// The file with the root certificate, for clients.
    pub ca_file: PathBuf,
    /// The file with a token for the operator.
    pub token_file: PathBuf,
    /// The file with the root key. Only a new issuing key and a restore need it, so keep it elsewhere.
    pub root_key_file: PathBuf,
    /// Whether the cluster existed before, and nothing was done.
    pub before: bool,
}

#[derive(Serialize, Deserialize)]
pub struct Founding(EnrolFounder);

impl Founded {
    /// The paths of the files in a directory.
    pub fn in_directory(directory: &Path, cluster: Digest, before: bool) -> Founded {
        Founded {
            cluster,
            ca_file: directory.join(CA_FILE),
            token_file: directory.join(TOKEN_FILE),
            root_key_file: directory.join(ROOT_KEY_FILE),
            before,
        }
    }
}

/// The origin of a first server: a new cluster or a restored one.
pub struct Origin {
    pub authority: Authority,
    pub server: u64,
    /// The serial number of its certificates.
    pub serial: u64,
    pub token_name: &'static str,
    pub made_by: &'static str,
}

/// The first server of a cluster, which no other server admitted, and the operator's token.
pub struct FirstServer {
    pub node: NewNode,
    pub token: TokenRow,
    pub accept: Accept,
    secret: ApiToken,
}

impl FirstServer {
    /// Makes the server's certificates and a token, and stores the issuing key in its directory.
    pub fn make(config: &ServerConfig, origin: Origin) -> Result<FirstServer, NodeError> {
        let Origin { authority, server, serial, token_name, made_by } = origin;
        let directory = config.data_dir.as_path();
        let now_ms = wall_ms();
        let (cluster, node) = (authority.cluster(), node_secret(directory)?);
        let (key, address) = (proof_key(&node, NodeRole::Server), config.advertise.to_string());
        let request = certificate_request(&tls_seed(&node))?;
        let public = key.verifying_key();
        let hosts = [config.advertise.host.clone()];
        let chain = authority.issue_tls(&request, &public.id(), NodeRole::Server, &hosts, serial, now_ms)?;
        let envelope = authority.issue_proof(&public, NodeRole::Server, "software", serial, now_ms)?;
        let json = |envelope| serde_json::to_vec(envelope).unwrap_or_default();
        let certificate = json(&envelope);
        let tls_key = tls_key_of_seed(&tls_seed(&node));
        let secret = ApiToken::new(random()?);
        let node = NewNode {
            node: public.id(),
            public_key: public.to_bytes(),
            tls_key,
            name: config.name.clone(),
            role: NodeRole::Server,
            address: address.clone(),
            tier: Tier::Software,
            evidence: Digest::ZERO,
            serial,
            certificate: (certificate_id(&envelope)?, certificate.clone()),
        };
        let token = TokenRow {
            id: secret.id(),
            name: token_name.to_owned(),
            role: TokenRole::Operator,
            tenant: None,
            expires_wall_ms: now_ms.saturating_add(TOKEN_MS.min(limits::TOKEN_MS)),
            created_wall_ms: now_ms,
            created_by: made_by.to_owned(),
        };
        let accept = Accept {
            cluster,
            server: Some(server),
            tls_chain: chain,
            certificate,
            issuer: json(authority.issuer()),
            servers: vec![ServerAddress { number: server, address, tls_key }],
            tier: Tier::Software,
        };
        NodeCredentials::keep_authority(directory, &authority)?;
        Ok(FirstServer { node, token, accept, secret })
    }

    /// Writes the token into a file for the operator.
    pub fn keep_token(&self, directory: &Path) -> Result<(), NodeError> {
        write_new(directory, TOKEN_FILE, format!("{}\n", self.secret.reveal()).as_bytes())
    }
}

/// Refuses a name or an address that contradicts the founded server. The default name contradicts nothing.
fn must_agree(
    config: &ServerConfig,
    class: RootClass,
    credentials: &NodeCredentials,
) -> Result<(), NodeError> {
    let directory = config.data_dir.as_path();
    let founder = Founding::read(directory)?.map(|founding| founding.node);
    // A server that was restored from a backup has no founding file.
    let address = match &founder {
        Some(founder) => Some(founder.address.clone()),
        None => {
            let own = credentials.servers().into_iter().find(|place| place.number == credentials.number());
            own.map(|own| own.address)
        }
    };
    let name = founder.map(|founder| founder.name).filter(|_| config.name != host_name());
    for (what, founded, asked) in [
        ("name", name, config.name.clone()),
        ("address", address, config.advertise.to_string()),
        ("class", Some(credentials.class().name().to_owned()), class.name().to_owned()),
    ] {
        if let Some(founded) = founded.filter(|founded| *founded != asked) {
            let directory = directory.display().to_string();
            return Err(NodeError::FoundedOtherwise { directory, what, founded, asked });
        }
    }
    Ok(())
}

/// The cluster that was founded in this directory before, if there is one.
fn founded_before(config: &ServerConfig, class: RootClass) -> Result<Option<Founded>, NodeError> {
    let directory = config.data_dir.as_path();
    let Some(credentials) = NodeCredentials::open(directory, NodeRole::Server)? else { return Ok(None) };
    must_agree(config, class, &credentials)?;
    Ok(Some(Founded::in_directory(directory, credentials.cluster(), true)))
}

/// Founds a cluster with its first server in this directory. A repetition changes nothing. Only a cluster of the class
/// `lab` can accept evidence under roots that its operator made.
///
/// # Errors
/// When the directory belongs to another node or cannot be written, or when the cluster exists with another class, or
/// its first server has another name or address than `config`.
pub fn found(config: &ServerConfig, class: RootClass) -> Result<Founded, NodeError> {
    found_with(config, class, None)
}

/// Like [`found`]. A root key that is given is written nowhere.
///
/// # Errors
/// As [`found`].
pub fn found_with(
    config: &ServerConfig,
    class: RootClass,
    root_key: Option<SigningKey>,
) -> Result<Founded, NodeError> {
    let directory = config.data_dir.as_path();
    // Checked without the lock: nothing is written, and the server may be running.
    if let Some(before) = founded_before(config, class)? {
        return Ok(before);
    }
    let _lock = DirectoryLock::take(directory)?;
    check_node_directory(directory)?;
    // Another process may have founded the cluster before this one got the lock.
    if let Some(before) = founded_before(config, class)? {
        return Ok(before);
    }
    let root_key =
        root_key.map_or_else(|| secret(directory, ROOT_KEY_FILE).map(SigningKey::from_seed), Ok)?;
    let authority = Authority::found_as(class, &root_key, random()?, wall_ms())?;
    let cluster = authority.cluster();
    let origin = Origin {
        authority,
        server: FOUNDER,
        serial: FOUNDER_SERIAL,
        token_name: "founder",
        made_by: "grey cluster init",
    };
    let first = FirstServer::make(config, origin)?;
    first.keep_token(directory)?;
    let FirstServer { node, token, accept, .. } = first;
    let founding = Founding(EnrolFounder { node, token, wall_ms: wall_ms() });
    write_new(directory, FOUNDING_FILE, &serde_json::to_vec(&founding).unwrap_or_default())?;
    NodeCredentials::accepted(directory, NodeRole::Server, &accept)?;
    Ok(Founded::in_directory(directory, cluster, false))
}

impl Founding {
    /// The founding entry, if this is the directory of the founder.
    pub fn read(directory: &Path) -> Result<Option<EnrolFounder>, NodeError> {
        let path = directory.join(FOUNDING_FILE);
        match std::fs::read(&path) {
            Ok(bytes) => {
                let read: Result<Founding, _> = serde_json::from_slice(&bytes);
                let damaged = |error: serde_json::Error| NodeError::Damaged {
                    file: path.display().to_string(),
                    reason: error.to_string(),
                };
                read.map(|founding| Some(founding.0)).map_err(damaged)
            }
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(NodeError::io("read", path.display())(error)),
        }
    }
}
