//! The commands and their arguments.

use std::ffi::OsString;

use clap::builder::Resettable;
use clap::{CommandFactory, Parser, Subcommand};

use super::completions;
use crate::cli::commands::access::{context, login, ui, user};
use crate::cli::commands::evidence::{audit, verify};
use crate::cli::commands::operate::{
    autoscale, bench, cluster, node, partition, simulation, tenant, token, top, trust,
};
use crate::cli::commands::work::{
    data, download_cache, environment, events, image, init, job, map, run, schedule, secret, slurm, submit,
    task,
};
use crate::cli::global::Global;
use crate::cli::hosting;

const EXAMPLES: &str = "\
Examples:
  grey run echo hello                        run a command as a task on the local cluster
  grey run --proof hello.json -- echo hello  and keep the signed proof of it
  grey submit job.toml --wait                run the tasks of a file
  grey verify hello.json                     check a proof, offline
  grey job list                              what was submitted
  grey top                                   the cluster at work, live
  grey ui                                    jobs, tasks and the cluster in a browser
  grey events                                what happens to jobs, as it happens
  grey context list                          the clusters that are known by name
  grey doctor                                the health of the cluster and this machine

Short forms: `grey ps` lists tasks, `grey jobs` lists jobs, and `grey logs`, `status`, `wait`, `cancel` and `stop`
take a task or a job, such as t1 or j1.

Exit status of `run`: the task's own, 124 timeout, 125 Grey's failure or refusal, 126 not executable,
127 not found, 128+n signal n. Of other commands: 0 done, 1 the answer is no, 3 refused, 4 unreachable.
2 is wrong usage everywhere.";

/// A task cluster whose results can be proved.
#[derive(Parser)]
#[command(name = "grey", bin_name = "grey", version, about, after_help = EXAMPLES)]
pub struct Arguments {
    #[command(flatten)]
    pub global: Global,
    #[command(subcommand)]
    pub command: Command,
}

impl Arguments {
    /// All commands with their arguments. `Arguments::command` leaves out the arguments until the parser reaches their
    /// command, because defining all of them is most of the time that the program needs to start.
    pub fn definition() -> clap::Command {
        let outline = Arguments::command();
        let mut whole = outline.clone();
        whole.build();
        restore_texts(&mut whole, &outline);
        whole
    }
}

/// When clap adds deferred arguments, the texts of their struct replace those of the command.
fn restore_texts(command: &mut clap::Command, outline: &clap::Command) {
    let about = Resettable::from(outline.get_about().cloned());
    let long_about = Resettable::from(outline.get_long_about().cloned());
    *command = std::mem::take(command).about(about).long_about(long_about);
    if let Some(examples) = outline.get_after_help() {
        *command = std::mem::take(command).after_help(examples.clone());
    }
    for below in command.get_subcommands_mut() {
        if let Some(outline) = outline.find_subcommand(below.get_name()) {
            restore_texts(below, outline);
        }
    }
}

