//! Configuration of `grey server` and `grey worker`: a file, overridden by flags and variables.

use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};

use grey_client::error::Error;
use grey_client::units;
use grey_node::config::{
    ConfigError, Configuration, HTTP_PATH, NodeKind, ServerConfig, TracesConfig, WorkerConfig,
};

/// Arguments common to servers and workers.
#[derive(Debug, Default, clap::Args)]
pub struct NodeArguments {
    /// Configuration file of the node (TOML); flags and variables override it
    #[arg(long, env = "GREY_CONFIG", value_name = "FILE", help_heading = "Node")]
    config: Option<PathBuf>,
    /// Name of the node, which is fixed once it has joined [default: the host name]
    #[arg(long, env = "GREY_NODE_NAME", value_name = "NAME", help_heading = "Node")]
    name: Option<String>,
    /// Servers of the cluster, separated by commas; one reachable server is enough
    #[arg(
        long,
        env = "GREY_JOIN",
        value_delimiter = ',',
        value_name = "HOST:PORT",
        help_heading = "Joining"
    )]
    join: Vec<String>,
    /// File with the join token
    #[arg(long, env = "GREY_JOIN_TOKEN_FILE", value_name = "FILE", help_heading = "Joining")]
    join_token_file: Option<PathBuf>,
    /// The join token; prefer the variable, because other users of this machine can see a command line
    #[arg(
        long,
        env = "GREY_JOIN_TOKEN",
        hide_env_values = true,
        value_name = "TOKEN",
        help_heading = "Joining"
    )]
    join_token: Option<String>,
    /// Address and port for metrics, or a port of 127.0.0.1 [default: no metrics]
    #[arg(long, env = "GREY_METRICS_LISTEN", value_name = "ADDRESS", help_heading = "Monitoring")]
    metrics_listen: Option<String>,
    #[command(flatten)]
    traces: TracesArguments,
    /// Log format: text or json [default: text]
    #[arg(long, env = "GREY_LOG_FORMAT", value_name = "FORMAT", help_heading = "Monitoring")]
    log_format: Option<String>,
    /// Log level, such as info or grey_node=debug [default: info]
    #[arg(long, env = "GREY_LOG", value_name = "LEVEL", help_heading = "Monitoring")]
    log_level: Option<String>,
}

/// The name of OTLP over HTTP with protobuf in `OTEL_EXPORTER_OTLP_PROTOCOL`.
const HTTP: &str = "http/protobuf";

/// Arguments for the export of traces.
#[derive(Debug, Default, clap::Args)]
pub struct TracesArguments {
    /// Collector for traces (OTLP), such as http://127.0.0.1:4317 for gRPC or http://127.0.0.1:4318 for HTTP [default:
    /// OTEL_EXPORTER_OTLP_ENDPOINT, or no traces]
    #[arg(long, env = "GREY_TRACES_ENDPOINT", value_name = "URL", help_heading = "Monitoring")]
    traces_endpoint: Option<String>,
    /// File with the collector's certificate authorities, for https [default: OTEL_EXPORTER_OTLP_CERTIFICATE]
    #[arg(long, env = "GREY_TRACES_CA_FILE", value_name = "FILE", help_heading = "Monitoring")]
    traces_ca_file: Option<PathBuf>,
    /// Sampling ratio for new traces, 0 to 1; requests with a `traceparent` keep their caller's decision [default: 1]
    #[arg(long, env = "GREY_TRACES_RATIO", value_name = "RATIO", help_heading = "Monitoring")]
    traces_ratio: Option<f64>,
}

/// Value of a standard OpenTelemetry variable, for traces or for all signals. `None` if the environment
/// disables traces, or selects an exporter or protocol other than OTLP with protobuf: that collector would not
/// understand Grey.
fn standard(variable: &str, environment: &impl Fn(&str) -> Option<String>) -> Option<String> {
    let of = |name: &str| {
        let said = |prefix: &str| environment(&format!("{prefix}_{name}")).filter(|said| !said.is_empty());
        said("OTEL_EXPORTER_OTLP_TRACES").or_else(|| said("OTEL_EXPORTER_OTLP"))
    };
    let is_off = environment("OTEL_SDK_DISABLED").is_some_and(|said| said.eq_ignore_ascii_case("true"));
    let exporters = environment("OTEL_TRACES_EXPORTER").filter(|said| !said.is_empty());
    let is_other = exporters.is_some_and(|said| said.split(',').all(|exporter| exporter.trim() != "otlp"));
    let is_known = of("PROTOCOL").is_none_or(|protocol| ["grpc", HTTP].contains(&protocol.as_str()));
    if is_off || is_other || !is_known { None } else { of(variable) }
}

