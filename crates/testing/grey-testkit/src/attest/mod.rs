//! Security modules, their manufacturers, and genuine quotes of enclaves.

mod authority;
pub mod lab;
mod samples;
mod simulator;

pub use authority::{Authority, Endorsed};
pub use samples::{policy_for, sample};
pub use simulator::Simulator;
