//! The configuration of a server or a worker: one file, whose values flags and variables may override.

mod attestation;
mod backup;
mod content;
mod host_port;
mod intake;
mod limits;
mod local;
mod log;
mod mounts;
mod oidc;
mod prices;
mod retention;
pub mod row;
mod secrets;
mod table;
mod traces;
mod webhooks;

use std::collections::BTreeMap;
use std::fmt;
use std::io::Read;
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

pub use attestation::AttestationConfig;
pub use backup::{BackupConfig, BackupPlace};
pub use content::KeyProvider;
use grey_api::DEFAULT_PORT;
use grey_core::{Devices, GPU, OLDEST_SERVED_LEVEL, SandboxLevel, TaskLimits, validate};
use grey_document::{Location, Section, Setting, Settings};
pub use grey_document::{SettingProblem as ConfigProblem, SettingsError as ConfigError};
use grey_health::{DetectorOptions, HeartbeatOptions};
use grey_io::text;
use grey_io::units::{duration_ms, size_bytes};
use grey_machine::addresses::AddressRange;
use grey_proof::PriceList;
pub use host_port::HostPort;
pub use intake::Intake;
use intake::intake;
pub use limits::ResourceConfig;
pub use local::LocalConfig;
use log::log;
pub use log::{LogConfig, LogFormat};
pub use mounts::{MountConfig, all_labels};
pub use oidc::{OidcProvider, OidcRule, RuleHolders, RuleTenant};
pub use retention::{Retained, Retention, SECOND_MS, shown};
pub use table::TABLES;
pub use traces::{HTTP_PATH, TracesConfig};
pub use webhooks::{WebhookHost, WebhookHosts};

/// The most bytes of a configuration, and of a token's file.
const MAX_FILE_BYTES: u64 = 1024 * 1024;
const MAX_TOKEN_BYTES: u64 = 4 * 1024;
/// The longest name of a node, in bytes.
const MAX_NAME_BYTES: usize = 64;
/// The default of `WorkerConfig::cache_time`.
const CACHE_TIME: Duration = Duration::from_secs(3_600);
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(60);
/// Log after which a checkpoint is due, in bytes.
pub const CHECKPOINT_BYTES: u64 = 64 * 1024 * 1024;
/// The limits for the size of the log after which a checkpoint is written.
const MIN_CHECKPOINT_BYTES: u64 = 1024 * 1024;
const MAX_CHECKPOINT_BYTES: u64 = 1024 * 1024 * 1024;
/// How long a voting server is lost before a spare replaces it, in milliseconds: the default and the range.
const REPLACE_LOST_AFTER_MS: u64 = 10 * 60 * 1_000;
const EXPIRE_WORKERS_AFTER_MS: u64 = 60 * 60 * 1_000;
const REPLACE_LOST_AFTER: RangeInclusive<u64> = 5_000..=30 * 24 * 3_600 * 1_000;
/// The heartbeat timeout of workers, in milliseconds: the range and the default. It covers several heartbeats, and is
/// at most a worker's lease.
const HEARTBEAT_TIMEOUT: RangeInclusive<u64> = 1_000..=3_000;
const DEFAULT_HEARTBEAT_TIMEOUT_MS: u64 = 2_000;
/// The most servers that a configuration may list.
const MAX_SERVERS: usize = 32;
/// The most ranges of private addresses that a worker may allow.
const MAX_RANGES: usize = 1_024;
/// The default listen address of a server.
const DEFAULT_LISTEN: &str = "0.0.0.0:7654";

/// The name of this machine, cut to the longest name of a node.
pub fn host_name() -> String {
    let name = rustix::system::uname();
    let name = name.nodename().to_string_lossy().into_owned();
    name.chars().take(64).collect()
}

/// The source of a token. `Debug` does not show the token.
#[derive(Clone, PartialEq, Eq)]
pub enum TokenSource {
    /// The token itself.
    Text(String),
    /// A file with it on one line.
    File(PathBuf),
}

