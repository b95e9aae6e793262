//! `grey cluster`.

pub mod deploy;
mod level_changes;
mod retention;

use std::ops::RangeInclusive;

use clap::builder::PossibleValuesParser;
use grey_api::{
    Client, JoinTokenCreated, JoinTokenRequest, LeastIsolation, NodeList, OwnershipSetting, QueueSetting,
    QuotaCaps, SandboxName, ServiceHalfLife, TransferRequest, WidestNetwork, WorkerTokenRequest, calls,
};
use grey_client::connection::session::{Target, connect};
use grey_client::error::Error;
use grey_client::files::root;
use grey_client::results::slsa::export_key;
use grey_client::system::block_on;
use grey_client::{NoticeKind, Reporter, harmless, units};
use grey_request::NEWEST_FEATURE_LEVEL;

use self::deploy::{DOWN_EXAMPLES, DownArguments, UP_EXAMPLES, UpArguments};
use self::retention::{RetentionArguments, retention};
use super::clock::{ClockArguments, clock};
use super::disconnect::{DISCONNECT_EXAMPLES, DisconnectArguments, tolerated};
use super::permissions::{Permission, entering_line, ownership_line, queue_line};
use super::preemption::{PREEMPTION_EXAMPLES, PreemptionArguments, preemption_text};
use super::prices::{PRICES_HELP, PriceArguments, prices};
use super::sampling::{SamplingArguments, sampling};
use super::status::{faded, isolated, networked, status};
use super::tenant_quota::{LimitArguments, limits_text};
use crate::cli::hosting::{
    CheckArguments, IS_ABSENT, InitArguments, RecoverArguments, RekeyArguments, RestoreArguments,
    ServerArguments, SnapshotArguments,
};
use crate::cli::output::Output;

const INIT_EXAMPLES: &str = "\
Examples:
  grey cluster init --data-dir /var/lib/grey --advertise 10.0.0.1:7654
  grey server --data-dir /var/lib/grey --advertise 10.0.0.1:7654";
const TOKEN_EXAMPLES: &str = "\
Examples:
  grey cluster token --role server > server.token
  grey cluster token --role worker --valid 10m
  grey cluster token --role worker --uses unlimited --label pool=spot --only-tenant ada";
const SNAPSHOT_EXAMPLES: &str = "\
Examples:
  grey cluster snapshot monday.snapshot
  grey cluster snapshot --check monday.snapshot";
const CHECK_EXAMPLES: &str = "\
Examples:
  grey cluster check
  grey cluster check --backup /mnt/backups/grey";
const TRANSFER_EXAMPLES: &str = "\
Examples:
  grey cluster transfer
  grey cluster transfer grey2";
const HALF_LIFE_EXAMPLES: &str = "\
Examples:
  grey cluster half-life 7d
  grey cluster half-life none";
const ISOLATION_EXAMPLES: &str = "\
Examples:
  grey cluster isolation full
  grey cluster isolation limits
  grey cluster isolation none";
const RETENTION_EXAMPLES: &str = "\
Examples:
  grey cluster retention
  grey cluster retention --logs 7d --results 90d --history 1y";
const CLUSTER_QUOTA_EXAMPLES: &str = "\
Examples:
  grey cluster quota
  grey cluster quota --max-memory 16GiB --max-concurrent 100";
const CAPS_HELP: &str = "\
At the isolation levels `limits` and `full`, a task cannot use more than it reserves from its tenant's quota. A task
without `memory` gets a quarter of the quota, up to 1 GiB. A task without `cpu` gets its tenant's default.";
const REKEY_EXAMPLES: &str = "\
Examples:
  grey cluster rekey --root-key safe/root.key";
const RESTORE_EXAMPLES: &str = "\
Examples:
  grey cluster restore monday.snapshot --root-key /safe/root.key --data-dir /var/lib/grey --advertise 10.0.0.1:7654
  grey server --data-dir /var/lib/grey --advertise 10.0.0.1:7654";
