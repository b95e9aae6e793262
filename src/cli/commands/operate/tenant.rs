//! `grey tenant`: manages the tenants of a cluster.

mod members;

use clap::builder::PossibleValuesParser;
use grey_api::{
    CacheLookups, CacheSettings, SandboxName, TenantDefaults, TenantRequest, TenantStatus, calls,
};
use grey_client::connection::routes::tenant_name;
use grey_client::connection::session::{Target, connect};
use grey_client::error::Error;
use grey_client::system::block_on;
use grey_client::{Reporter, harmless, units};

use self::members::{ALIASES_EXAMPLES, AliasesArguments, MEMBERS_EXAMPLES, MembersArguments};
use super::cluster::{NETWORKS, least_isolation, widest_network};
use super::disconnect::{DISCONNECT_EXAMPLES, DisconnectArguments, tolerated};
use super::permissions::{Permission, entering_line, ownership_line};
use super::status::{isolated, networked};
use super::tenant_quota::{
    LimitArguments, QUOTA_EXAMPLES, QuotaArguments, devices_text, guarantee_text, limits_text, parts_text,
};
use super::tenant_trust::{OWNERS_EXAMPLES, OwnersArguments, USER_EXAMPLES, UserArguments, trust_lines};
use super::tenant_usage::{self, FairnessArguments, UsageArguments};
use crate::cli::output::{Output, table};

/// A weight below this, in thousandths, is probably meant as a factor.
const SMALL_WEIGHT: u32 = 100;

/// Subcommands of `grey tenant`.
#[derive(clap::Subcommand)]
#[command(defer = true)]
pub enum TenantCommand {
    /// Create a tenant
    Create(CreateArguments),
    /// List tenants with their running and waiting tasks
    List,
    /// Show a tenant
    Show {
        /// Name of the tenant
        name: String,
    },
    /// Change a tenant's quota and weight. Values that you leave out are unchanged, but --rate also sets the burst
    #[command(after_help = QUOTA_EXAMPLES)]
    Quota(QuotaArguments),
    /// Show the usage of tenants: tasks, CPU time, memory, output, waiting time and cost
    #[command(after_help = tenant_usage::USAGE_EXAMPLES)]
    Usage(UsageArguments),
    /// Compare each tenant's fair share with what it actually got
    #[command(after_help = tenant_usage::FAIRNESS_HELP)]
    Fairness(FairnessArguments),
    /// Set the minimum isolation level of a tenant's tasks. It applies to jobs that are submitted afterwards
    Isolation {
        /// Name of the tenant
        name: String,
        /// The level; `none` leaves it to the cluster's setting
        #[arg(value_parser = PossibleValuesParser::new(SandboxName::ALL))]
        level: String,
    },
    /// Limit the network access of a tenant's tasks. It applies to jobs that are submitted afterwards
    Network {
        /// Name of the tenant
        name: String,
        /// The network; `default` leaves it to the cluster's setting
        #[arg(value_parser = PossibleValuesParser::new(NETWORKS))]
        network: String,
    },
    /// Set how long a tenant's tasks keep running when their worker loses contact with the cluster
    #[command(after_help = DISCONNECT_EXAMPLES)]
    Disconnect {
        /// Name of the tenant
        name: String,
        #[command(flatten)]
        setting: DisconnectArguments,
    },
    /// Allow or forbid `grey task exec` and `grey task port` for a tenant's tasks, also for running ones
    Entering {
        /// Name of the tenant
        name: String,
        /// The setting; `allow` leaves it to the cluster and to each task
        permission: Permission,
    },
    /// Set whether only its owner and the administrators may change a job or a schedule of a tenant
    Ownership {
        /// Name of the tenant
        name: String,
        /// The setting, which overrides the cluster's; `off` lets colleagues cancel, change and enter each other's work
        #[arg(value_parser = ["on", "off"])]
        setting: String,
    },
    /// Show or set other names for a tenant, such as the account names in Slurm scripts
    #[command(after_help = ALIASES_EXAMPLES)]
    Aliases(AliasesArguments),
    /// List, add or remove people from other tenants who may also use this one
    #[command(after_help = MEMBERS_EXAMPLES)]
    Members(MembersArguments),
    /// Show or restrict whose workers may run a tenant's tasks. A change also applies to waiting tasks
    #[command(after_help = OWNERS_EXAMPLES)]
    Owners(OwnersArguments),
    /// Show or choose the Unix user of a tenant's tasks that are separated or at the isolation level `full`
    #[command(after_help = USER_EXAMPLES)]
    User(UserArguments),
    /// Show the hit rate of a tenant's build tools, or let them put their own results into its cache
    Cache {
        /// Name of the tenant
        name: String,
        /// Allow results that have no proof. Every submitter can then choose the outputs that others get
        #[arg(long, value_name = "true|false")]
        unproved: Option<bool>,
    },
    /// Delete a tenant's uploads that no job uses, to make room in its storage quota
    Prune {
        /// Name of the tenant
        name: String,
    },
    /// Suspend a tenant: new submissions are refused, existing tasks continue
    Suspend {
        /// Name of the tenant
        name: String,
    },
    /// Resume a suspended tenant
    Resume {
        /// Name of the tenant
        name: String,
    },
}

