//! Commands that manage a cluster and its tenants.

pub mod autoscale;
mod backup;
pub mod bench;
mod clock;
pub mod cluster;
mod disconnect;
pub mod doctor;
pub mod node;
pub mod partition;
mod permissions;
mod preemption;
pub mod prices;
mod sampling;
mod servers;
pub mod simulation;
mod status;
pub mod tenant;
mod tenant_quota;
mod tenant_trust;
pub mod tenant_usage;
pub mod token;
pub mod top;
pub mod trust;