const MOVE_CONTENT_EXAMPLES: &str = "\
Examples:
  grey cluster move-content --config /etc/grey/grey.toml";
const RECOVER_EXAMPLES: &str = "\
Examples:
  grey cluster recover --yes --data-dir /var/lib/grey
  grey server --data-dir /var/lib/grey --advertise 10.0.0.1:7654";

/// Arguments of `grey cluster token`.
#[derive(clap::Args)]
pub struct JoinTokenArguments {
    /// Role of the joining node
    #[arg(long, value_parser = ["server", "worker"], help_heading = "Token")]
    role: String,
    /// Lifetime of the token [default: 1h, or 90d with --uses]
    #[arg(long, value_parser = units::duration_ms, value_name = "TIME", help_heading = "Token")]
    valid: Option<u64>,
    /// Number of workers that can join with the token, or `unlimited` [default: 1]
    #[arg(long, value_parser = uses, value_name = "COUNT", help_heading = "Token")]
    uses: Option<Uses>,
    /// Label that its workers get, such as pool=spot; may be repeated
    #[arg(long = "label", value_parser = units::label, value_name = "KEY=VALUE", help_heading = "Workers")]
    labels: Vec<(String, String)>,
    /// Give its workers only the labels of --label [default: they also keep their own labels with other keys]
    #[arg(long, help_heading = "Workers")]
    exact_labels: bool,
    /// Owner of its workers, such as physics-lab. Proofs show it, and tenants can choose workers by owner
    #[arg(long, value_name = "NAME", help_heading = "Workers")]
    owner: Option<String>,
    /// Let its workers run only this tenant's tasks; may be repeated [default: all tenants]
    #[arg(long = "only-tenant", value_delimiter = ',', value_name = "TENANT", help_heading = "Workers")]
    tenants: Vec<String>,
}

/// The limit of a token's uses, if it has one.
#[derive(Clone, Copy)]
struct Uses(Option<u32>);

fn uses(text: &str) -> Result<Uses, String> {
    match text.parse() {
        Ok(count @ 1..) => Ok(Uses(Some(count))),
        _ if text.eq_ignore_ascii_case("unlimited") => Ok(Uses(None)),
        _ => Err("write a number from 1, or `unlimited`".to_owned()),
    }
}

impl JoinTokenArguments {
    async fn create(&self, client: &Client) -> Result<JoinTokenCreated, Error> {
        const HOUR_MS: u64 = 3_600_000;
        let valid_ms = self.valid.unwrap_or(if self.uses.is_some() { 90 * 24 * HOUR_MS } else { HOUR_MS });
        if self.uses.is_none() && self.labels.is_empty() && self.tenants.is_empty() && !self.exact_labels {
            let request = JoinTokenRequest { role: self.role.clone(), valid_ms, owner: self.owner.clone() };
            return Ok(client.call(calls::create_join_token(&request)).await?);
        }
        if self.role != "worker" {
            let error = Error::usage(
                "`--uses`, `--label`, `--exact-labels` and `--only-tenant` are only for workers",
            );
            return Err(error.hint("create a token for each server"));
        }
        let request = WorkerTokenRequest {
            valid_ms,
            uses: self.uses.map_or(Some(1), |uses| uses.0),
            labels: self.labels.iter().cloned().collect(),
            tenants: self.tenants.clone(),
            owner: self.owner.clone(),
            exact_labels: self.exact_labels,
        };
        Ok(client.call(calls::create_worker_token(&request)).await?)
    }
}

/// Valid half-lives, in milliseconds.
const HALF_LIVES_MS: RangeInclusive<u64> = 60_000..=365 * 24 * 3_600 * 1_000;

/// A half-life, or none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HalfLife(Option<u64>);

fn half_life(text: &str) -> Result<HalfLife, String> {
    match text {
        "none" => Ok(HalfLife(None)),
        text => {
            let time_ms = units::duration_ms(text).map_err(|error| format!("{error}; or write `none`"))?;
            let is_in_bounds = HALF_LIVES_MS.contains(&time_ms);
            is_in_bounds
                .then_some(HalfLife(Some(time_ms)))
                .ok_or_else(|| "a half-life must be from 1m to 365d".to_owned())
        }
    }
}