/// The collector of the standard variables. HTTP is the default protocol, except at the port of gRPC. A URL for HTTP has
/// a path.
fn standard_collector(environment: &impl Fn(&str) -> Option<String>) -> Option<String> {
    let endpoint = standard("ENDPOINT", environment)?;
    let host = endpoint.trim_end_matches('/');
    let is_http = match standard("PROTOCOL", environment) {
        Some(protocol) => protocol == HTTP,
        None => !host.ends_with(":4317"),
    };
    let has_path = host.split_once("://").is_some_and(|(_, rest)| rest.contains('/'));
    let of_traces = environment("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT").is_some_and(|said| !said.is_empty());
    // The variable for traces has the whole URL, and the one for all signals its beginning.
    let is_whole = !is_http || (of_traces && has_path);
    Some(if is_whole { endpoint } else { format!("{host}{HTTP_PATH}") })
}

impl TracesArguments {
    /// Overrides the file with the arguments. The standard OpenTelemetry variables apply where neither sets a value.
    fn put(
        &self,
        configuration: &mut Configuration,
        environment: impl Fn(&str) -> Option<String>,
    ) -> Result<(), Error> {
        const ENDPOINT: [&str; 2] = ["traces", "endpoint"];
        const CA_FILE: [&str; 2] = ["traces", "ca_file"];
        if let Some(endpoint) = &self.traces_endpoint {
            configuration.set(&ENDPOINT, endpoint.as_str());
        }
        if let Some(path) = &self.traces_ca_file {
            configuration.set(&CA_FILE, absolute(path)?);
        }
        let shared_ca_file = standard("CERTIFICATE", &environment);
        if configuration.has(&ENDPOINT) {
            if !configuration.has(&CA_FILE)
                && let Some(path) = shared_ca_file
            {
                configuration.set(&CA_FILE, absolute(Path::new(&path))?);
            }
        } else if let Some(endpoint) = standard_collector(&environment) {
            configuration.share_collector(endpoint, shared_ca_file.map(PathBuf::from));
        }
        if let Some(ratio) = self.traces_ratio {
            configuration.set(&["traces", "ratio"], ratio);
        }
        Ok(())
    }

    /// Trace export of a node without a configuration file.
    ///
    /// # Errors
    /// All problems of the settings.
    pub fn config(&self) -> Result<Option<TracesConfig>, Error> {
        let mut configuration = Configuration::default();
        self.put(&mut configuration, |name| std::env::var(name).ok())?;
        configuration.traces().map_err(|error| wrong("invalid tracing settings", &error))
    }
}

fn absolute(path: &Path) -> Result<String, Error> {
    let path = std::path::absolute(path).map_err(|error| Error::io("use", path.display(), &error))?;
    path.into_os_string()
        .into_string()
        .map_err(|path| Error::usage(format!("{} is not UTF-8 text", Path::new(&path).display())))
}

/// An empty variable counts as unset. Compose and templates make them from `${NAME:-}`.
pub fn without_empty_variable(argument: clap::Arg) -> clap::Arg {
    let is_empty = argument.get_env().and_then(std::env::var_os).is_some_and(|value| value.is_empty());
    if is_empty { argument.env(None) } else { argument }
}

/// The variable of `--max-in-flight`: its alias, if only that is set.
pub fn in_flight_variable() -> &'static str {
    const NAMES: [&str; 2] = ["GREY_MAX_IN_FLIGHT", "GREY_UNDER_WAY"];
    let is_set = |name: &&str| std::env::var_os(name).is_some_and(|value| !value.is_empty());
    NAMES.into_iter().find(is_set).unwrap_or(NAMES[0])
}

