//! A node's link to the servers of its cluster: whom it trusts, its certificate, and their addresses.

use std::sync::Arc;

use grey_proof::Digest;
use grey_trust::{IdentityHandle, TlsIdentity, Trust, client_config};
use tokio::sync::watch;

use super::detours::Detours;
use super::dial::Dialler;
use super::servers::Servers;
use crate::error::NodeError;
use crate::membership::ServerPlace;
use crate::troubles::Troubles;

/// Everything that a node needs to call the servers.
#[derive(Clone)]
pub struct ClusterLink {
    pub trust: Trust,
    /// The node's certificate, which a renewal replaces.
    pub identity: IdentityHandle,
    pub dialler: Dialler,
    pub places: watch::Receiver<Vec<ServerPlace>>,
    /// The conditions that the node sees of itself.
    pub troubles: Troubles,
}

impl ClusterLink {
    /// A link to the `known` servers, and the sender of later lists of servers.
    pub fn new(
        cluster: Digest,
        tls: &TlsIdentity,
        known: Vec<ServerPlace>,
    ) -> Result<(ClusterLink, watch::Sender<Vec<ServerPlace>>), NodeError> {
        let trust = Trust::of_cluster(cluster);
        trust.pin(known.iter().map(|place| place.tls_key));
        let identity = IdentityHandle::new(tls)?;
        let dialler = Dialler::new(Arc::new(client_config(&trust, Some(&identity))?));
        let (found, places) = watch::channel(known);
        Ok((ClusterLink { trust, identity, troubles: dialler.troubles.clone(), dialler, places }, found))
    }

    /// Lets a worker reach a server through the other servers, or through its `configured` addresses.
    pub fn with_detours(mut self, configured: &[impl ToString]) -> Result<ClusterLink, NodeError> {
        let configured = configured.iter().map(ToString::to_string).collect();
        let rotation = usize::try_from(crate::random::seed()? >> 32).unwrap_or(0);
        self.dialler.detours = Some(Arc::new(Detours::new(self.places.clone(), configured, rotation)));
        Ok(self)
    }

    /// A client with connections of its own.
    pub fn servers(&self) -> Servers {
        Servers::new(self.dialler.clone(), self.places.clone())
    }

    /// A client that shows no certificate, so that it also works after the node's has expired.
    pub fn servers_without_certificate(&self) -> Result<Servers, NodeError> {
        let detours = self.dialler.detours.as_ref().map(|detours| Arc::new(detours.without_failures()));
        let dialler = Dialler { detours, ..Dialler::new(Arc::new(client_config(&self.trust, None)?)) };
        Ok(Servers::new(dialler, self.places.clone()))
    }
}
