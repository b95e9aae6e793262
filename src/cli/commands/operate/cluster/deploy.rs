//! `grey cluster up` and `grey cluster down`.

use std::path::PathBuf;

use clap::builder::{PossibleValuesParser, TypedValueParser};
use grey_client::error::{ANSWER_IS_NO, Error};
use grey_client::{Reporter, units};
use grey_deploy::{Builds, HostOptions, RestoreWish, SitePool, SiteWish, SlurmOptions, Wish};

use crate::cli::commands::access::context::note_override;
use crate::cli::output::{Output, table};

const MAX_CONFIG_BYTES: u64 = 1 << 20;
const MAX_TIME_MS: u64 = 30 * 24 * 3_600_000;

pub const UP_EXAMPLES: &str = "\
Examples:
  grey cluster up gpu1 gpu2 gpu3
  grey cluster up --servers 3 --sudo ubuntu@10.0.0.1 ubuntu@10.0.0.2 ubuntu@10.0.0.3
  grey cluster up login.example.edu --slurm --account lab
  grey cluster up gpu4
  grey cluster up
  grey cluster up --restore monday.snapshot gpu2

Run it again to add hosts, to repair the cluster, or to install this version of Grey one node at a time. The options of
hosts are remembered. They apply to the hosts that you name. If you name all or none, they also apply to later ones.";

pub const DOWN_EXAMPLES: &str = "\
Examples:
  grey cluster down gpu4
  grey cluster down
  grey cluster down --delete-data";

#[derive(clap::Args)]
pub struct UpArguments {
    /// The machines, as you name them for ssh. Each gets a worker, and the first also a server
    #[arg(value_name = "HOST")]
    hosts: Vec<String>,
    /// Name of the cluster and of its context [default: the one that you have, or `cluster`]
    #[arg(long, help_heading = "Cluster")]
    name: Option<String>,
    /// Number of servers; 3 survive the loss of a machine [default: 1]
    #[arg(long, value_name = "COUNT", help_heading = "Cluster")]
    #[arg(value_parser = PossibleValuesParser::new(["1", "3"]).try_map(|count| count.parse::<usize>()))]
    servers: Option<usize>,
    /// Port of the servers [default: 7654, or a free one with --slurm]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..), help_heading = "Cluster")]
    port: Option<u16>,
    /// Address at which you and the other hosts reach a server; may be repeated [default: the one that ssh uses]
    #[arg(long = "address", value_parser = units::label, value_name = "HOST=ADDRESS", help_heading = "Cluster")]
    addresses: Vec<(String, String)>,
    /// Run no tasks on this host; may be repeated
    #[arg(long, value_name = "HOST", help_heading = "Cluster")]
    no_worker: Vec<String>,
    /// Grey's binary for the hosts; may be repeated for several architectures [default: this one, or else that of
    /// this release]
    #[arg(long = "binary", value_name = "FILE", help_heading = "Cluster")]
    binaries: Vec<PathBuf>,
    /// File with further configuration of the nodes
    #[arg(long, value_name = "FILE", help_heading = "Hosts")]
    config: Option<PathBuf>,
    /// Directory below which the nodes keep their data [default: /var/lib for root, or ~/.local/state]
    #[arg(long, value_name = "DIR", help_heading = "Hosts")]
    dir: Option<String>,
    /// Become root with sudo, which must not ask for a password
    #[arg(long, help_heading = "Hosts")]
    sudo: bool,
    /// Run the workers as root instead of as the user `grey`, so that tasks can run as their submitters
    #[arg(long, help_heading = "Hosts")]
    root_workers: bool,
    /// Give all users of the hosts this cluster as their default, and Slurm's commands
    #[arg(long, help_heading = "Hosts")]
    all_users: bool,
    #[command(flatten)]
    slurm: SlurmArguments,
    /// Bring the cluster back from a backup, with the first HOST as its server. FILE is on this machine, or else on that
    /// host
    #[arg(long, value_name = "FILE", help_heading = "Restore")]
    restore: Option<PathBuf>,
    /// Root key of the cluster, if this machine has not set it up
    #[arg(long, value_name = "FILE", requires = "restore", help_heading = "Restore")]
    root_key: Option<PathBuf>,
    /// Add the backup's age to the retention times even if it is below half of that of logs and results
    #[arg(long, requires = "restore", help_heading = "Restore")]
    extend_retention: bool,
}

