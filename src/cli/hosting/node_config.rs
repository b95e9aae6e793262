//! Configuration of `grey server`, `grey worker` and the local cluster: a file, overridden by flags and variables.

use std::fmt::Display;
use std::path::{Path, PathBuf};

use grey_client::error::Error;
use grey_exec::Submitters;
use grey_hosting::LocalOptions;
use grey_node::config::{ConfigError, Configuration, NodeKind, Retention, ServerConfig, WorkerConfig};

use super::node_flags::{NodeFlags, Process, Server, Worker, absolute, with_variable};
use super::otel_variables::apply_otel_variables;

/// The executable of a task's launcher: this binary, even after its file was replaced.
pub const LAUNCHER: &str = "/proc/self/exe";

/// The argument that names the file.
#[derive(Debug, clap::Args)]
#[command(mut_arg("config", |argument| with_variable(argument, "GREY_CONFIG")))]
struct FileArgument {
    /// Configuration file of the node (TOML); flags and variables override it
    #[arg(long, value_name = "FILE", help_heading = "Node")]
    config: Option<PathBuf>,
}

/// Arguments of a server or a worker.
#[derive(Debug, clap::Args)]
pub struct NodeArguments<P: Process> {
    #[command(flatten)]
    file: FileArgument,
    #[command(flatten)]
    flags: NodeFlags<P>,
}

pub type ServerArguments = NodeArguments<Server>;
pub type WorkerArguments = NodeArguments<Worker>;

/// The error for an invalid configuration.
pub fn wrong(source: impl Display, error: &ConfigError) -> Error {
    invalid(source, &error.to_string())
}

fn invalid(source: impl Display, problems: &str) -> Error {
    Error::usage(format!("{source}:\n  {}", problems.replace('\n', "\n  ")))
        .hint("docs/grey.toml describes all settings")
}

/// The error for the problems of flags, and for those of the configuration that they have changed, if there are any.
fn checked<T, P>(
    outcome: Result<T, ConfigError>,
    flags: &NodeFlags<P>,
    mut problems: Vec<String>,
    source: &str,
) -> Result<T, Error> {
    match outcome {
        Ok(config) if problems.is_empty() => return Ok(config),
        Ok(_) => {}
        Err(error) => problems.extend(error.0.iter().map(|problem| flags.explain(problem))),
    }
    Err(invalid(source, &problems.join("\n")))
}

impl<P: Process> NodeArguments<P> {
    /// Reads the file with all that overrides it. `data_dir` comes from the global option or GREY_DATA.
    fn read<T>(
        &self,
        kind: NodeKind,
        data_dir: Option<&Path>,
        read: fn(&Configuration) -> Result<T, ConfigError>,
    ) -> Result<T, Error> {
        let mut configuration = Configuration::default();
        let mut source = format!("invalid configuration of the {}", kind.name());
        if let Some(path) = &self.file.config {
            source = path.display().to_string();
            configuration = Configuration::read(path).map_err(|error| wrong(&source, &error))?;
            // It may hold a join token, or the keys of a bucket.
            grey_hosting::keep_from_tasks(path);
        }
        if let Some(directory) = data_dir {
            configuration.set(&[kind.name(), "data_dir"], absolute(directory).map_err(Error::usage)?);
        }
        let problems = self.flags.apply(&mut configuration);
        apply_otel_variables(&mut configuration, |name| std::env::var(name).ok())?;
        checked(read(&configuration), &self.flags, problems, &source)
    }
}

impl ServerArguments {
    /// The server's configuration, or all its problems.
    pub fn config(&self, data_dir: Option<&Path>) -> Result<ServerConfig, Error> {
        self.read(NodeKind::Server, data_dir, Configuration::server)
    }
}

impl WorkerArguments {
    /// The worker's configuration, or all its problems.
    pub fn config(&self, data_dir: Option<&Path>) -> Result<WorkerConfig, Error> {
        self.read(NodeKind::Worker, data_dir, Configuration::worker)
    }
}

/// Arguments of a local cluster, which has no file.
#[derive(clap::Args)]
pub struct LocalSettings<P: Process> {
    #[command(flatten)]
    flags: NodeFlags<P>,
    /// Queue tasks that the worker cannot run without a warning, also for commands that wait for them
    #[arg(long, env = "GREY_QUEUE_UNPLACEABLE", value_parser = clap::builder::FalseyValueParser::new(), help_heading = "Resources for tasks")]
    queue_unplaceable: bool,
}