/// Arguments of `grey server`.
#[derive(Debug, Default, clap::Args)]
#[command(mut_args = without_empty_variable)]
pub struct ServerArguments {
    #[command(flatten)]
    node: NodeArguments,
    /// Address to listen on, for clients and nodes [default: 0.0.0.0:7654]
    #[arg(long, env = "GREY_LISTEN", value_name = "ADDRESS", help_heading = "Node")]
    listen: Option<String>,
    /// Address that other nodes and clients connect to [default: the listening address, if it is a single one]
    #[arg(long, env = "GREY_ADVERTISE", value_name = "HOST:PORT", help_heading = "Node")]
    advertise: Option<String>,
    /// Certificate chain (PEM) to present to API clients; reloaded when it changes [default: the cluster's]
    #[arg(
        long,
        env = "GREY_CERTIFICATE",
        value_name = "FILE",
        requires = "certificate_key",
        help_heading = "Node"
    )]
    certificate: Option<PathBuf>,
    /// Private key of this certificate (PEM)
    #[arg(
        long,
        env = "GREY_CERTIFICATE_KEY",
        value_name = "FILE",
        requires = "certificate",
        help_heading = "Node"
    )]
    certificate_key: Option<PathBuf>,
    /// Extra name or IP address in the cluster's certificate for clients, such as that of a TCP proxy; may be repeated
    #[arg(
        long = "certificate-name",
        env = "GREY_CERTIFICATE_NAMES",
        value_delimiter = ',',
        value_name = "HOST",
        help_heading = "Node"
    )]
    certificate_names: Vec<String>,
    /// How long to keep large logs after their job finishes [default: 30d]
    #[arg(long, env = "GREY_RETAIN_LOGS", value_name = "TIME", help_heading = "Retention")]
    retain_logs: Option<String>,
    /// How long to keep large output files [default: 30d]
    #[arg(long, env = "GREY_RETAIN_RESULTS", value_name = "TIME", help_heading = "Retention")]
    retain_results: Option<String>,
    /// How long to keep records and proofs [default: 90d]
    #[arg(long, env = "GREY_RETAIN_HISTORY", value_name = "TIME", help_heading = "Retention")]
    retain_history: Option<String>,
    /// How long to keep unused inputs, at least 24h [default: 7d]
    #[arg(long, env = "GREY_RETAIN_INPUTS", value_name = "TIME", help_heading = "Retention")]
    retain_inputs: Option<String>,
    /// How long to keep audit records [default: 400d]
    #[arg(long, env = "GREY_RETAIN_AUDIT", value_name = "TIME", help_heading = "Retention")]
    retain_audit: Option<String>,
    /// Initial price of the cluster, such as currency=EUR or cpu_hour=0.04; may be repeated. `grey cluster prices`
    /// changes them
    #[arg(long = "price", env = "GREY_PRICES", value_delimiter = ',', value_parser = units::label, value_name = "NAME=PRICE", help_heading = "Tenants")]
    prices: Vec<(String, String)>,
    /// Sustained submission rate of a tenant, in tasks per second
    #[arg(long, env = "GREY_SUBMIT_RATE", value_name = "TASKS", help_heading = "Tenants")]
    submit_rate: Option<u32>,
    /// Maximum burst of a tenant, in tasks
    #[arg(long, env = "GREY_SUBMIT_BURST", value_name = "TASKS", help_heading = "Tenants")]
    submit_burst: Option<u32>,
    /// Maximum submissions in flight
    #[arg(long, alias = "under-way", env = in_flight_variable(), value_name = "COUNT", help_heading = "Tenants")]
    max_in_flight: Option<u32>,
    /// Failure detector for workers: phi (adapts to their heartbeats) or heartbeat
    /// (fixed timeout) [default: phi]
    #[arg(long, env = "GREY_FAILURE_DETECTOR", value_name = "DETECTOR", help_heading = "Replication")]
    failure_detector: Option<String>,
    /// Timeout of the heartbeat detector [default: 2s]
    #[arg(long, env = "GREY_HEARTBEAT_TIMEOUT", value_name = "TIME", help_heading = "Replication")]
    heartbeat_timeout: Option<String>,
    /// Join as a spare: a server without a vote, until it replaces a lost voter or is promoted
    #[arg(long, env = "GREY_SPARE", value_parser = clap::builder::BoolishValueParser::new(), help_heading = "Joining")]
    spare: bool,
    /// Time after which a spare replaces a lost voter [default: 10m]
    #[arg(long, env = "GREY_REPLACE_LOST_AFTER", value_name = "TIME", help_heading = "Replication")]
    replace_lost_after: Option<String>,
    /// Remove a worker that has been lost for this long, if it joined with a token for several workers [default: 1h]
    #[arg(long, env = "GREY_EXPIRE_WORKERS_AFTER", value_name = "TIME", help_heading = "Joining")]
    expire_workers_after: Option<String>,
    /// Remove every lost worker after that time, whichever token it joined with
    #[arg(long, env = "GREY_EXPIRE_ALL_WORKERS", value_parser = clap::builder::BoolishValueParser::new(), help_heading = "Joining")]
    expire_all_workers: bool,
    /// Log size that triggers a checkpoint; log older than the previous checkpoint is then deleted [default: 64MiB]
    #[arg(long, env = "GREY_CHECKPOINT_EVERY", value_name = "SIZE", help_heading = "Replication")]
    checkpoint_every: Option<String>,
    /// Newest feature level to support, to rehearse an upgrade [default: the newest of this version]
    #[arg(long, env = "GREY_FEATURE_LEVEL_LIMIT", value_name = "LEVEL", help_heading = "Replication")]
    feature_level_limit: Option<u16>,
    /// Bucket for inputs, logs and output files, such as s3://grey/content. The usual AWS variables give its URL and
    /// keys [default: the servers' disks]
    #[arg(long, env = "GREY_CONTENT_STORE", value_name = "URL", help_heading = "Node")]
    content_store: Option<String>,
    /// Source of the bucket's credentials: keys (variables or a profile), web-identity, container or instance
    /// [default: keys]
    #[arg(long, env = "GREY_CONTENT_CREDENTIALS", value_name = "SOURCE", help_heading = "Node")]
    content_credentials: Option<String>,
    /// Directory for automatic backups of the cluster [default: no backups]
    #[arg(long, env = "GREY_BACKUP_TO", value_name = "DIRECTORY", help_heading = "Backups")]
    backup_to: Option<String>,
    /// Interval between backups [default: 6h]
    #[arg(long, env = "GREY_BACKUP_EVERY", value_name = "TIME", help_heading = "Backups")]
    backup_every: Option<String>,
    /// Number of backups to keep [default: 28]
    #[arg(long, env = "GREY_BACKUP_KEEP", value_name = "COUNT", help_heading = "Backups")]
    backup_keep: Option<u32>,
    /// Store each file once for all backups, in a directory beside them
    #[arg(long, env = "GREY_BACKUP_INCREMENTAL", value_parser = clap::builder::BoolishValueParser::new(), help_heading = "Backups")]
    backup_incremental: bool,
    /// File with the key that encrypts tenants' secrets: 32 bytes, also in hexadecimal digits or base64 [default: Grey
    /// creates one in the data directory]
    #[arg(long, env = "GREY_SECRETS_KEY_FILE", value_name = "FILE", help_heading = "Node")]
    secrets_key_file: Option<PathBuf>,
    /// Host that may receive webhooks, such as ci.example or *.corp.example:8443; may be repeated [default: none]
    #[arg(
        long,
        env = "GREY_WEBHOOK_ALLOW",
        value_delimiter = ',',
        value_name = "HOST",
        help_heading = "Tenants"
    )]
    webhook_allow: Vec<String>,
}