#[derive(clap::Args)]
struct SlurmArguments {
    /// HOST is a login node of Slurm. Run the server there, and the tasks in allocations
    #[arg(long, help_heading = "Slurm")]
    slurm: bool,
    /// Account of the allocations [default: your default in Slurm]
    #[arg(long, value_name = "NAME", help_heading = "Slurm")]
    account: Option<String>,
    /// Partitions to use, in this order; may be repeated [default: the default one, and one with GPUs]
    #[arg(long = "partition", value_name = "NAME", value_delimiter = ',', help_heading = "Slurm")]
    partitions: Vec<String>,
    /// Time limit of each allocation, such as 8h [default: the most that Slurm allows, up to 24h]
    #[arg(long, value_name = "TIME", value_parser = allocation_ms, help_heading = "Slurm")]
    time: Option<u64>,
    /// Further option of sbatch, as in --sbatch=--qos=long; may be repeated
    #[arg(long, value_name = "OPTION", allow_hyphen_values = true, help_heading = "Slurm")]
    sbatch: Vec<String>,
    /// Most allocations at once for each kind of node [default: 10]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=1_000), help_heading = "Slurm")]
    max_allocations: Option<u32>,
    /// Time without a task after which an allocation is given back [default: 2m]
    #[arg(long, value_name = "TIME", value_parser = idle_ms, help_heading = "Slurm")]
    idle: Option<u64>,
    /// Directory of the compute nodes for the files of running tasks [default: their $TMPDIR, or /var/tmp]
    #[arg(long, value_name = "DIR", help_heading = "Slurm")]
    work_dir: Option<String>,
    /// Where environments are built; `auto` takes the login node if compute nodes reach no package index [default: auto]
    #[arg(long, value_name = "PLACE", value_parser = ["auto", "login", "compute"], help_heading = "Slurm")]
    builds: Option<String>,
    /// Start the server although the login node on which it ran last does not answer. The host must be off
    #[arg(long, value_name = "HOST", help_heading = "Slurm")]
    declare_off: Option<String>,
}

fn time_within(text: &str, least_ms: u64) -> Result<u64, String> {
    let time_ms = units::duration_ms(text)?;
    if (least_ms..=MAX_TIME_MS).contains(&time_ms) {
        return Ok(time_ms);
    }
    Err(format!("it must be from {} to {}", units::shown_span(least_ms), units::shown_span(MAX_TIME_MS)))
}

fn allocation_ms(text: &str) -> Result<u64, String> {
    // Slurm counts in minutes.
    Ok(time_within(text, 120_000)?.next_multiple_of(60_000))
}

fn idle_ms(text: &str) -> Result<u64, String> {
    time_within(text, 1_000)
}

impl SlurmArguments {
    fn options(&self) -> SlurmOptions {
        let builds = self.builds.as_deref().map(|place| match place {
            "login" => Builds::Login,
            "compute" => Builds::Compute,
            _ => Builds::Auto,
        });
        SlurmOptions {
            site: SiteWish {
                account: self.account.clone(),
                partitions: self.partitions.clone(),
                time_ms: self.time,
                options: self.sbatch.clone(),
            },
            max_allocations: self.max_allocations,
            idle_ms: self.idle,
            builds,
            work_dir: self.work_dir.clone(),
        }
    }
}

#[derive(clap::Args)]
pub struct DownArguments {
    /// The hosts to remove, once their tasks have finished [default: stop the whole cluster]
    #[arg(value_name = "HOST")]
    hosts: Vec<String>,
    /// Name of the cluster [default: the one that you have]
    #[arg(long)]
    name: Option<String>,
    /// Also delete the data of the nodes, which cannot be undone. The root key stays on this machine
    #[arg(long)]
    delete_data: bool,
}