/// Arguments of `grey tenant create`.
#[derive(clap::Args)]
pub struct CreateArguments {
    /// Name of the tenant: lower-case letters, digits and hyphens
    name: String,
    /// Weight in the fair share, in thousandths
    #[arg(long, default_value_t = 1_000, value_parser = units::weight, value_name = "THOUSANDTHS", help_heading = "Fair share")]
    weight: u32,
    /// Default CPU cores for a task, such as 500m or 2 [default: 1]
    #[arg(long, value_parser = units::cpu_millicores, value_name = "CORES", help_heading = "Defaults of tasks")]
    cpu: Option<u64>,
    /// Default memory of a task [default: 64MiB]
    #[arg(long, value_parser = units::size_bytes, value_name = "SIZE", help_heading = "Defaults of tasks")]
    memory: Option<u64>,
    /// Default maximum run time of an attempt [default: 24h]
    #[arg(long, value_parser = units::duration_ms, value_name = "TIME", help_heading = "Defaults of tasks")]
    timeout: Option<u64>,
    /// Default maximum output of an attempt [default: 64MiB]
    #[arg(long, value_parser = units::size_bytes, value_name = "SIZE", help_heading = "Defaults of tasks")]
    output_limit: Option<u64>,
    /// Default priority of a task [default: 100]
    #[arg(long, value_name = "LEVEL", help_heading = "Defaults of tasks")]
    priority: Option<u8>,
    #[command(flatten)]
    limits: LimitArguments,
}

impl CreateArguments {
    fn request(&self) -> Result<TenantRequest, Error> {
        let usual = TenantDefaults::default();
        Ok(TenantRequest {
            name: self.name.clone(),
            weight_milli: self.weight,
            defaults: TenantDefaults {
                cpu_millicores: self.cpu.unwrap_or(usual.cpu_millicores),
                memory_bytes: self.memory.unwrap_or(usual.memory_bytes),
                disk_bytes: usual.disk_bytes,
                timeout_ms: self.timeout.unwrap_or(usual.timeout_ms),
                output_limit_bytes: self.output_limit.unwrap_or(usual.output_limit_bytes),
                priority: self.priority.unwrap_or(usual.priority),
            },
            quota: self.limits.request()?,
        })
    }
}

fn standing(tenant: &TenantStatus) -> String {
    if tenant.suspended { "suspended" } else { "active" }.to_owned()
}