/// Arguments of `grey worker`.
#[derive(Debug, Default, clap::Args)]
#[command(mut_args = without_empty_variable)]
pub struct WorkerArguments {
    #[command(flatten)]
    node: NodeArguments,
    /// Label for task constraints, such as zone=a; may be repeated
    #[arg(long = "label", env = "GREY_WORKER_LABELS", value_delimiter = ',', value_parser = units::label, value_name = "KEY=VALUE", help_heading = "Resources for tasks")]
    labels: Vec<(String, String)>,
    /// Devices for tasks, such as gpu=2, or `auto` to detect the GPUs; may be repeated
    #[arg(long = "device", env = "GREY_WORKER_DEVICES", value_delimiter = ',', value_parser = units::offered_devices, value_name = "KIND=COUNT", help_heading = "Resources for tasks")]
    devices: Vec<units::OfferedDevices>,
    /// Directory that tasks may mount, such as data=/data, or data=/data:rw to let them write; may be repeated. All
    /// tenants may use it, unless the configuration file restricts it
    #[arg(long = "mount", env = "GREY_WORKER_MOUNTS", value_delimiter = ',', value_parser = units::declared_mount, value_name = "NAME=PATH[:rw]", help_heading = "Resources for tasks")]
    mounts: Vec<units::Mount>,
    /// Private addresses that tasks with the network `internet` may reach, such as 10.1.0.0/16; may be repeated
    #[arg(
        long,
        env = "GREY_WORKER_NETWORK_ALLOW",
        value_delimiter = ',',
        value_name = "RANGE",
        help_heading = "Resources for tasks"
    )]
    network_allow: Vec<String>,
    /// Directory with CDI files, which name the device nodes and driver files of devices; may be repeated [default:
    /// /etc/cdi and /var/run/cdi]
    #[arg(
        long = "cdi-dir",
        env = "GREY_CDI_DIRS",
        value_delimiter = ',',
        value_name = "DIRECTORY",
        help_heading = "Resources for tasks"
    )]
    cdi_dirs: Vec<PathBuf>,
    /// Let a task at the isolation level `limits` see only its own cores and GPUs
    #[arg(long, env = "GREY_CONFINE", value_parser = clap::builder::BoolishValueParser::new(), help_heading = "Resources for tasks")]
    confine: bool,
    /// Trust all submitters: their tasks are not separated, and can read and write whatever the worker can
    #[arg(long, env = "GREY_TRUSTED_SUBMITTERS", value_parser = clap::builder::BoolishValueParser::new(), help_heading = "Resources for tasks")]
    trusted_submitters: bool,
    /// Maximum CPU cores for tasks [default: all of the machine's or the container's]
    #[arg(long, env = "GREY_WORKER_CPUS", value_name = "COUNT", help_heading = "Resources for tasks")]
    cpus: Option<u32>,
    /// Maximum memory for tasks, such as 60GiB [default: all of the machine's, or the container's less a reserve]
    #[arg(long, env = "GREY_WORKER_MEMORY", value_name = "SIZE", help_heading = "Resources for tasks")]
    memory: Option<String>,
    /// Maximum disk space to offer to tasks, for a volume whose limit `df` does not show [default: the free space]
    #[arg(long, env = "GREY_WORKER_DISK", value_name = "SIZE", help_heading = "Resources for tasks")]
    disk: Option<String>,
    /// CPU request of the worker's pod, such as 500m; used if the pod has no CPU limit
    #[arg(long, env = "GREY_WORKER_CPU_REQUEST", value_name = "CPUS", help_heading = "Resources for tasks")]
    cpu_request: Option<String>,
    /// Memory request of the worker's pod; used if the pod has no memory limit
    #[arg(
        long,
        env = "GREY_WORKER_MEMORY_REQUEST",
        value_name = "SIZE",
        help_heading = "Resources for tasks"
    )]
    memory_request: Option<String>,
    /// Refuse tasks below this isolation level, such as full, and start only if it works here [default: none]
    #[arg(long, env = "GREY_WORKER_ISOLATION", value_name = "LEVEL", help_heading = "Resources for tasks")]
    isolation: Option<String>,
    /// On SIGTERM, leave the cluster for good. Tasks get this long to finish, and otherwise run again elsewhere
    /// [default: SIGTERM means a restart, and tasks continue]
    #[arg(long, env = "GREY_DRAIN_ON_TERM", value_name = "TIME", help_heading = "Node")]
    drain_on_term: Option<String>,
    /// How long a leaving worker waits for a checkpoint or an output whose upload makes no progress [default: 1m]
    #[arg(long, env = "GREY_UPLOAD_TIMEOUT", value_name = "TIME", help_heading = "Node")]
    upload_timeout: Option<String>,
    /// Leave the cluster on exit, and join as a new worker at the next start
    #[arg(long, env = "GREY_EPHEMERAL", value_parser = clap::builder::BoolishValueParser::new(), help_heading = "Node")]
    ephemeral: bool,
    /// Leave the cluster and exit after this long without a task
    #[arg(long, env = "GREY_IDLE_EXIT", value_name = "TIME", help_heading = "Node")]
    idle_exit: Option<String>,
    /// Leave the cluster and exit this long after starting. Until then, take only tasks that are expected to finish in
    /// time
    #[arg(long, env = "GREY_DEADLINE", value_name = "TIME", help_heading = "Node")]
    deadline: Option<String>,
}

