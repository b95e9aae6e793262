//! The nodes that a command of `grey node` is for: by name, or by labels and state.

use grey_api::{Client, NodeList, NodeStatus, calls};
use grey_client::error::Error;
use grey_client::units;

#[derive(Clone, Copy, clap::ValueEnum)]
enum NodeState {
    Present,
    Idle,
    Lost,
    Cordoned,
    Quarantined,
    Leaving,
    Blocked,
}

impl NodeState {
    fn holds_for(self, node: &NodeStatus) -> bool {
        let presence = node.presence.as_deref();
        match self {
            NodeState::Present => presence == Some("present"),
            NodeState::Idle => presence == Some("present") && node.held == Some(0),
            // A blocked worker is lost, too. Its removal would lift the block.
            NodeState::Lost => presence == Some("lost") && node.standing != "blocked",
            NodeState::Cordoned => node.cordoned,
            NodeState::Quarantined => node.health.as_deref() == Some("quarantined"),
            NodeState::Leaving => node.standing == "leaving",
            NodeState::Blocked => node.standing == "blocked",
        }
    }
}

/// Conditions for workers.
#[derive(clap::Args)]
pub struct WorkerFilter {
    /// Only workers with this label, such as pool=spot; may be repeated
    #[arg(long = "label", value_parser = units::label, value_name = "KEY=VALUE")]
    labels: Vec<(String, String)>,
    /// Only workers in this state
    #[arg(long, ignore_case = true)]
    state: Option<NodeState>,
}

impl WorkerFilter {
    pub fn is_empty(&self) -> bool {
        self.labels.is_empty() && self.state.is_none()
    }

    /// The workers that meet the conditions. Without conditions, all nodes.
    pub async fn nodes(&self, client: &Client) -> Result<Vec<NodeStatus>, Error> {
        let NodeList { mut nodes } = client.call(calls::list_nodes()).await?;
        nodes.retain(|node| {
            let has = |(key, value): &(String, String)| {
                node.shape.as_ref().is_some_and(|shape| shape.labels.get(key) == Some(value))
            };
            let is_wanted =
                self.labels.iter().all(has) && self.state.is_none_or(|state| state.holds_for(node));
            self.is_empty() || (node.role == "worker" && is_wanted)
        });
        Ok(nodes)
    }
}

/// The nodes of a command.
#[derive(clap::Args)]
pub struct Selection {
    /// Names or identities of nodes; the first digits are enough
    #[arg(value_name = "NODE", required_unless_present_any = ["labels", "state"], conflicts_with_all = ["labels", "state"])]
    nodes: Vec<String>,
    #[command(flatten)]
    filter: WorkerFilter,
}

impl Selection {
    /// The node, if the user has named exactly 1.
    pub fn single(&self) -> Option<&str> {
        match self.nodes.as_slice() {
            [node] => Some(node),
            _ => None,
        }
    }

    /// The names or identities of the nodes.
    pub async fn resolve(&self, client: &Client) -> Result<Vec<String>, Error> {
        if self.filter.is_empty() {
            return Ok(self.nodes.clone());
        }
        Ok(self.filter.nodes(client).await?.into_iter().map(|node| node.id).collect())
    }
}
