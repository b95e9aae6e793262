//! The background loops of the leader, and the transfer of leadership. The loops take their work from the state, so
//! that the next leader continues it.

pub mod abandoned;
pub mod billing;
pub mod date;
mod expansion;
pub mod gates;
pub mod handover;
pub mod over_time;
pub mod raise;
pub mod retention_plan;
pub mod schedules;
pub mod transfer;
pub mod uploads;
pub mod verification;
pub mod webhooks;
