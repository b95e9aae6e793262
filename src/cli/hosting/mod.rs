//! Commands that run nodes of a cluster on this machine. A build without the feature `hosting` has `client_only` in
//! place of this module.

mod check;
mod config;
mod content;
mod dev;
mod found;
mod inspection;
mod node_config;
mod node_flags;
mod otel_variables;
mod recovery;
mod rekey;
mod serve;
mod shell_limits;
mod sim;
mod trust;

pub use check::{CheckArguments, check};
pub use config::{ConfigCommand, config};
pub use content::move_content;
pub use dev::{DevArguments, dev, down};
pub use found::{InitArguments, init};
pub use inspection::{OFF, look_at_directory, look_at_sandbox};
pub use node_config::{ServerArguments, WorkerArguments};
pub use recovery::{
    HostRestorer, RecoverArguments, RestoreArguments, SnapshotArguments, recover, restore, snapshot,
};
pub use rekey::{RekeyArguments, rekey};
pub use serve::{LocalArguments, local, server, worker};
pub use sim::{SimArguments, sim};
pub use trust::{AppraiseArguments, PolicyFile, appraise, check_policy};

/// Whether this build lacks the commands of this module.
pub const IS_ABSENT: bool = false;