impl UpArguments {
    fn wish(&self) -> Result<Wish, Error> {
        let config = self.config.as_ref().map(|path| {
            let wrong = |error: &dyn std::fmt::Display| Error::usage(format!("{}: {error}", path.display()));
            let text = grey_io::text::decode(grey_inputs::read_bounded(path, MAX_CONFIG_BYTES)?);
            let table: toml::Table = grey_document::typed_toml(&text.map_err(|error| wrong(&error))?)
                .map_err(|error| wrong(&error))?;
            Ok::<_, Error>(table.to_string())
        });
        let work_dir = self.slurm.work_dir.as_ref().filter(|path| !path.is_empty());
        for (flag, path) in [("--dir", self.dir.as_ref()), ("--work-dir", work_dir)] {
            if path.is_some_and(|path| !path.starts_with('/') || path.contains(char::is_control)) {
                return Err(Error::usage(format!("{flag} must be an absolute path on the hosts")));
            }
        }
        if let Some(word) = self.slurm.sbatch.iter().find(|word| !word.is_empty() && !word.starts_with('-')) {
            let error = Error::usage(format!("`{}` is not an option of sbatch", word.escape_debug()));
            return Err(error.hint("write each with its value, as in --sbatch=--qos=long"));
        }
        Ok(Wish {
            name: self.name.clone(),
            hosts: self.hosts.clone(),
            servers: self.servers,
            port: self.port,
            addresses: self.addresses.clone(),
            without_worker: self.no_worker.clone(),
            binaries: self.binaries.clone(),
            options: HostOptions {
                config: config.transpose()?,
                directory: self.dir.clone(),
                uses_sudo: self.sudo,
                has_root_worker: self.root_workers,
                is_for_all_users: self.all_users,
            },
            restore: self.restore.clone().map(|backup| RestoreWish {
                backup,
                root_key: self.root_key.clone(),
                extends_retention: self.extend_retention,
            }),
            uses_slurm: self.slurm.slurm,
            slurm: self.slurm.options(),
            off: self.slurm.declare_off.clone(),
        })
    }
}

fn status_of(failed: &[String], output: &Output) -> u8 {
    if failed.is_empty() {
        return 0;
    }
    output.complain(&Error::failed(format!("not finished on {}", failed.join(", "))));
    ANSWER_IS_NO
}

/// The largest allocation of each pool.
fn pools_table(pools: &[SitePool]) -> String {
    let rows = pools.iter().map(|pool| {
        let gpus = format!("{} {}", pool.size.gpus(), pool.gpu_type.as_deref().unwrap_or_default());
        vec![
            pool.name.clone(),
            grey_client::harmless(&pool.partition),
            pool.size.cpus.to_string(),
            units::shown_size(pool.size.memory_bytes),
            grey_client::harmless(gpus.trim_end()),
            units::shown_span(pool.time_ms),
        ]
    });
    table(&["POOL", "PARTITION", "CPUS", "MEMORY", "GPUS", "TIME"], &Vec::from_iter(rows))
}

pub fn up(arguments: &UpArguments, output: &Output) -> Result<u8, Error> {
    let summary = grey_deploy::up(&arguments.wish()?, output)?;
    let rows = summary.nodes.iter().map(|node| {
        let by = node.unit.as_deref().unwrap_or(if node.systemd { "systemd" } else { "plain process" });
        [&node.name, node.role, &node.host, node.change.name(), by].map(str::to_owned).to_vec()
    });
    output.result(&summary, || {
        let nodes = table(&["NODE", "ROLE", "HOST", "CHANGE", "RUNS AS"], &Vec::from_iter(rows));
        if summary.pools.is_empty() {
            nodes
        } else {
            format!("{}\n\n{}", nodes.trim_end(), pools_table(&summary.pools))
        }
    })?;
    output.note(&format!("the cluster has the context `{}`", summary.name));
    note_override(&summary.name, output);
    Ok(status_of(&summary.failed, output))
}

pub fn down(arguments: &DownArguments, output: &Output) -> Result<u8, Error> {
    let failed =
        grey_deploy::down(arguments.name.as_deref(), &arguments.hosts, arguments.delete_data, output)?;
    Ok(status_of(&failed, output))
}
