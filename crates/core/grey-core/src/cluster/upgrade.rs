//! Versions of servers, and the feature level in force.

use grey_proof::Digest;
use serde::{Deserialize, Serialize};

use super::node_rows::{NodeRole, NodeRow, NodeStanding};
use crate::audit::{Audited, Description};
use crate::model::{
    Answer, NEWEST_FEATURE_LEVEL, OLDEST_FEATURE_LEVEL, OLDEST_SERVED_LEVEL, Rejection, draft_of, limits,
    tagged_fields, tail,
};
use crate::state::{ClusterKey, ClusterRow, State, Stop, Transaction};
use crate::table::{KeyedTable, numbered_keys};

/// The version of a node, as the node reported it to the leader.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeVersion {
    pub understands: u16,
    /// The name of the version, for people; at most [`crate::limits::NAME_BYTES`] bytes.
    pub name: String,
}

impl NodeVersion {
    /// The version of this program, with a name.
    pub fn newest(name: &str) -> NodeVersion {
        NodeVersion { understands: NEWEST_FEATURE_LEVEL, name: name.to_owned() }
    }
}

/// Stores the version of a server. The leader proposes it when the server reports another version than the stored one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetNodeVersion {
    pub node: Digest,
    pub version: NodeVersion,
}

/// Puts the next feature level in force. This cannot be undone.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RaiseFeatureLevel {
    /// The level in force plus 1.
    pub level: u16,
    #[serde(with = "tail")]
    pub added: RaiseFields,
}

tagged_fields! {
    pub struct RaiseFields ends RaiseFeatureLevel.added {
        /// The draft of the level, if it has one.
        draft: u32 = 1, since 35;
    }
}

/// The draft with which each level came into force.
pub(crate) type Drafts = KeyedTable<LevelKey, u32>;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LevelKey(u16);

numbered_keys!(LevelKey(u16));

/// Data of an unreleased feature level that this version would misread.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "the data has draft {} of feature level {level}, and this build of Grey reads only draft {}; the level was not \
     released when the data was written, so run the build that wrote it, or return to a copy or backup from before \
     level {level}",
    found.unwrap_or(0),
    draft_of(*level).unwrap_or(0)
)]
pub struct OtherDraft {
    pub level: u16,
    pub found: Option<u32>,
}

impl OtherDraft {
    fn check(level: u16, found: Option<u32>) -> Result<(), OtherDraft> {
        if found == draft_of(level) { Ok(()) } else { Err(OtherDraft { level, found }) }
    }
}

impl Audited for RaiseFeatureLevel {
    fn describe(&self, _: &Transaction<'_>) -> Description {
        Description::of_cluster("cluster.upgrade").with("feature_level", self.level)
    }
}

impl RaiseFeatureLevel {
    pub fn to(level: u16) -> RaiseFeatureLevel {
        RaiseFeatureLevel { level, added: RaiseFields { draft: draft_of(level) } }
    }

    pub(crate) fn check_draft(&self) -> Result<(), OtherDraft> {
        OtherDraft::check(self.level, self.added.draft)
    }

    /// The entry has the new level, so a server that does not understand the level halts there and not later.
    pub(crate) fn feature_level(&self) -> u16 {
        self.level
    }
}

impl State {
    pub(crate) fn check_draft(&self) -> Result<(), OtherDraft> {
        let level = self.feature_level();
        OtherDraft::check(level, self.drafts.get(&LevelKey(level)).copied())
    }

    /// The feature level in force; 0 before the cluster is founded.
    pub fn feature_level(&self) -> u16 {
        self.meta().feature_level
    }

    /// Whether the cluster may do work. Below [`OLDEST_SERVED_LEVEL`] it only waits to be raised.
    pub fn is_served(&self) -> bool {
        self.feature_level() >= OLDEST_SERVED_LEVEL
    }

    /// The servers that receive entries, and have not reported that they understand a level.
    pub fn servers_below(&self, level: u16) -> impl Iterator<Item = &NodeRow> {
        self.servers_understand().filter(move |(_, understands)| *understands < level).map(|(row, _)| row)
    }

    /// The newest feature level that every server understands, from their reports. A cluster of a single process has
    /// no nodes, so this version's newest level counts.
    pub fn understood_by_all(&self) -> u16 {
        self.servers_understand().map(|(_, understands)| understands).min().unwrap_or(NEWEST_FEATURE_LEVEL)
    }

    /// The servers that receive entries, each with the newest level that it has reported.
    fn servers_understand(&self) -> impl Iterator<Item = (&NodeRow, u16)> {
        let servers =
            self.nodes().filter(|row| row.server.is_some() && row.standing != NodeStanding::Blocked);
        servers.map(|row| {
            (row, self.version_of(&row.node).map_or(OLDEST_FEATURE_LEVEL, |version| version.understands))
        })
    }

    /// Whether a feature level may be put in force.
    ///
    /// # Errors
    /// [`Rejection::FeatureLevel`] if the level is not the next one. [`Rejection::NotUnderstood`] if a server does not
    /// understand it, with the server's name.
    pub fn may_raise_to(&self, level: u16) -> Result<(), Rejection> {
        let in_force = self.feature_level();
        if level > NEWEST_FEATURE_LEVEL || in_force.checked_add(1) != Some(level) {
            return Err(Rejection::FeatureLevel { needed: level, in_force });
        }
        match self.servers_understand().find(|(_, understands)| *understands < level) {
            Some((row, understands)) => {
                Err(Rejection::NotUnderstood { level, server: row.name.clone(), understands })
            }
            None => Ok(()),
        }
    }

    /// The version of a server, if the server has reported it.
    pub fn version_of(&self, node: &Digest) -> Option<&NodeVersion> {
        match self.cluster.get(&ClusterKey::Version(*node)) {
            Some(ClusterRow::Version(version)) => Some(version),
            _ => None,
        }
    }
}

impl Transaction<'_> {
    pub(crate) fn set_node_version(&mut self, body: SetNodeVersion) -> Result<Answer, Stop> {
        let row = self.rows.base.node(&body.node).ok_or(Rejection::UnknownNode(body.node))?;
        if row.role != NodeRole::Server {
            return Err(Rejection::NotAdmitted(
                "the node is a worker, and only servers have a feature level".to_owned(),
            )
            .into());
        }
        if body.version.name.len() > limits::NAME_BYTES || body.version.name.chars().any(char::is_control) {
            return Err(Rejection::OutOfBounds {
                field: "version".to_owned(),
                problem: "is too long, or has control characters".to_owned(),
                limit: limits::NAME_BYTES as u64,
            }
            .into());
        }
        self.rows.cluster.insert(ClusterKey::Version(body.node), ClusterRow::Version(body.version));
        Ok(Answer::Identity)
    }

    pub(crate) fn raise_feature_level(&mut self, body: RaiseFeatureLevel) -> Result<Answer, Stop> {
        self.rows.base.may_raise_to(body.level)?;
        self.rows.meta.feature_level = body.level;
        if let Some(draft) = body.added.draft {
            self.rows.drafts.insert(LevelKey(body.level), draft);
        }
        self.migrate_to(body.level)?;
        if body.level == crate::model::SAFETY_LEVEL {
            self.note_earlier_names();
            self.turn_ownership_on();
        }
        Ok(Answer::Identity)
    }
}
