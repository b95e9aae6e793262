//! The move of a cluster's only server to another address.

use grey_proof::Digest;
use serde::{Deserialize, Serialize};

use super::{NodeRole, check_address};
use crate::audit::{Audited, Description};
use crate::model::Answer;
use crate::state::{Stop, Transaction, refuse};

/// Changes the address of a server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetNodeAddress {
    pub node: Digest,
    /// Host and port.
    pub address: String,
}

impl Audited for SetNodeAddress {
    fn describe(&self, transaction: &Transaction<'_>) -> Description {
        Description::new("node.address", transaction.node_name(&self.node)).with("address", &self.address)
    }
}

impl Transaction<'_> {
    pub(crate) fn set_node_address(&mut self, body: SetNodeAddress) -> Result<Answer, Stop> {
        check_address(&body.address)?;
        let row = self.node_row(body.node)?;
        if row.role != NodeRole::Server {
            return refuse("address", "is only for servers", 0);
        }
        row.address = body.address;
        Ok(Answer::Identity)
    }
}