/// The error for an invalid configuration.
pub fn wrong(what: impl core::fmt::Display, error: &ConfigError) -> Error {
    Error::usage(format!("{what}:\n  {}", error.to_string().replace('\n', "\n  ")))
        .hint("docs/grey.toml describes all settings")
}

impl NodeArguments {
    /// The join token or its file. The flag for one overrides the variable for the other.
    fn token_source(
        &self,
        environment: impl Fn(&str) -> Option<OsString>,
    ) -> Result<(Option<&str>, Option<&Path>), Error> {
        let given = (self.join_token.as_deref(), self.join_token_file.as_deref());
        let (Some(token), Some(file)) = given else { return Ok(given) };
        let is_variable = |name: &str, value: &OsStr| environment(name).is_some_and(|set| set == value);
        match (
            is_variable("GREY_JOIN_TOKEN", token.as_ref()),
            is_variable("GREY_JOIN_TOKEN_FILE", file.as_ref()),
        ) {
            (true, false) => Ok((None, Some(file))),
            (false, true) => Ok((Some(token), None)),
            (true, true) => Err(Error::usage(
                "GREY_JOIN_TOKEN and GREY_JOIN_TOKEN_FILE both give a join token; unset one",
            )),
            (false, false) => {
                Err(Error::usage("--join-token and --join-token-file both give a join token; leave out one"))
            }
        }
    }

