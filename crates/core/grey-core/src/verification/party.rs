//! Parties: the workers of one owner, or a single worker without an owner. Results of one party do not confirm one
//! another.

use grey_proof::{Digest, DigestBuilder};

use crate::model::{TaskSpec, TenantId};
use crate::state::State;
use crate::workers::Worker;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Party<'a> {
    Owner(&'a str),
    Node(Digest),
}

impl<'a> Party<'a> {
    pub fn of(node: Digest, owner: Option<&'a str>) -> Party<'a> {
        owner.map_or(Party::Node(node), Party::Owner)
    }

    /// Its entry in the option `avoided_nodes`.
    pub(crate) fn digest(self) -> Digest {
        match self {
            Party::Node(node) => node,
            Party::Owner(name) => {
                let mut hash = DigestBuilder::domain("grey/owner/v1");
                hash.field(name.as_bytes());
                hash.finish()
            }
        }
    }
}

impl Worker {
    pub fn party(&self) -> Party<'_> {
        Party::of(self.node, self.owner())
    }

    /// Whether an ascending list has its node or its owner.
    pub(crate) fn is_among(&self, parties: &[Digest]) -> bool {
        [self.node, self.party().digest()].iter().any(|digest| parties.binary_search(digest).is_ok())
    }
}

impl State {
    /// The workers that may run a task of a tenant, also if they are away at the moment.
    pub fn checkers<'a>(&'a self, tenant: TenantId, spec: &TaskSpec) -> impl Iterator<Item = &'a Worker> {
        let permitted = self.workers.iter().filter(move |(id, _)| self.serves(**id, tenant));
        permitted.map(|(_, worker)| worker).filter(|worker| worker.suits(spec))
    }
}
