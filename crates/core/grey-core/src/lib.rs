//! The replicated state machine of Grey: how committed entries change the state, and which actions and plans follow.
//!
//! Everything here is a pure function of its inputs. There is no clock, no randomness, no hash order, no float and no
//! IO. Two replicas that applied the same entries are equal, and a test or a simulator can compute the effect of any
//! entry.
//!
//! [`apply()`] takes a state and an entry and returns effects. [`plan()`] takes a state and returns placements to
//! propose. Each placement is checked again when it is applied, so a wrong plan does no harm.

mod audit;
mod billing;
mod cluster;
mod command;
mod content;
mod fair_share;
mod jobs;
mod model;
mod plan;
mod preemption;
mod quotas;
mod replay;
mod schedules;
mod secrets;
mod state;
mod table;
mod tenants;
mod tokens;
mod verification;
mod webhooks;
mod workers;

pub use audit::*;
pub use billing::*;
pub use cluster::*;
pub use command::*;
pub use content::*;
pub use fair_share::*;
pub use jobs::*;
pub use model::*;
pub use plan::*;
pub use preemption::*;
pub use quotas::*;
pub use replay::*;
pub use schedules::*;
pub use secrets::*;
pub use state::*;
pub use table::*;
pub use tenants::*;
pub use tokens::*;
pub use verification::*;
pub use webhooks::*;
pub use workers::*;
