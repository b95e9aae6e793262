//! Facts about a machine that both servers and workers need. It starts no process, and has no part of the sandbox.

pub mod addresses;
pub mod distribution;
pub mod reads;
pub mod resources;
pub mod restrictions;