impl<P: Process> LocalSettings<P> {
    /// The options of a cluster that listens only on its socket and never ends by itself, or all their problems.
    ///
    /// `submitters` applies unless all are trusted. `environment` has the variables of OpenTelemetry.
    pub fn options(
        &self,
        data_dir: &Path,
        submitters: Submitters,
        environment: impl Fn(&str) -> Option<String>,
    ) -> Result<LocalOptions, Error> {
        let mut configuration = Configuration::default();
        let problems = self.flags.apply(&mut configuration);
        apply_otel_variables(&mut configuration, environment)?;
        let config = checked(configuration.local(data_dir), &self.flags, problems, "invalid settings")?;
        let worker = config.worker;
        Ok(LocalOptions {
            data_dir: data_dir.to_owned(),
            launcher: PathBuf::from(LAUNCHER),
            listen: None,
            idle_exit: None,
            metrics_listen: config.metrics_listen,
            traces: worker.traces,
            submitters: if worker.trusts_submitters { Submitters::Trusted } else { submitters },
            labels: worker.labels,
            devices: worker.devices,
            finds_cards: worker.finds_cards,
            queues_unplaceable: self.queue_unplaceable,
            mounts: worker.mounts,
            network_allow: worker.network_allow,
            cdi_dirs: worker.cdi_dirs,
            retention: Retention::with(&config.retention),
            given_retention: config.retention.iter().map(|(retained, _)| *retained).collect(),
            intake: config.intake,
            webhooks: config.webhooks,
        })
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use grey_node::config::TABLES;
    use grey_node::config::row::{Flag, Form, Row};

    use super::*;

    #[derive(Parser)]
    enum Command {
        Server(Box<ServerArguments>),
        Worker(Box<WorkerArguments>),
    }

    fn server(arguments: &[&str], data_dir: Option<&str>) -> Result<ServerConfig, Error> {
        match Command::parse_from([&["grey", "server"], arguments].concat()) {
            Command::Server(arguments) => arguments.config(data_dir.map(Path::new)),
            Command::Worker(_) => panic!("a server was asked for"),
        }
    }

    fn worker(arguments: &[&str], data_dir: Option<&str>) -> Result<WorkerConfig, Error> {
        match Command::parse_from([&["grey", "worker"], arguments].concat()) {
            Command::Worker(arguments) => arguments.config(data_dir.map(Path::new)),
            Command::Server(_) => panic!("a worker was asked for"),
        }
    }

    #[test]
    fn flags_alone_configure_server_and_worker() {
        let config = server(
            &["--listen", "127.0.0.1:7701", "--name", "s1", "--retain-logs", "1d", "--submit-rate", "5"],
            Some("/d"),
        );
        let config = config.unwrap();
        assert_eq!((config.name.as_str(), config.advertise.to_string().as_str()), ("s1", "127.0.0.1:7701"));
        assert_eq!((config.retention.logs_ms, config.intake.tasks_per_second), (86_400_000, Some(5)));
        let flags = ["--join", "a:1,b:2", "--join-token", "t", "--label", "zone=a", "--device", "gpu=2"];
        let config = worker(&flags, Some("/d")).unwrap();
        assert_eq!(config.servers.iter().map(ToString::to_string).collect::<Vec<_>>(), ["a:1", "b:2"]);
        assert!(config.token.is_some());
        assert_eq!((config.labels["zone"].as_str(), config.devices["gpu"]), ("a", 2));
        let flags = ["--join", "a:1", "--join-token", "t", "--network-allow", "10.1.0.0/16,fd00::/8"];
        assert_eq!(worker(&flags, Some("/d")).unwrap().network_allow.len(), 2);
    }

    #[test]
    fn flags_override_config_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("grey.toml");
        let text = "[server]\nname = \"a\"\ndata_dir = \"/a\"\nadvertise = \"a\"\n[server.join]\nservers = [\"a\"]\ntoken = \"a\"\n";
        std::fs::write(&path, text).unwrap();
        let file = path.to_str().unwrap();
        let config =
            server(&["--config", file, "--name", "b", "--join-token-file", "/t"], Some("/b")).unwrap();
        assert_eq!((config.name.as_str(), config.data_dir.as_path()), ("b", Path::new("/b")));
        assert_eq!(
            config.join.unwrap().token.unwrap().read().unwrap_err().0.len(),
            1,
            "the file is not there"
        );
        let config = server(&["--config", file], None).unwrap();
        assert_eq!((config.name.as_str(), config.data_dir.as_path()), ("a", Path::new("/a")));
    }

