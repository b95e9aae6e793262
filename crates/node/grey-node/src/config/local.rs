//! The settings of a local cluster, whose one process is a server and a worker.

use std::net::SocketAddr;
use std::path::Path;

use super::intake::intake;
use super::log::log;
use super::{
    ConfigError, Configuration, Intake, Retained, WebhookHosts, WorkerConfig, metrics_listen, retention,
    traces, webhooks, worker,
};

/// The configuration of a local cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LocalConfig {
    /// The offers of its worker, and the export of traces.
    pub worker: WorkerConfig,
    /// The retention times that are set, in milliseconds. The cluster checks them against its other ones.
    pub retention: Vec<(Retained, u64)>,
    pub intake: Intake,
    pub webhooks: WebhookHosts,
    /// The address that serves its metrics; unset, no metrics are served.
    pub metrics_listen: Option<SocketAddr>,
}

impl Configuration {
    /// Reads the configuration of the local cluster in `data_dir`.
    ///
    /// # Errors
    /// All errors in it.
    pub fn local(&self, data_dir: &Path) -> Result<LocalConfig, ConfigError> {
        self.settings.read(|mut root| {
            let mut server = root.section("server");
            let retention = retention::given_times(&mut server.section("retention"));
            let intake = intake(server.section("intake"));
            let metrics_listen = server.decimal("metrics_listen", metrics_listen);
            let webhooks = webhooks::hosts(root.section("webhooks"));
            let log = log(&mut root);
            let traces = traces::traces(root.section("traces"), self.shared_collector.as_ref());
            let worker = worker(root.section("worker"), Some(data_dir.to_owned()), None, log, traces)?;
            Some(LocalConfig { worker, retention, intake, webhooks, metrics_listen })
        })
    }
}