    /// Reads the file, and overrides it with the arguments common to servers and workers.
    fn configuration(&self, kind: NodeKind, data_dir: Option<&Path>) -> Result<Configuration, Error> {
        let mut configuration = match &self.config {
            Some(path) => {
                let read = Configuration::read(path).map_err(|error| wrong(path.display(), &error))?;
                // It may hold a join token, or the keys of a bucket.
                grey_hosting::keep_from_tasks(path);
                read
            }
            None => Configuration::default(),
        };
        let table = kind.name();
        let joining: &[&str] = match kind {
            NodeKind::Server => &[table, "join"],
            NodeKind::Worker => &[table],
        };
        let in_join = |name| [joining, &[name]].concat();
        if let Some(name) = &self.name {
            configuration.set(&[table, "name"], name.as_str());
        }
        if let Some(directory) = data_dir {
            configuration.set(&[table, "data_dir"], absolute(directory)?);
        }
        if !self.join.is_empty() {
            configuration
                .set(&in_join("servers"), self.join.iter().map(|server| server.trim()).collect::<Vec<_>>());
        }
        // `token` and `token_file` exclude each other, so an argument removes the other one of the file.
        let (join_token, join_token_file) = self.token_source(|name| std::env::var_os(name))?;
        if let Some(token) = join_token {
            configuration.unset(&in_join("token_file"));
            configuration.set(&in_join("token"), token);
        }
        if let Some(path) = join_token_file {
            configuration.unset(&in_join("token"));
            configuration.set(&in_join("token_file"), absolute(path)?);
        }
        for (path, value) in [
            ([table, "metrics_listen"], &self.metrics_listen),
            (["log", "format"], &self.log_format),
            (["log", "level"], &self.log_level),
        ] {
            if let Some(value) = value {
                configuration.set(&path, value.as_str());
            }
        }
        self.traces.put(&mut configuration, |name| std::env::var(name).ok())?;
        Ok(configuration)
    }

    fn source(&self, kind: NodeKind) -> String {
        match &self.config {
            Some(path) => path.display().to_string(),
            None => format!("invalid configuration of the {}", kind.name()),
        }
    }
}