fn described(tenant: &TenantStatus) -> String {
    let defaults = &tenant.defaults;
    let least = tenant.least_isolation.as_deref();
    let least = least.map_or(String::new(), |least| format!("sandbox   {}\n", isolated(Some(least))));
    let widest = tenant.widest_network.as_deref();
    let widest = widest.map_or(String::new(), |widest| format!("network   {}\n", networked(Some(widest))));
    let tolerance =
        tenant.disconnect.map(|setting| format!("outages   {}\n", tolerated(setting, "as the cluster says")));
    let widest = widest
        + &tolerance.unwrap_or_default()
        + if tenant.forbids_entering { entering_line(false) } else { "" }
        + if tenant.enforces_ownership { "" } else { ownership_line(false) };
    let stored = tenant.stored.unwrap_or_default();
    let unused =
        stored.unused_uploads_bytes.map(|bytes| format!(" ({} in unused uploads)", units::shown_size(bytes)));
    let unused = unused.unwrap_or_default();
    let text = format!(
        "tenant    {} ({}), weight {}\nquota     {}\nwork      {} task(s) wait, {} run, with {}m of CPU and {} of memory\nstorage   {} of logs, {} of output files, {} of inputs{unused}\ndefaults  {}m of CPU, {} of memory, timeout {}, output limit \
         {}, priority {}\n",
        harmless(&tenant.name),
        standing(tenant),
        tenant.weight_milli,
        limits_text(&tenant.quota.in_force()),
        tenant.waiting_tasks(),
        tenant.running().tasks,
        tenant.running().cpu_millicores,
        units::shown_size(tenant.running().memory_bytes),
        units::shown_size(stored.logs_bytes),
        units::shown_size(stored.results_bytes),
        units::shown_size(stored.inputs_bytes),
        defaults.cpu_millicores,
        units::shown_size(defaults.memory_bytes),
        units::shown_span(defaults.timeout_ms),
        units::shown_size(defaults.output_limit_bytes),
        defaults.priority,
    );
    let guarantee = tenant.quota.guarantee.as_ref().map(guarantee_text).unwrap_or_default();
    text + &devices_text(tenant)
        + &guarantee
        + &tenant.quota_parts.as_ref().map(parts_text).unwrap_or_default()
        + &least
        + &widest
        + &trust_lines(tenant)
}

fn listed(tenants: &[TenantStatus]) -> String {
    let row = |tenant: &TenantStatus| {
        vec![
            harmless(&tenant.name),
            standing(tenant),
            tenant.weight_milli.to_string(),
            tenant.waiting_tasks().to_string(),
            tenant.running().tasks.to_string(),
            format!("{}m", tenant.running().cpu_millicores),
            units::shown_size(tenant.running().memory_bytes),
            units::shown_size(
                tenant
                    .stored
                    .map_or(0, |stored| stored.logs_bytes + stored.results_bytes + stored.inputs_bytes),
            ),
            limits_text(&tenant.quota.in_force()),
        ]
    };
    let rows: Vec<Vec<String>> = tenants.iter().map(row).collect();
    table(&["TENANT", "STANDING", "WEIGHT", "WAITING", "RUNNING", "CPU", "MEMORY", "STORED", "QUOTA"], &rows)
}

async fn cache(
    client: &grey_api::Client,
    name: &str,
    unproved: Option<bool>,
    output: &Output,
) -> Result<u8, Error> {
    let call = match unproved {
        Some(unproved) => calls::set_cache_settings(&CacheSettings { unproved }),
        None => calls::get_cache_settings(),
    };
    let CacheSettings { unproved } = client.call(call.tenant(name)).await?;
    let lookups = client.call(calls::get_cache_lookups().tenant(name)).await?;
    let results = if unproved { "also the unproved results of clients" } else { "only results with a proof" };
    let rate = hit_rate(&lookups);
    let text = || format!("the cache of {name} has {results}\n{}", rate.unwrap_or_default());
    output.result(&serde_json::json!({ "unproved": unproved, "lookups": lookups }), text).map(|()| 0)
}

/// A line about the lookups of build tools, if there were any.
fn hit_rate(lookups: &CacheLookups) -> Option<String> {
    let hits = lookups.hits;
    let all = hits + lookups.misses;
    let percent = (100 * hits).checked_div(all)?;
    let since = grey_proof::utc(lookups.since_ms?)?;
    Some(format!("hit rate of build tools: {percent} % ({hits} of {all} lookups since {since})\n"))
}