impl fmt::Debug for TokenSource {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            TokenSource::Text(_) => formatter.write_str("Text"),
            TokenSource::File(path) => formatter.debug_tuple("File").field(path).finish(),
        }
    }
}

impl TokenSource {
    /// Reads the token.
    ///
    /// # Errors
    /// When its file cannot be read, or does not hold one line of visible characters.
    pub fn read(&self) -> Result<String, ConfigError> {
        let path = match self {
            TokenSource::Text(text) => return Ok(text.clone()),
            TokenSource::File(path) => path,
        };
        let bytes = read_bounded(path, MAX_TOKEN_BYTES)?;
        let text = text::decode(bytes).unwrap_or_default();
        token(text.trim()).map_err(|reason| ConfigError::whole(format!("{}: {reason}", path.display())))
    }
}

/// The cluster that a server joins. Without it, the server founds a cluster, or continues with the one in its data
/// directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Join {
    /// Servers of the cluster; one that answers is enough.
    pub servers: Vec<HostPort>,
    /// The token that admits the server the first time.
    pub token: Option<TokenSource>,
}

/// The configuration of a server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerConfig {
    /// Its name; by default that of the host.
    pub name: String,
    /// The directory of its log, state, history and blobs.
    pub data_dir: PathBuf,
    /// The listen address for clients and nodes.
    pub listen: SocketAddr,
    /// The address that others dial.
    pub advertise: HostPort,
    /// The cluster that it joins, unless it founds one.
    pub join: Option<Join>,
    /// How long ended jobs stay.
    pub retention: Retention,
    /// The operator's own certificate for clients; unset, they get the node's.
    pub certificate: Option<CertificateFiles>,
    /// Further names and addresses in the cluster's certificates for clients.
    pub certificate_names: Vec<String>,
    /// The cluster's first prices.
    pub prices: Option<PriceList>,
    /// Limits for submissions.
    pub intake: Intake,
    /// The failure detector for workers, while this server leads.
    pub detector: DetectorOptions,
    /// Whether it joins as a spare, which does not vote until it replaces a lost server.
    pub is_spare: bool,
    /// How long a voting server is lost before a spare replaces it, while this one leads.
    pub replace_lost_after_ms: u64,
    /// How long a worker is lost before it is removed, while this server leads.
    pub expire_workers_after_ms: u64,
    /// Whether all lost workers are removed, and not only those that have joined with a token for several.
    pub expires_all_workers: bool,
    /// The size of the log after which it writes a checkpoint.
    pub checkpoint_bytes: u64,
    /// The highest feature level that it supports, to rehearse an upgrade; unset, it supports all that it can.
    pub feature_level_limit: Option<u16>,
    /// The address that serves its metrics; unset, no metrics are served.
    pub metrics_listen: Option<SocketAddr>,
    pub log: LogConfig,
    /// The export of its traces; unset, it is off.
    pub traces: Option<TracesConfig>,
    /// Periodic backups of the cluster; unset, there are none.
    pub backup: Option<BackupConfig>,
    /// The bucket with the cluster's content; unset, the servers' disks have it.
    pub content_store: Option<Location>,
    /// The provider of its keys; unset, variables or a profile have them.
    pub content_credentials: Option<KeyProvider>,
    /// The file with the key of the tenants' secrets; unset, Grey keeps one in the data directory.
    pub secrets_key_file: Option<PathBuf>,
    /// The hosts to which webhooks may go.
    pub webhooks: WebhookHosts,
    /// The identity providers whose users can log in.
    pub oidc: Vec<OidcProvider>,
    pub attestation: AttestationConfig,
}