/// Subcommands of `grey cluster`.
#[derive(clap::Subcommand)]
#[command(defer = true)]
pub enum ClusterCommand {
    /// Set up a cluster on machines that you reach by SSH, or extend, repair or upgrade it
    #[command(after_help = UP_EXAMPLES)]
    Up(Box<UpArguments>),
    /// Remove hosts from a cluster of `grey cluster up`, or stop all of it. The data stays unless you say otherwise
    #[command(after_help = DOWN_EXAMPLES)]
    Down(DownArguments),
    /// Create a new cluster in the data directory: its keys and its first token. Start it with `grey server`
    #[command(after_help = INIT_EXAMPLES, hide = IS_ABSENT)]
    Init(Box<InitArguments>),
    /// Create a join token for one node, or for many workers
    #[command(after_help = TOKEN_EXAMPLES)]
    Token(JoinTokenArguments),
    /// Show the cluster's status as the leader sees it. Without a leader, show this server's local status and
    /// exit with 4
    Status {
        /// Show the contacted server's own view; it may lag behind the leader's
        #[arg(long)]
        here: bool,
    },
    /// Transfer leadership to another server, and print its name
    #[command(after_help = TRANSFER_EXAMPLES)]
    Transfer {
        /// The server's name or number [default: any voter that has caught up]
        server: Option<String>,
    },
    /// Raise the feature level after all servers run the new version. This cannot be undone
    Upgrade {
        /// Only list what the newer level changes
        #[arg(long)]
        dry_run: bool,
    },
    /// Set how quickly a tenant's past usage stops counting against its fair share
    #[command(after_help = HALF_LIFE_EXAMPLES)]
    HalfLife {
        /// The half-life, from 1m to 365d; with `none`, the default, past usage counts forever
        #[arg(value_parser = half_life)]
        time: HalfLife,
    },
    /// Set the minimum isolation level of all tasks. It applies to jobs that are submitted afterwards
    #[command(after_help = ISOLATION_EXAMPLES)]
    Isolation {
        /// The level; `none` lets tasks and tenants choose, which is the default
        #[arg(value_parser = PossibleValuesParser::new(SandboxName::ALL))]
        level: String,
    },
    /// Limit the network access of all tasks, unless their tenant has its own setting. It
    /// applies to jobs that are submitted afterwards
    Network {
        /// The network; `default` allows `internet` at the isolation level `full`, and the worker's network below it
        #[arg(value_parser = PossibleValuesParser::new(NETWORKS))]
        network: String,
    },
    /// Show or change how long tasks keep running when their worker loses contact with the cluster
    #[command(after_help = DISCONNECT_EXAMPLES)]
    Disconnect(DisconnectArguments),
    /// Allow or forbid `grey task exec` and `grey task port` for all tasks, also for running ones
    Entering {
        /// The setting; `allow` leaves it to tenants and tasks, which is the default
        permission: Permission,
    },
    /// Set whether only its owner and the administrators may change a job or a schedule, in tenants without a setting
    Ownership {
        /// The setting; `on` is the default, and `off` lets colleagues cancel, change and enter each other's work
        #[arg(value_parser = ["on", "off"])]
        setting: String,
    },
    /// Set whether everybody sees the user, state, resources and time of all jobs, and which GPUs are free
    Queue {
        /// The setting; with `private`, the default, people see only the jobs of their own tenants
        #[arg(value_parser = ["public", "private"])]
        setting: String,
    },
    /// Show or set whether waiting tasks may preempt the tasks of tenants that use more than their share
    #[command(after_help = PREEMPTION_EXAMPLES)]
    Preemption(PreemptionArguments),
    /// Show or set whether a secret sample of reproducible tasks runs again, to find workers that return wrong results
    Sampling(SamplingArguments),
    /// Show or change how long the cluster keeps data. Times that you leave out are unchanged
    #[command(after_help = RETENTION_EXAMPLES)]
    Retention(RetentionArguments),
    /// Show the clocks of the servers, or accept a jump of the date
    Clock(ClockArguments),
    /// Show or change the default quota, for tenants without their own
    #[command(after_help = CLUSTER_QUOTA_EXAMPLES)]
    Quota(LimitArguments),
    /// Set whether CPU and memory quotas also cap what tasks actually use. It applies to jobs that are submitted
    /// afterwards
    #[command(after_help = CAPS_HELP)]
    Caps {
        /// The setting; new clusters have `on`
        #[arg(value_parser = ["on", "off"])]
        setting: String,
    },
    /// Show or change the prices of usage
    #[command(after_help = PRICES_HELP)]
    Prices(PriceArguments),
    /// Check that all stored data exists and is intact, repair it, and list the jobs that remain damaged
    #[command(after_help = CHECK_EXAMPLES, hide = IS_ABSENT)]
    Check(CheckArguments),
    /// Write a backup of the whole cluster to a file
    #[command(after_help = SNAPSHOT_EXAMPLES, hide = IS_ABSENT)]
    Snapshot(SnapshotArguments),
    /// Create the first server of a cluster from a backup in the data directory. Start it with `grey server`
    #[command(after_help = RESTORE_EXAMPLES, hide = IS_ABSENT)]
    Restore(Box<RestoreArguments>),
    /// Move a stopped server's stored files from its disk to the bucket in its configuration
    #[command(after_help = MOVE_CONTENT_EXAMPLES, hide = IS_ABSENT)]
    MoveContent(Box<ServerArguments>),
    /// Recover from the permanent loss of most servers, keeping only the one in the data directory. Start it with `grey
    /// server`
    #[command(after_help = RECOVER_EXAMPLES, hide = IS_ABSENT)]
    Recover(RecoverArguments),
    /// Replace the issuing key with a new one. This machine certifies it with the root key
    #[command(after_help = REKEY_EXAMPLES, hide = IS_ABSENT)]
    Rekey(RekeyArguments),
    /// Print the public key that verifies a tenant's exports of `grey task proof --sigstore` and `--slsa`
    ExportKey {
        /// The tenant [default: the context's, the token's, else `default`] [env: GREY_TENANT]
        #[arg(long, short, value_name = "TENANT")]
        tenant: Option<String>,
    },
    /// Print the root file for `grey verify --root`
    Root {
        /// Minimum number of servers that must have signed each proof verified with this root [default: 1]
        #[arg(long, value_name = "SERVERS", value_parser = clap::value_parser!(u32).range(1..))]
        quorum: Option<u32>,
    },
}

