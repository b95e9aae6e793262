//! The founding of a cluster.

use grey_proof::Digest;
use serde::{Deserialize, Serialize};

use crate::model::{Answer, OLDEST_FEATURE_LEVEL, Rejection, Resources, TaskDefaults, TenantId, limits};
use crate::state::{Stop, Transaction};
use crate::tenants::Tenant;

/// Founds the cluster. It is the first entry of every log, and is refused anywhere else.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bootstrap {
    /// The cluster's identity: the digest of its root key.
    pub cluster: Digest,
    /// Wall clock of the founder, milliseconds since 1970.
    pub wall_ms: u64,
    /// The first tenants.
    pub tenants: Vec<TenantRecord>,
}

/// A tenant as created.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantRecord {
    pub name: String,
    /// Values for tasks that leave them unset.
    pub defaults: TaskDefaults,
}

impl<'a> Transaction<'a> {
    pub(crate) fn bootstrap(&mut self, body: Bootstrap) -> Result<Answer, Stop> {
        if self.rows.meta.cluster.is_some() {
            return Err(Rejection::AlreadyFounded.into());
        }
        if body.tenants.len() > limits::FOUNDING_TENANTS {
            return Err(Rejection::OutOfBounds {
                field: "tenants".to_owned(),
                problem: "are too many".to_owned(),
                limit: limits::FOUNDING_TENANTS as u64,
            }
            .into());
        }
        self.rows.meta.cluster = Some(body.cluster);
        self.rows.meta.feature_level = OLDEST_FEATURE_LEVEL;
        self.rows.meta.founded_at_ms = body.wall_ms;
        for (number, tenant) in (1..).zip(body.tenants) {
            self.rows.tenants.insert(
                TenantId(number),
                Tenant {
                    name: tenant.name.into(),
                    defaults: tenant.defaults,
                    weight_milli: 1_000,
                    suspended: false,
                    queued_tasks: 0,
                    held_tasks: 0,
                    usage: Resources::default(),
                    keys: 0,
                },
            );
        }
        Ok(Answer::Founded)
    }
}