/// The configuration of a worker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WorkerConfig {
    /// Its name; by default that of the host.
    pub name: String,
    /// The directory of its outbox, blobs and attempts.
    pub data_dir: PathBuf,
    /// Servers of its cluster; one that answers is enough.
    pub servers: Vec<HostPort>,
    /// The token that admits the worker the first time.
    pub token: Option<TokenSource>,
    /// Labels by which tasks choose it.
    pub labels: BTreeMap<String, String>,
    /// Devices that tasks may have: how many of each kind.
    pub devices: BTreeMap<String, u32>,
    /// Whether it also offers the GPUs that it finds.
    pub finds_cards: bool,
    /// Directories that tasks may name.
    pub mounts: Vec<MountConfig>,
    /// Directories with files about devices; empty for the usual ones.
    pub cdi_dirs: Vec<PathBuf>,
    /// Whether tasks from the level `limits` on are kept to their own cores and GPUs.
    pub confines: bool,
    /// Whether the tasks of all submitters run like those of operators, without separation.
    pub trusts_submitters: bool,
    /// Files and directories that separated tasks must not see, beside the worker's own.
    pub hidden: Vec<PathBuf>,
    /// The most bytes of unpacked archives and images; unset, a part of the disk.
    pub trees_bytes: Option<u64>,
    /// The same for the download caches of all users.
    pub download_cache_bytes: Option<u64>,
    /// The resources that it offers to tasks.
    pub resources: ResourceConfig,
    /// How long copies of inputs and outputs stay after their last use.
    pub cache_time: Duration,
    /// Caps of tasks at the level `limits` that name none.
    pub default_limits: TaskLimits,
    /// Private addresses that tasks with the network `internet` may reach.
    pub network_allow: Vec<AddressRange>,
    /// How long its tasks may go on after SIGTERM, before it returns them and ends; unset, a restart is expected.
    pub drain_on_term: Option<Duration>,
    /// How long it waits at its end for a checkpoint or an output that makes no progress.
    pub upload_timeout: Duration,
    /// The time without tasks after which it ends.
    pub idle_exit: Option<Duration>,
    /// The time after its start at which it ends.
    pub deadline: Option<Duration>,
    /// The time from the start of its machine to its deadline.
    pub lifetime: Option<Duration>,
    /// The file with the present address of its only server.
    pub server_file: Option<PathBuf>,
    /// Whether it leaves the cluster at its end, and joins as a new worker at its next start.
    pub is_ephemeral: bool,
    /// The level below which it runs no task.
    pub least_isolation: SandboxLevel,
    /// The address that serves its metrics; unset, no metrics are served.
    pub metrics_listen: Option<SocketAddr>,
    pub log: LogConfig,
    /// The export of its traces; unset, it is off.
    pub traces: Option<TracesConfig>,
    pub attestation: AttestationConfig,
}

/// The files of the operator's own certificate for clients, in PEM.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateFiles {
    /// The certificate, followed by those of its issuers.
    pub certificate: PathBuf,
    /// The private key.
    pub key: PathBuf,
}

/// The kind of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeKind {
    /// `grey server`: the table `[server]`.
    Server,
    /// `grey worker`: the table `[worker]`.
    Worker,
}

impl NodeKind {
    /// The table's name, which is the command's too.
    pub fn name(self) -> &'static str {
        match self {
            NodeKind::Server => "server",
            NodeKind::Worker => "worker",
        }
    }
}

/// The values of a configuration file, after flags and variables have replaced some.
#[derive(Debug, Clone, Default)]
pub struct Configuration {
    settings: Settings,
    /// The collector that the environment names for all programs, and the file with its certificate authorities.
    shared_collector: Option<(String, Option<PathBuf>)>,
}

impl Configuration {
    /// Reads a file. Its values are checked later.
    ///
    /// # Errors
    /// When it cannot be read, is no TOML, or sets nothing.
    pub fn read(path: &Path) -> Result<Configuration, ConfigError> {
        let text = text::decode(read_bounded(path, MAX_FILE_BYTES)?)
            .map_err(|error| ConfigError::whole(format!("{}: {error}", path.display())))?;
        let configuration: Configuration = text.parse()?;
        // With flags for the rest, the node would start without the limits that the file was to set.
        if configuration.settings.is_empty() {
            return Err(ConfigError::whole(
                "the file sets nothing; to use only flags and variables, name no file",
            ));
        }
        Ok(configuration)
    }