/// The setting for a level. `none` removes it.
pub fn least_isolation(level: &str) -> LeastIsolation {
    LeastIsolation { least: Some(level.to_owned()).filter(|level| level != "none") }
}

/// The networks that an operator can allow, and the word for no setting.
pub const NETWORKS: [&str; 4] = ["none", "internet", "host", "default"];

/// The setting for a network. `default` removes it.
pub fn widest_network(network: &str) -> WidestNetwork {
    WidestNetwork { widest: Some(network.to_owned()).filter(|network| network != "default") }
}

/// The advice for a background process that outlived the installation of a new binary.
pub const EARLIER_LOCAL: &str =
    "the local cluster runs an earlier version; after `grey down` it starts with this one";

/// The reason why the feature level stays at `level`.
fn no_newer_level(level: u16, listed: &NodeList) -> String {
    let servers = || listed.nodes.iter().filter(|node| node.server.is_some());
    let newest = servers().filter_map(|node| node.feature_level).fold(NEWEST_FEATURE_LEVEL, u16::max);
    if level >= newest {
        return "this version has no newer feature level".to_owned();
    }
    if listed.nodes.is_empty() {
        return EARLIER_LOCAL.to_owned();
    }
    let earlier = servers().filter(|node| node.feature_level.is_none_or(|understood| understood <= level));
    let mut names: Vec<String> = earlier.map(|node| harmless(&node.name)).collect();
    names.sort_unstable();
    format!("these servers run an earlier version: {}", names.join(", "))
}