    #[test]
    fn config_error_lists_all_missing_and_invalid_fields() {
        let error = server(&["--listen", "nowhere", "--retain-logs", "1"], None).unwrap_err();
        assert_eq!(error.exit_status, 2);
        for field in ["server.data_dir", "server.listen", "server.advertise", "server.retention.logs"] {
            assert!(error.message.contains(field), "{}", error.message);
        }
        let error = worker(&["--join", "no where"], None).unwrap_err();
        assert!(error.message.contains("worker.data_dir") && error.message.contains("worker.servers"));
    }

    #[test]
    fn limit_of_submissions_in_flight_is_read_under_both_names() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("grey.toml");
        let limit = |intake: &str, flags: &[&str]| {
            std::fs::write(&path, format!("[server]\nadvertise = 'a'\n[server.intake]\n{intake}")).unwrap();
            let config = server(&[&["--config", path.to_str().unwrap()], flags].concat(), Some("/d"));
            config.map(|config| config.intake.proposals).map_err(|error| error.message)
        };
        for key in ["max_in_flight = 3", "under_way = 3"] {
            assert_eq!(limit(key, &[]), Ok(Some(3)));
            assert_eq!(limit(key, &["--max-in-flight", "5"]), Ok(Some(5)));
        }
        assert!(limit("max_in_flight = 3\nunder_way = 4", &[]).unwrap_err().contains("remove this key"));
    }

    /// The flag of a row with the row's example as its value.
    fn words_of(row: &Row, flag: &Flag) -> String {
        let value = match &format!("a = {}", row.example).parse::<toml::Table>().unwrap()["a"] {
            toml::Value::Boolean(_) => return format!("--{}", flag.long),
            toml::Value::String(text) => text.replace('…', "token"),
            toml::Value::Array(items) => {
                items.iter().map(|item| item.as_str().unwrap()).collect::<Vec<_>>().join(",")
            }
            number => number.to_string(),
        };
        format!("--{}={value}", flag.long)
    }

    #[test]
    fn every_flag_has_the_effect_of_its_key() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("grey.toml");
        let example =
            std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/docs/grey.toml")).unwrap();
        let example: toml::Table = example.parse().unwrap();
        let read = |kind: NodeKind, file: &toml::Table, flags: &[&str]| {
            std::fs::write(&path, file.to_string()).unwrap();
            let words = [&["--config", path.to_str().unwrap()], flags].concat();
            match kind {
                NodeKind::Server => format!("{:?}", server(&words, None).unwrap()),
                NodeKind::Worker => format!("{:?}", worker(&words, None).unwrap()),
            }
        };
        let edited = |table: &str, edit: &dyn Fn(&mut toml::Table)| {
            let mut file = example.clone();
            edit(table.split('.').fold(&mut file, |outer, name| outer[name].as_table_mut().unwrap()));
            file
        };
        for table in TABLES {
            for row in table.rows {
                let Some(flag) = &row.flag else { continue };
                let without_key = edited(table.path, &|keys| drop(keys.remove(row.key)));
                let with_key = edited(table.path, &|keys| {
                    if flag.form == Form::Switch {
                        keys.insert(row.key.to_owned(), true.into());
                    } else if row.is_alternative {
                        keys.remove(flag.replaces.unwrap());
                        keys.insert(row.key.to_owned(), "token".into());
                    }
                });
                for kind in table.readers {
                    let by_flag = read(*kind, &without_key, &[&words_of(row, flag)]);
                    assert_eq!(by_flag, read(*kind, &with_key, &[]), "--{}", flag.long);
                }
            }
        }
    }

    #[test]
    fn flags_for_entries_keep_the_other_entries_and_keys_of_the_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("grey.toml");
        let text =
            "[worker]\nlabels = { a = '1', b = '1' }\nmounts.data = { path = '/a', tenants = ['ada'] }\n";
        std::fs::write(&path, text).unwrap();
        let file = path.to_str().unwrap();
        let flags = ["--config", file, "--label", "b=2,c=2", "--mount", "data=/b:rw", "--device", "auto"];
        let config = worker(&flags, Some("/d")).unwrap();
        assert_eq!(Vec::from_iter(config.labels.values()), ["1", "2", "2"]);
        let mount = &config.mounts[0];
        assert_eq!((mount.path.as_path(), mount.writable), (Path::new("/b"), true));
        assert_eq!(mount.tenants, Some(vec!["ada".to_owned()]));
        assert!(config.finds_cards);
    }
}