#[derive(Subcommand)]
#[command(defer = true)]
pub enum Command {
    /// Run a command as a task and wait for it
    Run(Box<run::RunArguments>),
    /// Open a shell in a new task, and fetch the changed files when you leave
    Shell(run::ShellArguments),
    /// Follow a task again, and fetch its files
    Attach(run::AttachArguments),
    /// Set up this directory as a project, so that tasks get its files and packages
    Init(init::InitArguments),
    /// Build, list and delete the environments of tasks
    #[command(subcommand)]
    Environment(environment::EnvironmentCommand),
    /// Submit a job from a task file
    Submit(Box<submit::SubmitArguments>),
    /// Run a command for each line of standard input, with the files it names
    Map(Box<map::MapArguments>),
    /// Run the local cluster in the foreground, and serve its API on the loopback interface
    #[command(hide = hosting::IS_ABSENT)]
    Dev(hosting::DevArguments),
    /// Stop the local cluster's background process; its data is kept
    #[command(hide = hosting::IS_ABSENT)]
    Down,
    /// Show, follow and cancel tasks
    #[command(subcommand)]
    Task(task::TaskCommand),
    /// Show, follow, cancel and rerun jobs
    #[command(subcommand)]
    Job(job::JobCommand),
    /// Verify a proof offline
    Verify(verify::VerifyArguments),
    /// Run a server of a cluster
    #[command(hide = hosting::IS_ABSENT)]
    Server(Box<hosting::ServerArguments>),
    /// Run a worker of a cluster
    ///
    /// If this process exits, its tasks keep running for their `disconnect` time, which by default is as long as they
    /// have already run, up to 10 minutes. Restart the worker in the same directory within that time, and it takes them
    /// over. Before you stop a worker permanently, drain it with `grey node drain`.
    #[command(hide = hosting::IS_ABSENT)]
    Worker(Box<hosting::WorkerArguments>),
    /// Create a cluster, add nodes, and manage it
    #[command(subcommand)]
    Cluster(cluster::ClusterCommand),
    /// Show the leader, tenants and the load of workers, live
    #[command(after_help = top::EXAMPLES)]
    Top(top::TopArguments),
    /// Open the cluster's web page in a browser, and log in
    Ui(ui::UiArguments),
    /// Print the events of all jobs, one per line, until Ctrl-C
    #[command(after_help = events::EXAMPLES)]
    Events,
    /// Manage the nodes of a cluster
    #[command(subcommand)]
    Node(node::NodeCommand),
    /// Upload container images for build tools
    #[command(subcommand)]
    Image(image::ImageCommand),
    /// Run scripts and tools that were written for Slurm
    #[command(subcommand)]
    Slurm(slurm::SlurmCommand),
    /// Manage named sets of workers, and their time limits
    #[command(subcommand)]
    Partition(partition::PartitionCommand),
    /// Start machines for waiting tasks, and stop idle ones
    #[command(after_help = autoscale::EXAMPLES)]
    Autoscale(autoscale::AutoscaleArguments),
    /// Manage tenants
    #[command(subcommand)]
    Tenant(tenant::TenantCommand),
    /// Simulate how other weights or workers would affect waiting tasks, without changing anything
    #[command(name = "whatif")]
    WhatIf(simulation::SimulationArguments),
    /// Manage tokens
    #[command(subcommand)]
    Token(token::TokenCommand),
    /// Map people to Unix users
    #[command(subcommand)]
    User(user::UserCommand),
    /// Manage schedules, which submit jobs at set times
    #[command(subcommand)]
    Schedule(schedule::ScheduleCommand),
    /// Manage data sets: files that tasks get by name
    #[command(subcommand)]
    Data(data::DataCommand),
    /// Manage secrets: values that tasks get by name
    #[command(subcommand)]
    Secret(secret::SecretCommand),
    /// Manage the downloads that workers keep for your tasks
    #[command(subcommand)]
    DownloadCache(download_cache::DownloadCacheCommand),
    /// List, export and verify audit records: changes of tenants, tokens and nodes, and refused requests
    #[command(subcommand)]
    Audit(audit::AuditCommand),
    /// Manage the trust policy, and check the attestation evidence of nodes
    #[command(subcommand)]
    Trust(trust::TrustCommand),
    /// Check a node's configuration
    #[command(subcommand, hide = hosting::IS_ABSENT)]
    Config(hosting::ConfigCommand),
    /// Manage contexts: named clusters
    #[command(subcommand)]
    Context(context::ContextCommand),
    /// Log in to a cluster through an identity provider, and store the token in a context
    Login(login::LoginArguments),
    /// Check the cluster's health, and the limits and sandboxes of this machine
    Doctor,
    /// Benchmark this machine with a temporary cluster, or a given cluster
    Bench(bench::BenchArguments),
    /// Simulate a cluster under faults, and print the seed of each failure
    #[command(hide = hosting::IS_ABSENT)]
    Sim(hosting::SimArguments),
    /// Print the JSON Schema of task files
    Schema,
    /// Print shell completions
    Completions {
        /// The shell
        shell: clap_complete::Shell,
    },
    /// Print the contexts, jobs or tasks that a shell completes
    #[command(name = "__complete", hide = true)]
    Complete {
        /// The kind of names
        what: completions::Live,
        /// The words before the cursor, for `next`
        #[arg(last = true)]
        words: Vec<OsString>,
    },
    /// Run the local cluster's background process
    #[command(name = "__local", hide = true)]
    Local(hosting::LocalArguments),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_arguments_are_well_formed() {
        Arguments::command().debug_assert();
    }

    #[test]
    fn definition_has_the_arguments_and_the_description_of_a_deferred_command() {
        let outline = Arguments::command();
        assert_eq!(outline.find_subcommand("run").unwrap().get_arguments().count(), 0);

        let whole = Arguments::definition();
        let run = whole.find_subcommand("run").unwrap();
        assert!(run.get_arguments().any(|argument| argument.get_long() == Some("timeout")));
        assert_eq!(run.get_about().unwrap().to_string(), "Run a command as a task and wait for it");
    }
}