impl ServerArguments {
    /// The server's configuration. `data_dir` comes from the global option or GREY_DATA.
    ///
    /// # Errors
    /// All problems of the configuration.
    pub fn config(&self, data_dir: Option<&Path>) -> Result<ServerConfig, Error> {
        let mut configuration = self.node.configuration(NodeKind::Server, data_dir)?;
        for (path, value) in [
            (&["server", "listen"][..], &self.listen),
            (&["server", "advertise"], &self.advertise),
            (&["server", "retention", "logs"], &self.retain_logs),
            (&["server", "retention", "results"], &self.retain_results),
            (&["server", "retention", "history"], &self.retain_history),
            (&["server", "retention", "inputs"], &self.retain_inputs),
            (&["server", "retention", "audit"], &self.retain_audit),
            (&["server", "checkpoint_every"], &self.checkpoint_every),
            (&["server", "replace_lost_after"], &self.replace_lost_after),
            (&["server", "expire_workers_after"], &self.expire_workers_after),
            (&["server", "failure_detector"], &self.failure_detector),
            (&["server", "heartbeat_timeout"], &self.heartbeat_timeout),
            (&["content", "store"], &self.content_store),
            (&["content", "credentials"], &self.content_credentials),
            (&["backup", "to"], &self.backup_to),
            (&["backup", "every"], &self.backup_every),
        ] {
            if let Some(value) = value {
                configuration.set(path, value.as_str());
            }
        }
        if self.max_in_flight.is_some() {
            configuration.unset(&["server", "intake", "under_way"]);
        }
        for (name, value) in [
            ("tasks_per_second", self.submit_rate),
            ("burst_tasks", self.submit_burst),
            ("max_in_flight", self.max_in_flight),
        ] {
            if let Some(value) = value {
                configuration.set(&["server", "intake", name], i64::from(value));
            }
        }
        for (name, price) in &self.prices {
            configuration.set(&["server", "prices", name], price.as_str());
        }
        for (name, path) in [("certificate", &self.certificate), ("certificate_key", &self.certificate_key)] {
            if let Some(path) = path {
                configuration.set(&["server", name], absolute(path)?);
            }
        }
        if !self.certificate_names.is_empty() {
            configuration.set(&["server", "certificate_names"], self.certificate_names.clone());
        }
        if let Some(path) = &self.secrets_key_file {
            configuration.set(&["secrets", "key_file"], absolute(path)?);
        }
        if !self.webhook_allow.is_empty() {
            configuration.set(&["webhooks", "allow"], self.webhook_allow.clone());
        }
        if self.expire_all_workers {
            configuration.set(&["server", "expire_all_workers"], true);
        }
        if self.spare {
            configuration.set(&["server", "spare"], true);
        }
        if let Some(level) = self.feature_level_limit {
            configuration.set(&["server", "feature_level_limit"], i64::from(level));
        }
        if self.backup_incremental {
            configuration.set(&["backup", "incremental"], true);
        }
        if let Some(keep) = self.backup_keep {
            configuration.set(&["backup", "keep"], i64::from(keep));
        }
        configuration.server().map_err(|error| wrong(self.node.source(NodeKind::Server), &error))
    }
}

