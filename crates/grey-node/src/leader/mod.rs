//! The background loops of the leader, and the transfer of leadership. The loops take their work from the state, so
//! that the next leader continues it.

pub(crate) mod abandoned;
pub(crate) mod billing;
pub(crate) mod date;
mod expansion;
pub(crate) mod gates;
pub(crate) mod handover;
pub(crate) mod over_time;
pub(crate) mod schedules;
pub(crate) mod transfer;
pub(crate) mod uploads;
pub(crate) mod verification;
pub(crate) mod webhooks;