    /// Sets the value at a path of keys, and replaces that of the file.
    pub fn set(&mut self, path: &[&str], value: impl Into<Setting>) {
        self.settings.replace(path, Some(value.into()));
    }

    /// Removes the value at a path of keys.
    pub fn unset(&mut self, path: &[&str]) {
        self.settings.replace(path, None);
    }

    /// Sets the collector that the environment names for all programs, and the file with its certificate authorities.
    /// It applies if Grey's own settings name none. Nobody chose it for Grey, so a node starts even if it is not
    /// usable.
    pub fn share_collector(&mut self, endpoint: String, ca_file: Option<PathBuf>) {
        self.shared_collector = Some((endpoint, ca_file));
    }

    /// Whether there is a value at a path of keys, valid or not.
    pub fn has(&self, path: &[&str]) -> bool {
        self.settings.has(path)
    }

    /// Reads the settings for traces alone.
    ///
    /// # Errors
    /// All errors in them.
    pub fn traces(&self) -> Result<Option<TracesConfig>, ConfigError> {
        self.settings.read(|mut root| {
            let traces = traces::traces(root.section("traces"), self.shared_collector.as_ref());
            Some(traces)
        })
    }

    /// Reads the configuration of a server.
    ///
    /// # Errors
    /// All errors in it.
    pub fn server(&self) -> Result<ServerConfig, ConfigError> {
        self.settings.read(|mut root| {
            let log = log(&mut root);
            let traces = traces::traces(root.section("traces"), self.shared_collector.as_ref());
            let backup = backup::backup(root.section("backup"));
            let attestation = attestation::attestation(root.section("attestation"));
            let config = server(root.section("server"), log, traces);
            let secrets_key_file = secrets::key_file(root.section("secrets"));
            let webhooks = webhooks::hosts(root.section("webhooks"));
            let (content_store, content_credentials) = content::store(root.section("content"));
            let oidc = oidc::providers(root.section("oidc"));
            let config = config.map(|config| ServerConfig {
                backup,
                content_store,
                content_credentials,
                secrets_key_file,
                webhooks,
                oidc,
                attestation,
                ..config
            });
            root.section("worker");
            root.end();
            config
        })
    }

    /// Reads the configuration of a worker.
    ///
    /// # Errors
    /// All errors in it.
    pub fn worker(&self) -> Result<WorkerConfig, ConfigError> {
        self.settings.read(|mut root| {
            let log = log(&mut root);
            let traces = traces::traces(root.section("traces"), self.shared_collector.as_ref());
            let attestation = attestation::attestation(root.section("attestation"));
            let of_server =
                self.settings.text(&["server", "data_dir"]).and_then(|text| directory(&text).ok());
            let mut section = root.section("worker");
            let data_dir = section.required("data_dir", "\"/var/lib/grey/worker\"", directory);
            let config = worker(section, data_dir, of_server.as_deref(), log, traces);
            let config = config.map(|config| WorkerConfig { attestation, ..config });
            root.section("server");
            // A worker ignores the settings for backups, content, the key of secrets, webhooks and logins.
            for name in ["backup", "content", "secrets", "webhooks", "oidc"] {
                root.section(name);
            }
            root.end();
            config
        })
    }

