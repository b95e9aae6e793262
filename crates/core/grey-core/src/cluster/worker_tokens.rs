//! Join tokens with terms. They admit one or several workers, and fix their owner, their labels and their tenants.

use std::collections::BTreeSet;

use grey_proof::Digest;
use serde::{Deserialize, Serialize};

use super::join_tokens::JoinTokenRow;
use super::node_rows::{NodeRole, NodeStanding};
use crate::audit::{Audited, Description};
use crate::model::{
    Answer, Rejection, TenantId, Tier, certified_tier, check_labels, check_owner, limits, tagged_fields, tail,
};
use crate::state::{ClusterKey, ClusterRow, FIRST, LAST, State, Stop, Transaction, refuse};

/// The terms on which a token admits workers. A worker cannot change them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkerTerms {
    /// Labels that replace those of the worker with the same key, sorted by key.
    pub labels: Vec<(String, String)>,
    /// The only tenants whose tasks the worker runs, ascending. Empty for all.
    pub tenants: Vec<TenantId>,
    /// The terms come last in every row and command that has them.
    #[serde(with = "tail")]
    pub added: TermsFields,
}

tagged_fields! {
    pub struct TermsFields ends WorkerTerms.added {
        /// The party that controls the worker.
        owner: String = 1, since 36;
        /// The worker keeps none of its own labels.
        exact_labels: () = 2, since 36;
        /// The worker is no instance of a template, so it stays in the cluster while it is lost.
        lasting: () = 3, since 36;
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkerTokenRow {
    pub token: JoinTokenRow,
    /// The number of workers that it can still admit; `None` without a limit.
    pub uses_left: Option<u32>,
    pub terms: WorkerTerms,
}

/// The token with which a worker has joined, and its terms. They outlast the token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkerOrigin {
    pub token: Digest,
    pub terms: WorkerTerms,
}

/// Creates a join token for workers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateWorkerToken {
    pub row: WorkerTokenRow,
}

impl CreateWorkerToken {
    /// Hides [`WithoutTail::tail_level`](crate::model::WithoutTail::tail_level).
    pub(crate) fn tail_level(&self) -> u16 {
        self.row.terms.tail_level()
    }
}

impl Audited for CreateWorkerToken {
    fn describe(&self, transaction: &Transaction<'_>) -> Description {
        let WorkerTokenRow { token, uses_left, terms } = &self.row;
        let listed = |items: Vec<String>| (!items.is_empty()).then(|| items.join(","));
        let tenants = terms.tenants.iter().filter_map(|tenant| transaction.rows.tenants.get(tenant));
        token
            .describe_creation()
            .with("uses", uses_left.map_or_else(|| "unlimited".to_owned(), |uses| uses.to_string()))
            .with_some(
                "labels",
                listed(terms.labels.iter().map(|(key, value)| format!("{key}={value}")).collect()),
            )
            .with_some("tenants", listed(tenants.map(|tenant| tenant.name.to_string()).collect()))
            .with_some("owner", terms.added.owner.as_ref())
            .with_some("exact_labels", terms.added.exact_labels.map(|()| true))
    }
}

/// Revokes a join token if it still exists, and removes the workers that it has admitted. Blocked ones stay blocked.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemoveWorkersOfToken {
    /// Digest of its secret.
    pub id: Digest,
}

impl Audited for RemoveWorkersOfToken {
    fn describe(&self, transaction: &Transaction<'_>) -> Description {
        Description::new("join-token.revoke", format!("join token {}", self.id))
            .with("removed_workers", transaction.rows.base.admitted_by(&self.id).len())
    }
}

impl State {
    /// The uses and the terms of a join token, if it is one for many workers.
    pub fn worker_token(&self, id: &Digest) -> Option<&WorkerTokenRow> {
        match self.cluster.get(&ClusterKey::JoinToken(*id)) {
            Some(ClusterRow::WorkerToken(row)) => Some(row),
            _ => None,
        }
    }

    pub fn origin_of(&self, node: &Digest) -> Option<&WorkerOrigin> {
        match self.cluster.get(&ClusterKey::Origin(*node)) {
            Some(ClusterRow::Origin(origin)) => Some(origin),
            _ => None,
        }
    }

    /// Whether a worker expires after it is lost, like the instances of a template.
    pub fn is_replaceable(&self, node: &Digest) -> bool {
        self.origin_of(node).is_some_and(|origin| origin.terms.added.lasting.is_none())
    }