impl WorkerArguments {
    /// The worker's configuration. `data_dir` comes from the global option or GREY_DATA.
    ///
    /// # Errors
    /// All problems of the configuration.
    pub fn config(&self, data_dir: Option<&Path>) -> Result<WorkerConfig, Error> {
        let mut configuration = self.node.configuration(NodeKind::Worker, data_dir)?;
        for (key, value) in &self.labels {
            configuration.set(&["worker", "labels", key], value.as_str());
        }
        for (kind, count) in &self.devices {
            match count {
                Some(count) => configuration.set(&["worker", "devices", kind], i64::from(*count)),
                None => configuration.set(&["worker", "devices", kind], "auto"),
            }
        }
        for mount in &self.mounts {
            let table = |key| ["worker", "mounts", &mount.name, key];
            configuration.set(&table("path"), mount.path.as_deref().unwrap_or_default());
            configuration.set(&table("writable"), mount.writable);
        }
        if !self.network_allow.is_empty() {
            configuration.set(&["worker", "network", "allow"], self.network_allow.clone());
        }
        if !self.cdi_dirs.is_empty() {
            let directories = self.cdi_dirs.iter().map(|directory| absolute(directory));
            configuration.set(&["worker", "cdi_dirs"], directories.collect::<Result<Vec<_>, _>>()?);
        }
        for (key, value) in [
            ("memory", &self.memory),
            ("disk", &self.disk),
            ("cpu_request", &self.cpu_request),
            ("memory_request", &self.memory_request),
            ("isolation", &self.isolation),
            ("drain_on_term", &self.drain_on_term),
            ("upload_timeout", &self.upload_timeout),
            ("idle_exit", &self.idle_exit),
            ("deadline", &self.deadline),
        ] {
            if let Some(value) = value {
                configuration.set(&["worker", key], value.as_str());
            }
        }
        if let Some(cpus) = self.cpus {
            configuration.set(&["worker", "cpus"], i64::from(cpus));
        }
        if self.confine {
            configuration.set(&["worker", "confine"], true);
        }
        if self.trusted_submitters {
            configuration.set(&["worker", "trusted_submitters"], true);
        }
        if self.ephemeral {
            configuration.set(&["worker", "ephemeral"], true);
        }
        configuration.worker().map_err(|error| wrong(self.node.source(NodeKind::Worker), &error))
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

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
    fn otel_variables_apply_only_without_grey_traces_endpoint() {
        let told = |flag: Option<&str>, file: Option<&str>, environment: &[(&str, &str)]| {
            let mut configuration = Configuration::default();
            if let Some(endpoint) = file {
                configuration.set(&["traces", "endpoint"], endpoint);
            }
            let arguments =
                TracesArguments { traces_endpoint: flag.map(str::to_owned), ..TracesArguments::default() };
            let read = |name: &str| {
                let found = environment.iter().find(|(known, _)| *known == name);
                found.map(|(_, value)| (*value).to_owned())
            };
            arguments.put(&mut configuration, read).unwrap();
            configuration.traces().unwrap().map(|traces| traces.endpoint)
        };
        let all = ("OTEL_EXPORTER_OTLP_ENDPOINT", "http://all:1");
        let traces = ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "http://traces:1/own");
        for (flag, file, environment, expected) in [
            (None, None, &[][..], None),
            (None, None, &[all], Some("http://all:1/v1/traces")),
            (None, None, &[("OTEL_EXPORTER_OTLP_ENDPOINT", "http://all:4317")], Some("http://all:4317")),
            (None, None, &[all, traces], Some("http://traces:1/own")),
            (None, Some("http://file:1"), &[all, traces], Some("http://file:1")),
            (Some("http://flag:1"), Some("http://file:1"), &[all], Some("http://flag:1")),
            (Some("none"), None, &[all], None),
            (None, None, &[("OTEL_EXPORTER_OTLP_ENDPOINT", "")], None),
            (None, None, &[all, ("OTEL_EXPORTER_OTLP_PROTOCOL", "http/json")], None),
            (None, None, &[all, ("OTEL_EXPORTER_OTLP_PROTOCOL", "grpc")], Some("http://all:1")),
            (None, None, &[all, ("OTEL_SDK_DISABLED", "True")], None),
            (None, None, &[all, ("OTEL_SDK_DISABLED", "false")], Some("http://all:1/v1/traces")),
            (None, None, &[all, ("OTEL_TRACES_EXPORTER", "none")], None),
            (None, None, &[all, ("OTEL_TRACES_EXPORTER", "console")], None),
            (None, None, &[all, ("OTEL_TRACES_EXPORTER", "console, otlp")], Some("http://all:1/v1/traces")),
            (Some("http://flag:1"), None, &[all, ("OTEL_SDK_DISABLED", "true")], Some("http://flag:1")),
            // A wrong endpoint for all programs is no startup error: the node logs it, because nobody chose
            // it for Grey.
            (
                None,
                None,
                &[("OTEL_EXPORTER_OTLP_ENDPOINT", "https://all:1")],
                Some("https://all:1/v1/traces"),
            ),
            (None, None, &[("OTEL_EXPORTER_OTLP_ENDPOINT", "all:1")], Some("all:1/v1/traces")),
        ] {
            assert_eq!(
                told(flag, file, environment).as_deref(),
                expected,
                "{flag:?} {file:?} {environment:?}"
            );
        }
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
    fn flag_for_a_join_token_overrides_the_variable_for_the_other_source() {
        let both = NodeArguments {
            join_token: Some("t".into()),
            join_token_file: Some("/f".into()),
            ..Default::default()
        };
        let with = |set: &[(&str, &str)]| {
            let environment = |name: &str| set.iter().find(|pair| pair.0 == name).map(|pair| pair.1.into());
            both.token_source(environment).map_err(|error| error.message)
        };
        let (token, file) = (("GREY_JOIN_TOKEN", "t"), ("GREY_JOIN_TOKEN_FILE", "/f"));
        assert_eq!(with(&[token]), Ok((None, Some(Path::new("/f")))));
        assert_eq!(with(&[file]), Ok((Some("t"), None)));
        assert!(with(&[token, file]).unwrap_err().ends_with("unset one"));
        assert!(with(&[]).unwrap_err().ends_with("leave out one"));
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
            assert_eq!(limit(key, &["--under-way", "5"]), Ok(Some(5)));
        }
        assert!(limit("max_in_flight = 3\nunder_way = 4", &[]).unwrap_err().contains("remove this key"));
    }
}
