//! `grey cluster up` and `grey cluster down`.

use std::path::PathBuf;

use clap::builder::{PossibleValuesParser, TypedValueParser};
use grey_client::error::{ANSWER_IS_NO, Error};
use grey_client::{Reporter, units};
use grey_deploy::{HostOptions, RestoreWish, Wish};

use crate::cli::commands::access::context::note_override;
use crate::cli::output::{Output, table};

const MAX_CONFIG_BYTES: u64 = 1 << 20;

pub const UP_EXAMPLES: &str = "\
Examples:
  grey cluster up gpu1 gpu2 gpu3
  grey cluster up --servers 3 --sudo ubuntu@10.0.0.1 ubuntu@10.0.0.2 ubuntu@10.0.0.3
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
    /// Port of the servers [default: 7654]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..), help_heading = "Cluster")]
    port: Option<u16>,
    /// Address at which you and the other hosts reach a server; may be repeated [default: the one that ssh uses]
    #[arg(long = "address", value_parser = units::label, value_name = "HOST=ADDRESS", help_heading = "Cluster")]
    addresses: Vec<(String, String)>,
    /// Run no tasks on this host; may be repeated
    #[arg(long, value_name = "HOST", help_heading = "Cluster")]
    no_worker: Vec<String>,
    /// Grey's binary for the hosts; may be repeated for several architectures [default: this one]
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
    /// Bring the cluster back from a backup, with the first HOST as its server. FILE is on this machine, or else on that
    /// host
    #[arg(long, value_name = "FILE", help_heading = "Restore")]
    restore: Option<PathBuf>,
    /// Root key of the cluster, if this machine has not set it up
    #[arg(long, value_name = "FILE", requires = "restore", help_heading = "Restore")]
    root_key: Option<PathBuf>,
    /// Add the backup's age to the retention times, so that its logs, files and records do not expire at once
    #[arg(long, requires = "restore", help_heading = "Restore")]
    extend_retention: bool,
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
        if self.dir.as_ref().is_some_and(|path| !path.starts_with('/') || path.contains(char::is_control)) {
            return Err(Error::usage("--dir must be an absolute path on the hosts"));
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

pub fn up(arguments: &UpArguments, output: &Output) -> Result<u8, Error> {
    let summary = grey_deploy::up(&arguments.wish()?, output)?;
    let rows = summary.nodes.iter().map(|node| {
        let by = if node.systemd { "systemd" } else { "plain process" };
        [&node.name, node.role, &node.host, node.change.name(), by].map(str::to_owned).to_vec()
    });
    output
        .result(&summary, || table(&["NODE", "ROLE", "HOST", "CHANGE", "RUNS AS"], &Vec::from_iter(rows)))?;
    output.note(&format!("the cluster has the context `{}`", summary.name));
    note_override(&summary.name, output);
    Ok(status_of(&summary.failed, output))
}

pub fn down(arguments: &DownArguments, output: &Output) -> Result<u8, Error> {
    let failed =
        grey_deploy::down(arguments.name.as_deref(), &arguments.hosts, arguments.delete_data, output)?;
    Ok(status_of(&failed, output))
}
