//! `grey trust`: the trust policy, and the appraisal of evidence.

use std::path::{Path, PathBuf};

use grey_api::{TrustPolicyChange, TrustPolicyStatus};
use grey_request::text;

use super::error::CliError;
use super::hosting::{AppraiseArguments, IS_ABSENT, PolicyFile, appraise, check_policy};
use super::output::Output;
use super::root::read_bounded;
use super::run::connect;
use super::session::{Target, runtime};

/// The most bytes of a policy that a server accepts.
const POLICY_BYTES: u64 = 64 * 1024;

const SET_EXAMPLES: &str = "\
Examples:
  grey trust policy check trust.toml       explain the file, offline
  grey trust policy set trust.toml
  grey node show worker1                   the evidence of a node, and the verdict on it";

/// Subcommands of `grey trust`.
#[derive(clap::Subcommand)]
pub enum TrustCommand {
    /// Show, check and replace the trust policy: the evidence that nodes need
    #[command(subcommand)]
    Policy(PolicyCommand),
    /// Appraise a recorded quote of an SGX enclave, a TDX trust domain or a TPM, offline
    #[command(hide = IS_ABSENT)]
    Appraise(AppraiseArguments),
}

/// Subcommands of `grey trust policy`.
#[derive(clap::Subcommand)]
pub enum PolicyCommand {
    /// Print the cluster's trust policy
    Show,
    /// Check a policy file and explain it, offline; exits with 1 if it has errors
    #[command(hide = IS_ABSENT)]
    Check(PolicyFile),
    /// Replace the cluster's trust policy. Nodes renew their certificates within a minute, and are appraised under it
    #[command(after_help = SET_EXAMPLES)]
    Set {
        /// The policy file, TOML
        #[arg(value_name = "FILE")]
        file: PathBuf,
    },
}

/// Reads a policy file as people save it.
pub fn read_policy_text(file: &Path) -> Result<String, CliError> {
    let bytes = read_bounded(file, POLICY_BYTES)?;
    text::decode(bytes).map_err(|error| CliError::usage(format!("{}: {error}", file.display())))
}

/// Runs a subcommand of `grey trust`.
pub fn trust(
    command: &TrustCommand,
    target: impl FnOnce() -> Result<Target, CliError>,
    output: &Output,
) -> Result<u8, CliError> {
    let change = match command {
        TrustCommand::Appraise(arguments) => return appraise(arguments, output),
        TrustCommand::Policy(PolicyCommand::Check(file)) => return check_policy(file, output),
        TrustCommand::Policy(PolicyCommand::Show) => None,
        TrustCommand::Policy(PolicyCommand::Set { file }) => {
            Some(TrustPolicyChange { policy: read_policy_text(file)? })
        }
    };
    let target = target()?;
    runtime()?.block_on(async {
        let client = connect(&target, output).await?;
        let path = "/v1/cluster/trust-policy";
        let status: TrustPolicyStatus = match &change {
            Some(change) => client.post(path, change, None).await?,
            None => client.get(path).await?,
        };
        output.result(&status, || match (&change, status.policy.is_empty()) {
            (Some(_), _) => format!("policy    {}\n", status.digest),
            (None, true) => "# The default policy: any binary, and no hardware.\n".to_owned(),
            (None, false) => status.policy.clone(),
        })?;
        Ok(0)
    })
}