fn pruned(deleted: &grey_api::UploadsDeleted) -> String {
    let [gone, kept] = [deleted.deleted_bytes, deleted.kept_bytes].map(units::shown_size);
    let rest = match deleted.kept_bytes {
        0 => String::new(),
        _ => {
            format!("; {kept} are in flight, or have URLs of the bucket that are valid for up to 16 minutes")
        }
    };
    format!("deleted {gone} of unused uploads of {}{rest}\n", harmless(&deleted.tenant))
}

/// Runs a subcommand of `grey tenant`.
pub fn tenant(command: &TenantCommand, target: &Target, output: &Output) -> Result<u8, Error> {
    block_on(async {
        let client = connect(target, output).await?;
        let one = match command {
            TenantCommand::List => {
                let list = client.call(calls::list_tenants()).await?;
                output.results(&list.tenants, || listed(&list.tenants))?;
                return Ok(0);
            }
            TenantCommand::Usage(arguments) => return tenant_usage::usage(&client, arguments, output).await,
            TenantCommand::Fairness(arguments) => {
                return tenant_usage::fairness(&client, arguments, output).await;
            }
            TenantCommand::Create(arguments) => {
                client.call(calls::create_tenant(&arguments.request()?)).await?
            }
            TenantCommand::Quota(arguments) => {
                client
                    .call(calls::set_tenant_quota(tenant_name(&arguments.name)?, &arguments.request()?))
                    .await?
            }
            TenantCommand::Show { name } => client.call(calls::get_tenant(tenant_name(name)?)).await?,
            TenantCommand::Isolation { name, level } => {
                let least = least_isolation(level);
                let now = client.call(calls::set_tenant_isolation(tenant_name(name)?, &least)).await?;
                super::cluster::warn_of_unavailable_isolation(&client, output).await?;
                now
            }
            TenantCommand::Network { name, network } => {
                client.call(calls::set_tenant_network(tenant_name(name)?, &widest_network(network))).await?
            }
            TenantCommand::Disconnect { name, setting } => {
                let before = client.call(calls::get_tenant(tenant_name(name)?)).await?;
                match setting.applied_to(before.disconnect) {
                    Some(wanted) => {
                        client.call(calls::set_tenant_disconnect(tenant_name(name)?, &wanted)).await?
                    }
                    None => before,
                }
            }
            TenantCommand::Entering { name, permission } => {
                client.call(calls::set_tenant_entering(tenant_name(name)?, &permission.setting())).await?
            }
            TenantCommand::Ownership { name, setting } => {
                let setting = grey_api::OwnershipSetting { enforced: setting == "on" };
                let now = client.call(calls::set_tenant_ownership(tenant_name(name)?, &setting)).await?;
                return output.result(&now, || ownership_line(now.enforces_ownership).to_owned()).map(|()| 0);
            }
            TenantCommand::Aliases(arguments) => arguments.apply(&client).await?,
            TenantCommand::Members(arguments) => return arguments.apply(&client, output).await,
            TenantCommand::Owners(arguments) => arguments.apply(&client, output).await?,
            TenantCommand::User(arguments) => arguments.apply(&client, output).await?,
            TenantCommand::Cache { name, unproved } => return cache(&client, name, *unproved, output).await,
            TenantCommand::Prune { name } => {
                let deleted = client.call(calls::delete_unused_uploads(tenant_name(name)?)).await?;
                return output.result(&deleted, || pruned(&deleted)).map(|()| 0);
            }
            TenantCommand::Suspend { name } => client.call(calls::suspend_tenant(tenant_name(name)?)).await?,
            TenantCommand::Resume { name } => client.call(calls::resume_tenant(tenant_name(name)?)).await?,
        };
        output.result(&one, || described(&one))?;
        let has_weight = matches!(command, TenantCommand::Create(_) | TenantCommand::Quota(_));
        if has_weight && one.weight_milli < SMALL_WEIGHT {
            output.note(&format!(
                "the weight {} is in thousandths: 1000 is normal, and 2000 counts double",
                one.weight_milli
            ));
        }
        if matches!(command, TenantCommand::Create(_)) {
            output.note(&format!("next: grey token create NAME --role submitter --tenant {}", one.name));
        }
        Ok(0)
    })
}