/// Warns if no worker enforces a minimum isolation level.
pub async fn warn_of_unavailable_isolation(client: &Client, output: &Output) -> Result<(), Error> {
    if let Some(warning) = client.call(calls::get_cluster()).await?.isolation_warning {
        output.notify(
            NoticeKind::UnexpectedCluster,
            &format!("{}; `grey doctor` on a worker says why", harmless(&warning)),
        );
    }
    Ok(())
}

async fn upgrade(client: &Client, is_dry_run: bool, output: &Output) -> Result<(), Error> {
    let changes = level_changes::list(client).await?;
    if is_dry_run {
        return output.results(&changes, || level_changes::text(&changes));
    }
    if !changes.is_empty() {
        output.notify(NoticeKind::UnexpectedCluster, level_changes::text(&changes).trim_end());
    }
    let now = client.call(calls::raise_feature_level()).await?;
    if now.feature_level == now.before {
        let why = no_newer_level(now.feature_level, &client.call(calls::list_nodes()).await?);
        output.note(&format!("nothing was changed: {why}"));
    }
    output.result(&now, || format!("feature level {} is in force\n", now.feature_level))
}

impl ClusterCommand {
    /// Whether its result is a setting, which has no name.
    fn prints_setting(&self) -> bool {
        use ClusterCommand::{
            Caps, Clock, Disconnect, Entering, HalfLife, Isolation, Network, Preemption, Prices, Quota,
            Retention, Sampling, Upgrade,
        };
        matches!(
            self,
            Upgrade { .. }
                | HalfLife { .. }
                | Isolation { .. }
                | Network { .. }
                | Disconnect(_)
                | Entering { .. }
                | Preemption(_)
                | Sampling(_)
                | Retention(_)
                | Clock(_)
                | Quota(_)
                | Caps { .. }
                | Prices(_)
        )
    }
}

async fn disconnect(client: &Client, arguments: &DisconnectArguments, output: &Output) -> Result<(), Error> {
    let before = client.call(calls::get_cluster()).await?.disconnect;
    let now = match arguments.applied_to(before) {
        Some(wanted) => client.call(calls::set_disconnect(&wanted)).await?,
        None => before.unwrap_or_default(),
    };
    output.result(&now, || format!("{}\n", tolerated(now, "as long as they have run, up to 10 min")))
}

async fn default_quota(client: &Client, arguments: &LimitArguments, output: &Output) -> Result<(), Error> {
    let request = arguments.request()?;
    let now = if request.is_empty() {
        client.call(calls::get_default_quota()).await?
    } else {
        client.call(calls::set_default_quota(&request)).await?
    };
    output.result(&now, || format!("{}\n", limits_text(&now)))
}

