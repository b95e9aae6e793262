//! Gangs: groups whose tasks, the *members*, run together or not at all.

use serde::{Deserialize, Serialize};

use super::spec::TaskSpec;
use crate::model::ids::TaskId;

/// The label in which a worker announces the address at which other workers reach it.
pub const ADDRESS_LABEL: &str = "grey.address";

/// The label that workers share if they reach each other. The members of a gang stay within 1 of its values.
pub const SITE_LABEL: &str = "grey.site";

/// The place at which the members of a gang find each other.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rendezvous {
    /// The address of each member, by rank.
    pub hosts: Vec<String>,
    /// A port that no other running gang has.
    pub port: u16,
}

/// The result of a gang, which all members share. A cancelled gang has none.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum GangEnd {
    Completed,
    /// This member has failed or was lost, and no retry was left.
    Failed(TaskId),
}

impl TaskSpec {
    /// The number of attempts that start together: the size of the task's gang, or 1.
    pub fn members(&self) -> u32 {
        self.options.gang.unwrap_or(1)
    }
}
