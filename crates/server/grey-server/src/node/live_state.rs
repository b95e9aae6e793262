//! The replicated state, as one server sees it now.

use std::sync::Arc;

use grey_core::TenantId;
use grey_node::membership::{MembershipView, Role};
use tokio::sync::watch;

use crate::control_client::ControlClient;
use crate::pools::ReportedPools;

/// Reads the state, proposes commands, and knows the place of this server in its cluster.
pub struct LiveState {
    pub control: ControlClient,
    pub role: watch::Receiver<Role>,
    pub membership: watch::Receiver<Arc<MembershipView>>,
    /// This server's number.
    pub server: u64,
    /// Whether this process is the whole cluster.
    pub is_local: bool,
    pub pools: Arc<ReportedPools>,
}

impl LiveState {
    /// The current nodes, tenants and tokens.
    pub fn membership(&self) -> Arc<MembershipView> {
        self.membership.borrow().clone()
    }

    /// Whether this server answers requests that only the leader can answer. The only server of a local cluster always
    /// does.
    pub fn leads(&self) -> bool {
        self.is_local || self.role.borrow().leads
    }

    pub fn tenant_name(&self, id: TenantId) -> String {
        self.membership.borrow().tenant_name(id)
    }

    /// The name of a worker by its identity, while it belongs to the cluster.
    pub fn worker_name(&self, identity: &grey_proof::Digest) -> Option<String> {
        let name = self.membership().node(identity).map(|row| row.name.clone());
        name.or_else(|| self.is_local.then(grey_node::config::host_name))
    }
}