    /// The owner that the join token of a node has named.
    pub fn owner_of(&self, node: &Digest) -> Option<&str> {
        self.origin_of(node)?.terms.added.owner.as_deref()
    }

    /// The owner of the worker that had this certificate, also if it has left or has joined again under another owner.
    /// `None` also for a certificate that has moved to history.
    pub fn owner_of_certificate(&self, certificate: &Digest) -> Option<String> {
        let (node, envelope) = self.certificate(certificate)?;
        match self.node(node).is_some_and(|row| row.certificates.contains(certificate)) {
            // This spares parsing the certificate.
            true => self.owner_of(node).map(str::to_owned),
            false => certified_tier(Some(envelope)).owner().map(str::to_owned),
        }
    }

    /// The nodes that have joined with such tokens.
    pub fn origins(&self) -> impl Iterator<Item = (&Digest, &WorkerOrigin)> {
        self.cluster.range(ClusterKey::Origin(FIRST)..=ClusterKey::Origin(LAST)).filter_map(|row| match row {
            (ClusterKey::Origin(node), ClusterRow::Origin(origin)) => Some((node, &**origin)),
            _ => None,
        })
    }

    /// The nodes of a token that neither leave nor are blocked.
    pub fn admitted_by(&self, token: &Digest) -> BTreeSet<Digest> {
        let nodes = self
            .origins()
            .filter(|(_, origin)| origin.token == *token)
            .filter_map(|(node, _)| self.node(node));
        nodes.filter(|row| row.standing == NodeStanding::Admitted).map(|row| row.node).collect()
    }
}

impl Transaction<'_> {
    pub(crate) fn create_worker_token(
        &mut self,
        CreateWorkerToken { row }: CreateWorkerToken,
    ) -> Result<Answer, Stop> {
        let WorkerTerms { labels, tenants, added } = &row.terms;
        if row.token.role != NodeRole::Worker {
            return refuse("role", "must be `worker`", 0);
        }
        if row.uses_left == Some(0) {
            return refuse("uses", "must be at least 1", 1);
        }
        check_labels("labels", labels)?;
        added.owner.iter().try_for_each(|owner| check_owner("owner", owner))?;
        if tenants.len() > limits::WORKER_TOKEN_TENANTS || !tenants.is_sorted_by(|one, next| one < next) {
            return refuse("tenants", "are too many, or are not sorted", limits::WORKER_TOKEN_TENANTS as u64);
        }
        if let Some(unknown) = tenants.iter().find(|tenant| !self.rows.tenants.contains(tenant)) {
            return Err(Rejection::UnknownTenant(*unknown).into());
        }
        let key = self.key_of_new_token(&row.token, limits::WORKER_TOKEN_MS)?;
        self.rows.cluster.insert(key, ClusterRow::WorkerToken(Box::new(row)));
        Ok(Answer::Identity)
    }

    /// Counts a use of a join token for a node. The last use removes the token.
    pub(crate) fn use_join_token(&mut self, token: Digest, node: Digest) {
        let key = ClusterKey::JoinToken(token);
        let Some(ClusterRow::WorkerToken(row)) = self.rows.cluster.get_mut(&key) else {
            self.rows.cluster.remove(&key);
            return;
        };
        row.uses_left = row.uses_left.map(|uses| uses.saturating_sub(1));
        let origin = WorkerOrigin { token, terms: row.terms.clone() };
        if row.uses_left == Some(0) {
            self.rows.cluster.remove(&key);
        }
        self.rows.cluster.insert(ClusterKey::Origin(node), ClusterRow::Origin(Box::new(origin)));
    }

    pub(crate) fn remove_workers_of_token(&mut self, body: RemoveWorkersOfToken) -> Result<Answer, Stop> {
        let state = self.rows.base;
        let nodes = state.admitted_by(&body.id);
        for node in &nodes {
            self.node_row(*node)?.standing = NodeStanding::Leaving;
        }
        for (worker, _) in state.workers.iter().filter(|(_, row)| nodes.contains(&row.node)) {
            self.worker_mut(*worker)?.tier = Tier::Blocked;
        }
        self.rows.cluster.remove(&ClusterKey::JoinToken(body.id));
        Ok(Answer::Identity)
    }
}
