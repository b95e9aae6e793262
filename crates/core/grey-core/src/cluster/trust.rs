//! The trust policy of the cluster, and the appraisal of each node's evidence under it.
//!
//! Servers verify evidence and parse policies. The state stores their verdicts, so that every server acts on the same
//! tiers.

use grey_proof::Digest;
use serde::{Deserialize, Serialize};

use super::node_rows::NodeStanding;
use crate::audit::{Audited, Description};
use crate::model::{Answer, AttemptId, Effect, Rejection, TaskId, Tier, WorkerId, limits};
use crate::state::{ClusterKey, ClusterRow, State, Stop, Transaction};

/// Replaces the trust policy. Nodes are appraised under it when they renew their certificates.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetTrustPolicy {
    /// The policy file, at most [`crate::limits::TRUST_POLICY_BYTES`] bytes.
    pub file: Vec<u8>,
    /// Whether the policy has roots of a laboratory.
    pub lab: bool,
}

impl Audited for SetTrustPolicy {
    fn describe(&self, _: &Transaction<'_>) -> Description {
        Description::of_cluster("cluster.trust-policy").with("policy", Digest::of(&self.file))
    }
}

/// The trust policy in force.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrustPolicyRow {
    pub file: Vec<u8>,
    pub lab: bool,
}

impl TrustPolicyRow {
    /// The name of the policy in appraisals.
    pub fn digest(&self) -> Digest {
        Digest::of(&self.file)
    }
}

/// Stores the verdict on a node's evidence, and puts its tier in force.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppraiseNode {
    pub node: Digest,
    pub appraisal: NodeAppraisal,
}

impl Audited for AppraiseNode {
    fn describe(&self, transaction: &Transaction<'_>) -> Description {
        Description::new("node.appraise", transaction.node_name(&self.node))
            .with("tier", self.appraisal.certified_tier())
            .with("claimed", &self.appraisal.claimed)
            .with_some("note", Some(&self.appraisal.note).filter(|note| !note.is_empty()))
    }
}

/// The verdict on a node's evidence.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeAppraisal {
    /// The verified tier. [`Tier::None`] if the evidence was refused: the node gets no tasks.
    pub tier: Tier,
    /// The kind of evidence that the node sent, such as `tdx`.
    pub claimed: String,
    /// Whether the tier rests on a root of a laboratory.
    pub lab: bool,
    /// The digest of the policy; zero for the policy of a cluster without one.
    pub policy: Digest,
    /// Verified facts for people, each with its name.
    pub claims: Vec<(String, String)>,
    /// The reason why evidence was refused or left out; may be empty.
    pub note: String,
    /// The time of the appraisal, milliseconds since 1970.
    pub wall_ms: u64,
    /// The time until which the evidence holds, milliseconds since 1970, if it has such a time.
    pub until_wall_ms: Option<u64>,
}

impl State {
    /// The trust policy, if an operator has set one.
    pub fn trust_policy(&self) -> Option<&TrustPolicyRow> {
        match self.cluster.get(&ClusterKey::TrustPolicy)? {
            ClusterRow::TrustPolicy(row) => Some(row),
            _ => None,
        }
    }

    /// The last verdict on a node's evidence. A node that was admitted below feature level
    /// level 15 has none until it renews its certificate.
    pub fn appraisal_of(&self, node: &Digest) -> Option<&NodeAppraisal> {
        match self.cluster.get(&ClusterKey::Appraisal(*node))? {
            ClusterRow::Appraisal(row) => Some(row),
            _ => None,
        }
    }
}

impl NodeAppraisal {
    /// The name of the tier in the node's certificate and its statements. Evidence under a root of a laboratory shows
    /// there, because its owner can forge it.
    pub fn certified_tier(&self) -> &'static str {
        match self.tier {
            Tier::MeasuredTpm if self.lab => "lab-measured-tpm",
            Tier::HardwareDegraded if self.lab => "lab-hardware-degraded",
            Tier::Hardware if self.lab => "lab-hardware",
            tier => tier.name(),
        }
    }
}

