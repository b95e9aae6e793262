//! `grey environment`: the packages that tasks run with.

mod build;
mod stored;

use grey_client::connection::session::Target;
use grey_client::error::Error;

use crate::cli::output::Output;

/// Subcommands of `grey environment`.
#[derive(clap::Subcommand)]
#[command(defer = true)]
pub enum EnvironmentCommand {
    /// Build the environment that `grey run` would use with the same flags, and print its layers
    Build(Box<build::BuildArguments>),
    /// Write the versions that the build has resolved into a lock file of the project's tool
    #[command(after_help = build::LOCK_EXAMPLES)]
    Lock(Box<build::LockArguments>),
    /// List the environments that the cluster stores for your tenant
    List(stored::ListArguments),
    /// Delete stored environments to free their space
    Prune(stored::PruneArguments),
}

pub fn environment(command: &EnvironmentCommand, target: &Target, output: &Output) -> Result<u8, Error> {
    match command {
        EnvironmentCommand::Build(arguments) => build::build(arguments, target, output),
        EnvironmentCommand::Lock(arguments) => build::lock(arguments, target, output),
        EnvironmentCommand::List(arguments) => stored::list(arguments, target, output),
        EnvironmentCommand::Prune(arguments) => stored::prune(arguments, target, output),
    }
}