    /// Checks the tables `[server]` and `[worker]`, of which one must exist, and returns those that do.
    ///
    /// # Errors
    /// All errors in the configuration.
    pub fn check(&self) -> Result<Vec<NodeKind>, ConfigError> {
        let kinds: Vec<NodeKind> = [NodeKind::Server, NodeKind::Worker]
            .into_iter()
            .filter(|kind| self.has(&[kind.name()]))
            .collect();
        if kinds.is_empty() {
            return Err(ConfigError::whole("there is neither a table [server] nor a table [worker]"));
        }
        let mut problems = Vec::new();
        for kind in &kinds {
            let outcome = match kind {
                NodeKind::Server => self.server().err(),
                NodeKind::Worker => self.worker().err(),
            };
            for problem in outcome.into_iter().flat_map(|error| error.0) {
                // Both nodes report the errors in shared tables, which are listed once.
                if !problems.contains(&problem) {
                    problems.push(problem);
                }
            }
        }
        if problems.is_empty() { Ok(kinds) } else { Err(ConfigError(problems)) }
    }
}

impl FromStr for Configuration {
    type Err = ConfigError;

    fn from_str(text: &str) -> Result<Configuration, ConfigError> {
        Ok(Configuration { settings: text.parse()?, shared_collector: None })
    }
}

/// Whether 2 listeners cannot both have their addresses.
fn collide(one: SocketAddr, other: SocketAddr) -> bool {
    let is_wide = one.ip().is_unspecified() || other.ip().is_unspecified();
    one.port() != 0
        && one.port() == other.port()
        && one.is_ipv4() == other.is_ipv4()
        && (is_wide || one.ip() == other.ip())
}

fn server(mut section: Section<'_>, log: LogConfig, traces: Option<TracesConfig>) -> Option<ServerConfig> {
    let name = section.parsed("name", node_name).unwrap_or_else(host_name);
    let data_dir = section.required("data_dir", "\"/var/lib/grey/server\"", directory);
    let given = section.parsed("listen", listen);
    let listen = given.or_else(|| listen(DEFAULT_LISTEN).ok());
    let advertise = match (section.parsed("advertise", HostPort::from_str), listen) {
        (Some(advertise), _) => Some(advertise),
        (None, Some(listen)) if !listen.ip().is_unspecified() => {
            Some(HostPort { host: listen.ip().to_string(), port: listen.port() })
        }
        // The error in `advertise` is already recorded.
        (None, _) if section.has("advertise") => None,
        (None, _) => {
            let problem = format!(
                "it is required, such as advertise = \"grey1.example.com:{DEFAULT_PORT}\", because other \
                 nodes cannot connect to the address in `listen`"
            );
            section.wrong("advertise", problem);
            None
        }
    };
    let join = join(section.section("join"));
    let retention = retention::retention(section.section("retention"));
    let certificate = certificate(&mut section);
    let certificate_names = host_port::certificate_names(&mut section);
    let prices = prices::prices(section.section("prices"));
    let intake = intake(section.section("intake"));
    let checkpoint_bytes = section.parsed("checkpoint_every", checkpoint_bytes).unwrap_or(CHECKPOINT_BYTES);
    let detector = failure_detector(&mut section);
    let is_spare = section.flag("spare").unwrap_or(false);
    let replace_lost_after_ms =
        section.parsed("replace_lost_after", replace_lost_after_ms).unwrap_or(REPLACE_LOST_AFTER_MS);
    let expire_workers_after_ms =
        section.parsed("expire_workers_after", duration_ms).unwrap_or(EXPIRE_WORKERS_AFTER_MS);
    let expires_all_workers = section.flag("expire_all_workers").unwrap_or(false);
    let feature_level_limit = feature_level_limit(&mut section);
    let metrics_listen = section.decimal("metrics_listen", metrics_listen);
    if let Some((metrics, listen)) = metrics_listen.zip(listen)
        && collide(metrics, listen)
    {
        section.wrong("metrics_listen", format!("`listen` is {listen}; choose another port for metrics"));
    }
    section.end();
    Some(ServerConfig {
        name,
        data_dir: data_dir?,
        listen: listen?,
        advertise: advertise?,
        join,
        certificate,
        certificate_names,
        retention,
        prices,
        intake,
        detector,
        is_spare,
        replace_lost_after_ms,
        expire_workers_after_ms,
        expires_all_workers,
        checkpoint_bytes,
        feature_level_limit,
        metrics_listen,
        log,
        traces,
        backup: None,
        content_store: None,
        content_credentials: None,
        secrets_key_file: None,
        webhooks: WebhookHosts::default(),
        oidc: Vec::new(),
        attestation: AttestationConfig::default(),
    })
}

