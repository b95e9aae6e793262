//! `grey partition`: manages named sets of workers.

use std::collections::BTreeMap;

use grey_api::{Capacity, Client, ErrorCode, PartitionSettings, PartitionStatus, PartitionTerms, calls};
use grey_client::connection::routes::checked_name;
use grey_client::connection::session::{Target, connect};
use grey_client::error::Error;
use grey_client::system::block_on;
use grey_client::{Reporter, harmless, units};
use grey_document::words;
use grey_request::{amount, worker_set};

use crate::cli::output::{Output, table};

/// The names of a partition's workers that the table shows.
const SHOWN_NAMES: usize = 6;

/// Subcommands of `grey partition`.
#[derive(clap::Subcommand)]
#[command(defer = true)]
#[command(after_help = "\
Examples:
  grey partition set short --all --max-timeout 4h --default-timeout 30m --default
  grey partition set long --workers n1,n2 --max-timeout 7d
  grey partition set GPU --labels model=a100 --labels model=h100
  grey run --partition long --timeout 2d -- ./simulate

Partitions can overlap. A worker with the label partition=NAME is always in that partition.")]
pub enum PartitionCommand {
    /// Create a partition, or replace all of its settings
    Set(SetArguments),
    /// List the partitions with their time limits
    List,
    /// Delete a partition that has no unfinished job
    Delete {
        /// Name of the partition
        name: String,
    },
}

/// Arguments of `grey partition set`.
#[derive(clap::Args)]
pub struct SetArguments {
    /// Name: letters, digits, `_`, `.` and `-`
    name: String,
    /// Include all workers
    #[arg(long, conflicts_with_all = ["workers", "labels"], help_heading = "Workers")]
    all: bool,
    /// Include the workers with these names
    #[arg(
        long,
        value_name = "NAME,...",
        value_delimiter = ',',
        conflicts_with = "labels",
        help_heading = "Workers"
    )]
    workers: Vec<String>,
    /// Include the workers that have all of these labels; repeat it to include more workers
    #[arg(long, value_name = "KEY=VALUE,...", value_parser = words::labels, help_heading = "Workers")]
    labels: Vec<BTreeMap<String, String>>,
    /// Longest timeout of a task [default: 30d]
    #[arg(long, value_parser = units::duration_ms, value_name = "TIME", help_heading = "Rules")]
    max_timeout: Option<u64>,
    /// Timeout of tasks that do not set one [default: their tenant's, up to --max-timeout]
    #[arg(long, value_parser = units::duration_ms, value_name = "TIME", help_heading = "Rules")]
    default_timeout: Option<u64>,
    /// Use this partition for tasks that do not name one
    #[arg(long, help_heading = "Rules")]
    default: bool,
    /// Let several nodes of a Slurm job run on the same worker
    #[arg(long, help_heading = "Rules")]
    shared_nodes: bool,
}

impl SetArguments {
    fn settings(&self) -> PartitionSettings {
        PartitionSettings {
            all: self.all,
            workers: self.workers.clone(),
            any_labels: self.labels.clone(),
            max_timeout_ms: self.max_timeout,
            default_timeout_ms: self.default_timeout,
            default: self.default,
            shared_nodes: self.shared_nodes,
        }
    }
}

/// A partition with the workers that a tenant can use.
fn for_tenant(terms: &PartitionTerms, capacity: &Capacity) -> PartitionStatus {
    let PartitionTerms { name, max_timeout_ms, default_timeout_ms, default, shared_nodes } = terms.clone();
    let members = capacity.workers.iter().filter(|equal| equal.partitions.contains(&name));
    let mut workers: Vec<String> = members.flat_map(|equal| equal.names.clone()).collect();
    workers.sort();
    PartitionStatus {
        name,
        workers: workers.len() as u64,
        settings: PartitionSettings {
            workers,
            max_timeout_ms,
            default_timeout_ms,
            default,
            shared_nodes,
            ..PartitionSettings::default()
        },
    }
}

/// Only operators may read the definitions, which can name the workers of other tenants.
async fn list(client: &Client, target: &Target) -> Result<Vec<PartitionStatus>, Error> {
    match client.call(calls::list_partitions()).await {
        Err(error) if error.problem().is_some_and(|problem| problem.code == ErrorCode::Forbidden) => {
            let capacity = client.call(calls::get_capacity().tenant(target.tenant().as_deref())).await?;
            Ok(capacity.partitions.iter().map(|terms| for_tenant(terms, &capacity)).collect())
        }
        listed => Ok(listed?.partitions),
    }
}

fn row(PartitionStatus { name, settings, workers }: &PartitionStatus) -> Vec<String> {
    let time = |time_ms: Option<u64>| time_ms.map_or("-".to_owned(), amount::time);
    let yes = |is_set: bool| if is_set { "yes" } else { "-" }.to_owned();
    let chosen = match settings.workers.len() {
        _ if settings.all => "all".to_owned(),
        0 if settings.any_labels.is_empty() => format!("partition={name}"),
        0 => worker_set(&[], &[], &settings.any_labels).labels_text(),
        1..=SHOWN_NAMES => settings.workers.join(","),
        count => format!("{count} names"),
    };
    vec![
        harmless(name),
        yes(settings.default),
        time(settings.max_timeout_ms),
        time(settings.default_timeout_ms),
        yes(settings.shared_nodes),
        workers.to_string(),
        harmless(&chosen),
    ]
}

fn listed(partitions: &[PartitionStatus]) -> String {
    let heading =
        ["NAME", "DEFAULT", "MAX TIMEOUT", "DEFAULT TIMEOUT", "SHARED NODES", "WORKERS", "SELECTION"];
    table(&heading, &Vec::from_iter(partitions.iter().map(row)))
}

pub fn partition(command: &PartitionCommand, target: &Target, output: &Output) -> Result<u8, Error> {
    const NAME: &str = "a partition's name, which has letters, digits, `_`, `.` and `-`";
    block_on(async {
        let client = connect(target, output).await?;
        match command {
            PartitionCommand::Set(arguments) => {
                let name = checked_name(&arguments.name, NAME)?;
                let set = client.call(calls::set_partition(name, &arguments.settings())).await?;
                output.result(&set, || listed(core::slice::from_ref(&set)))?;
                if set.workers == 0 {
                    output.note("it has no worker yet, so its tasks wait; --all, --workers or --labels chooses workers");
                } else if set.workers < set.settings.workers.len() as u64 {
                    output.note(
                        "some of these names belong to no worker yet; `grey node list` shows the workers",
                    );
                }
            }
            PartitionCommand::List => {
                let partitions = list(&client, target).await?;
                output.results(&partitions, || listed(&partitions))?;
            }
            PartitionCommand::Delete { name } => {
                let deleted = client.call(calls::delete_partition(checked_name(name, NAME)?)).await?;
                output.result(&deleted, || format!("{}\n", harmless(&deleted.name)))?;
                if deleted.settings.default {
                    output
                        .note("it was the default, so tasks that name no partition can now use all workers");
                }
            }
        }
        Ok(0)
    })
}
