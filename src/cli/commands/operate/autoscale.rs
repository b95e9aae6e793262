//! `grey autoscale`: starts and stops machines as the queue demands.

use std::path::PathBuf;

use grey_client::connection::session::Target;
use grey_client::error::Error;

use crate::cli::output::Output;

pub const EXAMPLES: &str = "\
Examples:
  grey autoscale --config pools.toml

A file with 1 pool of Slurm allocations:
  [[pool]]
  name = \"batch\"
  cpus = 16
  memory = \"64GiB\"
  max = 20
  time = \"4h\"
  slurm = [\"--partition=batch\"]

It needs an operator's token, and runs until it is stopped. You can stop it at any time: the next start continues with
the same machines.";

/// Arguments of `grey autoscale`.
#[derive(clap::Args)]
pub struct AutoscaleArguments {
    /// File with the pools of machines
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
}

pub fn autoscale(arguments: &AutoscaleArguments, target: &Target, output: &Output) -> Result<u8, Error> {
    grey_autoscale::run(&arguments.config, target, output).map(|never| match never {})
}