fn checkpoint_bytes(text: &str) -> Result<u64, String> {
    let bytes = size_bytes(text)?;
    if (MIN_CHECKPOINT_BYTES..=MAX_CHECKPOINT_BYTES).contains(&bytes) {
        return Ok(bytes);
    }
    Err("it must be from 1MiB to 1GiB, because a restart replays the log after the last checkpoint"
        .to_owned())
}

fn failure_detector(section: &mut Section<'_>) -> DetectorOptions {
    let is_phi = section.parsed("failure_detector", |text| match text {
        "phi" => Ok(true),
        "heartbeat" => Ok(false),
        _ => Err("it must be `phi` or `heartbeat`".to_owned()),
    });
    let timeout_ms = section.parsed("heartbeat_timeout", |text| {
        let time_ms = duration_ms(text)?;
        let is_right = HEARTBEAT_TIMEOUT.contains(&time_ms);
        is_right
            .then_some(time_ms)
            .ok_or_else(|| "it must be from 1s to 3s, because a worker's lease expires after 3s".to_owned())
    });
    if is_phi.unwrap_or(true) {
        return DetectorOptions::default();
    }
    let timeout_ms = timeout_ms.unwrap_or(DEFAULT_HEARTBEAT_TIMEOUT_MS);
    DetectorOptions::Heartbeat(HeartbeatOptions { timeout_ms, ..HeartbeatOptions::default() })
}

fn replace_lost_after_ms(text: &str) -> Result<u64, String> {
    let time_ms = duration_ms(text)?;
    if REPLACE_LOST_AFTER.contains(&time_ms) {
        return Ok(time_ms);
    }
    Err("it must be from 5s to 30d, so that a restart does not replace the server".to_owned())
}

fn lifetime(text: &str) -> Result<Duration, String> {
    let time_ms = Some(duration_ms(text)?).filter(|time_ms| (1_000..=365 * 86_400_000).contains(time_ms));
    time_ms.map(Duration::from_millis).ok_or_else(|| "it must be from 1s to 365d".to_owned())
}

fn feature_level_limit(section: &mut Section<'_>) -> Option<u16> {
    let limit = section.number("feature_level_limit")?;
    let level = u16::try_from(limit).ok().filter(|level| OLDEST_SERVED_LEVEL <= *level);
    if level.is_none() {
        section.wrong(
            "feature_level_limit",
            format!(
                "this release only replays lower levels; write {OLDEST_SERVED_LEVEL} or more, or remove it"
            ),
        );
    }
    level
}