impl Transaction<'_> {
    pub(crate) fn set_trust_policy(&mut self, body: SetTrustPolicy) -> Result<Answer, Stop> {
        let SetTrustPolicy { file, lab } = body;
        check_length("trust policy", file.len(), limits::TRUST_POLICY_BYTES)?;
        self.rows
            .cluster
            .insert(ClusterKey::TrustPolicy, ClusterRow::TrustPolicy(TrustPolicyRow { file, lab }));
        Ok(Answer::Identity)
    }

    pub(crate) fn appraise_node(&mut self, body: AppraiseNode) -> Result<Answer, Stop> {
        check_appraisal(&body.appraisal)?;
        let row = self.node_row(body.node)?;
        if row.standing == NodeStanding::Blocked {
            return Err(Rejection::NotAdmitted("the node is blocked".to_owned()).into());
        }
        row.tier = body.appraisal.tier;
        let admitted = row.standing == NodeStanding::Admitted;
        self.rows.cluster.insert(
            ClusterKey::Appraisal(body.node),
            ClusterRow::Appraisal(Box::new(body.appraisal.clone())),
        );
        if admitted {
            self.set_worker_tier(&body.node, body.appraisal.tier)?;
        }
        Ok(Answer::Identity)
    }

    /// Sets the tier of a node's worker. Attempts that need a higher one are stopped, and their results are refused.
    pub(crate) fn set_worker_tier(&mut self, node: &Digest, tier: Tier) -> Result<(), Stop> {
        let Some((worker, row)) = self.rows.base.workers.iter().find(|(_, row)| row.node == *node) else {
            return Ok(());
        };
        let (worker, fell) = (*worker, tier < row.tier);
        self.worker_mut(worker)?.tier = tier;
        if !fell || self.old_rules().lacks_appraisals() {
            return Ok(());
        }
        let live = self.rows.base.tasks_on(worker).into_iter();
        let held: Vec<(AttemptId, TaskId)> =
            live.map(|(task, live)| (AttemptId { task: *task, epoch: live.epoch }, live.group)).collect();
        for (attempt, group) in held {
            if self.lacks_tier(worker, group)? {
                self.effects.push(Effect::Stop { worker, attempt });
            }
        }
        Ok(())
    }

    /// Whether a worker's tier is lower than a task requires. Only then its results are refused.
    pub(crate) fn lacks_tier(&self, worker: WorkerId, group: TaskId) -> Result<bool, Stop> {
        if self.old_rules().lacks_appraisals() {
            return Ok(false);
        }
        let spec = self.rows.specs.get(&group).ok_or(Stop::Bug("a group without its specification"))?;
        let row = self.rows.workers.get(&worker).ok_or(Stop::Bug("an attempt without its worker"))?;
        // A worker that leaves has the tier `Blocked`, and ends its attempts.
        Ok(row.tier != Tier::Blocked && row.tier < spec.constraints.tier.max(Tier::Software))
    }
}

fn check_length(field: &str, length: usize, limit: usize) -> Result<(), Stop> {
    if length <= limit {
        return Ok(());
    }
    let (field, problem) = (field.to_owned(), "is too long".to_owned());
    Err(Rejection::OutOfBounds { field, problem, limit: limit as u64 }.into())
}

fn check_appraisal(appraisal: &NodeAppraisal) -> Result<(), Stop> {
    let NodeAppraisal { tier, claimed, claims, note, .. } = appraisal;
    if *tier == Tier::Blocked {
        let problem = "must not be `blocked`, which only an operator orders".to_owned();
        return Err(Rejection::OutOfBounds { field: "tier".to_owned(), problem, limit: 0 }.into());
    }
    let texts = claims.iter().map(|(name, value)| name.len().saturating_add(value.len()));
    let bytes = texts.fold(claimed.len().saturating_add(note.len()), usize::saturating_add);
    check_length("appraisal", bytes, limits::APPRAISAL_BYTES)?;
    check_length("claims", claims.len(), limits::APPRAISAL_CLAIMS)
}
