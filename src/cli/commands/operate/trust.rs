//! `grey trust`: the trust policy, and the appraisal of evidence.

use std::path::PathBuf;

use grey_api::{TrustPolicyChange, TrustPolicyStatus, calls};
use grey_client::connection::session::{Target, connect};
use grey_client::error::Error;
use grey_client::files::reading::read_policy_text;
use grey_client::harmless;
use grey_client::system::block_on;

use crate::cli::hosting::{AppraiseArguments, IS_ABSENT, PolicyFile, appraise, check_policy};
use crate::cli::output::Output;

/// The default policy as a file. A file that sets nothing is refused.
const DEFAULT_POLICY: &str =
    "# The default policy: any binary, and no hardware.\nminimum_tier = \"software\"\n";

const SET_EXAMPLES: &str = "\
Examples:
  grey trust policy check trust.toml       explain the file, offline
  grey trust policy set trust.toml
  grey trust policy set --default          allow any binary again
  grey node show worker1                   the evidence of a node, and the verdict on it";

/// Subcommands of `grey trust`.
#[derive(clap::Subcommand)]
#[command(defer = true)]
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
#[command(defer = true)]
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
        #[arg(value_name = "FILE", required_unless_present = "default")]
        file: Option<PathBuf>,
        /// Set the default policy, which allows any binary and verifies no hardware
        #[arg(long, conflicts_with = "file")]
        default: bool,
    },
}

/// The digest of a new policy, and what it allows in addition.
fn change_text(status: &TrustPolicyStatus) -> String {
    let additions = match status.newly_allowed.as_deref() {
        None => "the earlier policy cannot be read, so the two were not compared\n".to_owned(),
        Some([]) => "it allows nothing in addition\n".to_owned(),
        Some(lines) => lines.iter().map(|line| format!("it also allows {}\n", harmless(line))).collect(),
    };
    format!("policy    {}\n{additions}", status.digest)
}

/// Runs a subcommand of `grey trust`.
pub fn trust(
    command: &TrustCommand,
    target: impl FnOnce() -> Result<Target, Error>,
    output: &Output,
) -> Result<u8, Error> {
    let change = match command {
        TrustCommand::Appraise(arguments) => return appraise(arguments, output),
        TrustCommand::Policy(PolicyCommand::Check(file)) => return check_policy(file, output),
        TrustCommand::Policy(PolicyCommand::Show) => None,
        TrustCommand::Policy(PolicyCommand::Set { file, .. }) => {
            let policy = file.as_deref().map_or_else(|| Ok(DEFAULT_POLICY.to_owned()), read_policy_text)?;
            Some(TrustPolicyChange { policy })
        }
    };
    let target = target()?;
    block_on(async {
        let client = connect(&target, output).await?;
        let call = change.as_ref().map_or_else(calls::get_trust_policy, calls::set_trust_policy);
        let status = client.call(call).await?;
        output.result(&status, || match (&change, status.policy.is_empty()) {
            (Some(_), _) => change_text(&status),
            (None, true) => DEFAULT_POLICY.to_owned(),
            (None, false) => status.policy.clone(),
        })?;
        Ok(0)
    })
}