fn worker(
    mut section: Section<'_>,
    data_dir: Option<PathBuf>,
    server_data_dir: Option<&Path>,
    log: LogConfig,
    traces: Option<TracesConfig>,
) -> Option<WorkerConfig> {
    let name = section.parsed("name", node_name).unwrap_or_else(host_name);
    // A worker that has joined knows the servers.
    let servers = if section.has("servers") { servers(&mut section) } else { Vec::new() };
    let token = token_source(&mut section);
    let labels = section.texts("labels");
    let counts = section.counts("devices");
    if counts.iter().any(|(kind, count)| count.is_none() && kind != GPU) {
        section.wrong("devices", "only `gpu` can be \"auto\"; write a number for other kinds".to_owned());
    }
    let finds_cards = counts.get(GPU) == Some(&None);
    let devices: BTreeMap<String, u32> =
        counts.into_iter().filter_map(|(kind, count)| Some((kind, count?))).collect();
    let mounts = mounts::mounts(section.section("mounts"), &[data_dir.as_deref(), server_data_dir]);
    let cdi_dirs = section.list("cdi_dirs", directory);
    let confines = section.flag("confine").unwrap_or(false);
    let trusts_submitters = section.flag("trusted_submitters").unwrap_or(false);
    let mut hidden = section.list("hide", directory);
    for mount in &mounts {
        if let Some(path) = hidden.iter().find(|path| path.starts_with(&mount.path)) {
            let problem = format!(
                "{} lies in the mount `{}`, which would show it to tasks; move it, or share another directory",
                path.display(),
                mount.name
            );
            section.wrong("hide", problem);
        }
    }
    hidden.extend(server_data_dir.map(Path::to_owned));
    if let Some(TokenSource::File(file)) = &token {
        hidden.push(file.clone());
    }
    let trees_bytes = section.parsed("trees_size", size_bytes);
    let download_cache_bytes = section.parsed("download_cache_size", size_bytes);
    let resources = limits::resources(&mut section);
    let cache_time = section.parsed("cache_time", duration_ms).map_or(CACHE_TIME, Duration::from_millis);
    let default_limits = limits::default_limits(section.section("limits"));
    let network_allow = network_allow(section.section("network"));
    let drain_on_term = section.parsed("drain_on_term", duration_ms).map(Duration::from_millis);
    let upload_timeout = section.parsed("upload_timeout", lifetime).unwrap_or(UPLOAD_TIMEOUT);
    let [idle_exit, deadline] = ["idle_exit", "deadline"].map(|key| section.parsed(key, lifetime));
    let machine_lifetime = section.parsed("lifetime", lifetime);
    let server_file = section.parsed("server_file", directory);
    let is_ephemeral = section.flag("ephemeral").unwrap_or(false) || idle_exit.or(deadline).is_some();
    let least_isolation = section.parsed("isolation", limits::isolation).unwrap_or(SandboxLevel::None);
    let sorted: Vec<(String, String)> = labels.clone().into_iter().collect();
    let counted: Vec<Devices> =
        devices.iter().map(|(name, count)| Devices { name: name.clone(), count: *count }).collect();
    let with_mounts = all_labels(&mounts, &sorted);
    for (key, checked) in
        [("labels", validate::worker(&with_mounts, &[])), ("devices", validate::worker(&[], &counted))]
    {
        checked.unwrap_or_else(|rejection| section.wrong(key, rejection.to_string()));
    }
    let metrics_listen = section.decimal("metrics_listen", metrics_listen);
    section.end();
    let data_dir = data_dir?;
    Some(WorkerConfig {
        name,
        data_dir,
        servers,
        token,
        labels,
        devices,
        finds_cards,
        mounts,
        cdi_dirs,
        confines,
        trusts_submitters,
        hidden,
        trees_bytes,
        download_cache_bytes,
        resources,
        cache_time,
        default_limits,
        network_allow,
        drain_on_term,
        upload_timeout,
        idle_exit,
        deadline,
        lifetime: machine_lifetime,
        server_file,
        is_ephemeral,
        least_isolation,
        metrics_listen,
        log,
        traces,
        attestation: AttestationConfig::default(),
    })
}

fn network_allow(mut section: Section<'_>) -> Vec<AddressRange> {
    let ranges = section.list("allow", AddressRange::from_str);
    if ranges.len() > MAX_RANGES {
        section.wrong("allow", format!("it has {} ranges; the limit is {MAX_RANGES}", ranges.len()));
    }
    section.end();
    ranges
}

fn join(mut section: Section<'_>) -> Option<Join> {
    let exists = section.exists();
    let join = exists.then(|| Join { servers: servers(&mut section), token: token_source(&mut section) });
    if exists {
        section.end();
    }
    join
}

