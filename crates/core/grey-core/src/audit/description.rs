//! The description of a command in its audit record.

use core::fmt::{Display, Write};

use grey_proof::utc;

use crate::state::Transaction;

/// A command whose success leaves an audit record.
pub(crate) trait Audited {
    /// Describes the command before it is applied. The texts are part of the cluster's log, so they never change.
    fn describe(&self, transaction: &Transaction<'_>) -> Description;
}

/// The audited part of a command: the action, its target, and the new values.
pub(crate) struct Description {
    pub(super) action: &'static str,
    pub(super) target: String,
    pub(super) tenant: String,
    pub(super) change: String,
}

impl Description {
    pub(crate) fn new(action: &'static str, target: String) -> Description {
        Description { action, target, tenant: String::new(), change: String::new() }
    }

    pub(crate) fn of_cluster(action: &'static str) -> Description {
        Description::new(action, "cluster".to_owned())
    }

    pub(crate) fn of_tenant(action: &'static str, tenant: String) -> Description {
        Description::new(action, format!("tenant {tenant}")).in_tenant(tenant)
    }

    /// Names the tenant that owns the target. Without one, the record has the tenant of the requester.
    pub(crate) fn in_tenant(self, tenant: String) -> Description {
        Description { tenant, ..self }
    }

    /// Adds a new value.
    pub(crate) fn with(mut self, name: &str, value: impl Display) -> Description {
        let separator = if self.change.is_empty() { "" } else { ", " };
        // Writing to a string does not fail.
        let _ = write!(self.change, "{separator}{name} {value}");
        self
    }

    /// Adds a value if the command has it.
    pub(crate) fn with_some(self, name: &str, value: Option<impl Display>) -> Description {
        match value {
            Some(value) => self.with(name, value),
            None => self,
        }
    }

    /// Adds a setting that the command sets or removes.
    pub(crate) fn with_setting(self, name: &str, value: Option<impl Display>) -> Description {
        match value {
            Some(value) => self.with(name, value),
            None => self.with(name, "unset"),
        }
    }

    pub(crate) fn with_expiry(self, wall_ms: u64) -> Description {
        self.with("expires", utc(wall_ms).as_deref().unwrap_or("never"))
    }
}