/// Runs a subcommand of `grey cluster`.
pub fn cluster(command: &ClusterCommand, target: &Target, output: &Output) -> Result<u8, Error> {
    if command.prints_setting() {
        output.must_not_be_names()?;
    }
    block_on(async {
        let client = connect(target, output).await?;
        match command {
            // `dispatch` in `cli/mod.rs` handles these subcommands.
            ClusterCommand::Up(_)
            | ClusterCommand::Down(_)
            | ClusterCommand::Init(_)
            | ClusterCommand::Check(_)
            | ClusterCommand::Snapshot(_)
            | ClusterCommand::Restore(_)
            | ClusterCommand::MoveContent(_)
            | ClusterCommand::Rekey(_)
            | ClusterCommand::Recover(_) => {}
            ClusterCommand::Token(arguments) => {
                let created = arguments.create(&client).await?;
                output.result(&created, || format!("{}\n", created.token))?;
            }
            ClusterCommand::Status { here } => {
                return status(client, *here, output).await;
            }
            ClusterCommand::Transfer { server } => {
                let request = TransferRequest { to: server.clone() };
                let now = client.call(calls::transfer_leadership(&request)).await?;
                if now.leader == now.before {
                    output.note("the server already leads; nothing was changed");
                }
                output.result(&now, || format!("{} leads, server {}\n", harmless(&now.name), now.leader))?;
            }
            ClusterCommand::Upgrade { dry_run } => upgrade(&client, *dry_run, output).await?,
            ClusterCommand::HalfLife { time } => {
                let request = ServiceHalfLife { half_life_ms: time.0 };
                let now = client.call(calls::set_service_half_life(&request)).await?;
                output.result(&now, || format!("{}\n", faded(now.half_life_ms)))?;
            }
            ClusterCommand::Isolation { level } => {
                let now = client.call(calls::set_isolation(&least_isolation(level))).await?;
                output.result(&now, || format!("{}\n", isolated(now.least.as_deref())))?;
                warn_of_unavailable_isolation(&client, output).await?;
            }
            ClusterCommand::Network { network } => {
                let now = client.call(calls::set_network(&widest_network(network))).await?;
                output.result(&now, || format!("{}\n", networked(now.widest.as_deref())))?;
            }
            ClusterCommand::Disconnect(arguments) => disconnect(&client, arguments, output).await?,
            ClusterCommand::Entering { permission } => {
                let now = client.call(calls::set_entering(&permission.setting())).await?;
                output.result(&now, || entering_line(now.allowed).to_owned())?;
            }
            ClusterCommand::Ownership { setting } => {
                let now = client
                    .call(calls::set_ownership(&OwnershipSetting { enforced: setting == "on" }))
                    .await?;
                output.result(&now, || ownership_line(now.enforced).to_owned())?;
            }
            ClusterCommand::Queue { setting } => {
                let now =
                    client.call(calls::set_queue(&QueueSetting { public: setting == "public" })).await?;
                output.result(&now, || queue_line(now.public).to_owned())?;
            }
            ClusterCommand::Preemption(arguments) => {
                let now = match arguments.request()? {
                    Some(wanted) => client.call(calls::set_preemption(&wanted)).await?,
                    None => client.call(calls::get_cluster()).await?.preemption.unwrap_or_default(),
                };
                output.result(&now, || format!("{}\n", preemption_text(&now)))?;
            }
            ClusterCommand::Sampling(arguments) => sampling(&client, arguments, output).await?,
            ClusterCommand::Clock(arguments) => clock(&client, arguments, output).await?,
            ClusterCommand::Retention(arguments) => retention(&client, arguments, output).await?,
            ClusterCommand::Quota(arguments) => default_quota(&client, arguments, output).await?,
            ClusterCommand::Caps { setting } => {
                let now = client.call(calls::set_quota_caps(&QuotaCaps { on: setting == "on" })).await?;
                let effect = if now.on {
                    "cap tasks from the isolation level limits on"
                } else {
                    "count only reservations"
                };
                output.result(&now, || format!("quotas {effect}\n"))?;
            }
            ClusterCommand::Prices(arguments) => prices(&client, arguments, output).await?,
            ClusterCommand::ExportKey { tenant } => {
                output.bytes(&export_key(&client, tenant.as_deref(), target).await?)?
            }
            ClusterCommand::Root { quorum } => {
                let bytes = client.call(calls::get_cluster_root()).await?;
                output.bytes(&root::asking(&bytes, *quorum)?)?;
            }
        }
        Ok(0)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn upgrade_of_an_earlier_local_cluster_advises_a_restart() {
        let local: NodeList = serde_json::from_str(r#"{"nodes": []}"#).unwrap();
        assert_eq!(no_newer_level(NEWEST_FEATURE_LEVEL - 1, &local), EARLIER_LOCAL);
        assert_eq!(no_newer_level(NEWEST_FEATURE_LEVEL, &local), "this version has no newer feature level");
    }
}