fn servers(section: &mut Section<'_>) -> Vec<HostPort> {
    let servers = section.list("servers", HostPort::from_str);
    if servers.is_empty() {
        section.wrong("servers", "name at least 1 server, such as servers = [\"grey1.example.com:7654\"]");
    } else if servers.len() > MAX_SERVERS {
        section.wrong("servers", format!("it has {} servers; the limit is {MAX_SERVERS}", servers.len()));
    }
    servers
}

fn token_source(section: &mut Section<'_>) -> Option<TokenSource> {
    let text = section.parsed("token", token).map(TokenSource::Text);
    let file = section.parsed("token_file", directory).map(TokenSource::File);
    if text.is_some() && file.is_some() {
        section.wrong("token", "`token` and `token_file` exclude one another");
    }
    text.or(file)
}

fn certificate(section: &mut Section<'_>) -> Option<CertificateFiles> {
    let certificate = section.parsed("certificate", directory);
    let key = section.parsed("certificate_key", directory);
    if section.has("certificate") != section.has("certificate_key") {
        let problem = "`certificate` and `certificate_key` belong together: give both or none";
        section.wrong("certificate", problem);
    }
    Some(CertificateFiles { certificate: certificate?, key: key? })
}

fn node_name(text: &str) -> Result<String, String> {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    if (1..=MAX_NAME_BYTES).contains(&text.len()) && text.bytes().all(plain) {
        return Ok(text.to_owned());
    }
    Err(format!("a name has 1 to {MAX_NAME_BYTES} letters, digits, `-`, `_` and `.`"))
}

fn directory(text: &str) -> Result<PathBuf, String> {
    let path = PathBuf::from(text);
    if path.is_absolute() && !text.contains('\0') {
        return Ok(path);
    }
    Err("the path must be absolute, because the node can start in any directory".to_owned())
}

fn token(text: &str) -> Result<String, String> {
    if !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Ok(text.to_owned());
    }
    Err("a token is one line of visible characters".to_owned())
}

/// An address to listen on. Its port must be set, because others have to know it.
fn listen(text: &str) -> Result<SocketAddr, String> {
    let address = text.parse::<std::net::IpAddr>().map(|address| SocketAddr::new(address, DEFAULT_PORT));
    address.or_else(|_| listen_with_port(text))
}

fn listen_with_port(text: &str) -> Result<SocketAddr, String> {
    match text.parse::<SocketAddr>() {
        Ok(address) if address.port() != 0 => Ok(address),
        Ok(_) => {
            Err("the port must be a number from 1 to 65535, because other programs must know it".to_owned())
        }
        Err(_) => Err(format!(
            "an address and a port are expected, such as {DEFAULT_LISTEN} or [::]:{DEFAULT_PORT}"
        )),
    }
}

/// The address for metrics: an address and a port, or a port of the loopback interface.
fn metrics_listen(text: &str) -> Result<SocketAddr, String> {
    match text.parse::<u16>() {
        Ok(0) => {
            Err("the port must be a number from 1 to 65535, because other programs must know it".to_owned())
        }
        Ok(port) => Ok(SocketAddr::from((Ipv4Addr::LOCALHOST, port))),
        Err(_) => listen_with_port(text),
    }
}

/// Reads a file of the operator that must not be larger than `limit_bytes`.
pub(crate) fn read_bounded(path: &Path, limit_bytes: u64) -> Result<Vec<u8>, ConfigError> {
    let wrong = |reason: String| ConfigError::whole(format!("cannot read {}: {reason}", path.display()));
    let file = std::fs::File::open(path).map_err(|error| wrong(error.to_string()))?;
    let mut bytes = Vec::new();
    file.take(limit_bytes + 1).read_to_end(&mut bytes).map_err(|error| wrong(error.to_string()))?;
    if bytes.len() as u64 > limit_bytes {
        return Err(wrong(format!("it is larger than {limit_bytes} bytes")));
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests;
