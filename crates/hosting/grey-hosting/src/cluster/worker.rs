//! A worker of a cluster.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Sender, channel};
use std::time::Duration;

use grey_agent::Executor;
use grey_api::health::Condition;
use grey_blob::BlobStore;
use grey_core::{CertifiedTier, NodeRole, SandboxLevel, Signer, Tier, certified_tier, validate};
use grey_disk::DirectoryDisk;
use grey_exec::{NetworkOptions, ProcessExecutor};
use grey_http::metrics_listener;
use grey_node::attempts::messages::WorkerMessage;
use grey_node::attestation::PlatformSources;
use grey_node::attestation::measurement::Measurement;
use grey_node::blobs::Blobs;
use grey_node::clock::wall_ms;
use grey_node::config::{AttestationConfig, Join, WorkerConfig};
use grey_node::credentials::{
    FirstRenewal, NodeCredentials, Renewal, certificate_id, node_secret, proof_key, tls_seed,
};
use grey_node::error::NodeError;
use grey_node::files::lock_after_predecessor;
use grey_node::format::{check_node_directory, is_node_directory, until_directory_is_gone};
use grey_node::membership::{RenewalCall, ServerPlace};
use grey_node::metrics::Meters;
use grey_node::node_client::{Asker, ClusterLink, Joining, RemovalCheck};
use grey_node::spawn::{spawn_blocking, spawn_task};
use grey_node::traces::{SpanSource, Traces};
use grey_proof::{Digest, Envelope};
use grey_trust::tls_key_of_seed;
use grey_worker::devices::gpus::{Offer, offer};
use grey_worker::inspection::{Inspection, must_enforce};
use grey_worker::{
    ApiAccess, ApiRoute, BlobCache, Executors, Here, Lifetime, LocalLogs, OwnAddress, WorkerKind,
    WorkerOptions, find_servers, follow_renewal_calls, follow_server_file, link_to_leader, listed_server,
    process_options, report_troubles, start_worker,
};
use tokio::sync::mpsc::unbounded_channel;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use super::addresses::follow_addresses;
use super::incarnation::next_incarnation;
use super::place::Place;
use super::server::{must_be_free, open_or_join};
use super::worker_end::{Membership, forget_identity, until_end};
use crate::startup::runtime;

/// The socket of the shim that holds the running attempts, in the data directory.
const SHIM_SOCKET_FILE: &str = "shim.sock";
/// The time after which the log says that no leader has accepted the worker.
const REGISTRATION_WARNING: Duration = Duration::from_secs(10);
const REGISTRATION_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long background tasks may take to end at a shutdown.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(2);

/// The facts that a worker reports once the leader has accepted it.
#[derive(Debug, Clone)]
pub struct WorkerReady {
    pub cluster: Digest,
    pub node: Digest,
    /// The isolation level of tasks that demand none.
    pub sandbox: String,
    /// The highest isolation level that tasks can demand.
    pub highest_sandbox: String,
}

/// Runs a worker until it is stopped or fails. Its attempts run on for their tolerance, so that the next worker on the
/// same directory can adopt them. `launcher` is the binary that is re-executed as a task's launcher.
///
/// # Errors
/// When it cannot start, or fails.
pub fn run_worker(
    config: &WorkerConfig,
    launcher: PathBuf,
    on_ready: Box<dyn FnOnce(&WorkerReady) + '_>,
) -> Result<(), NodeError> {
    crate::startup::signals::exit_until_started()?;
    let deadline = config.deadline.map(|time| Instant::now() + time);
    let config = &with_listed_server(config);
    let (mut offered, gpu_failure) = offer_without_broken_gpus(config)?;
    if config.confines {
        offered.confine(&config.cdi_dirs)?;
    }
    validate::worker(&grey_node::config::all_labels(&config.mounts, &offered.labels), &offered.devices)
        .map_err(|rejection| NodeError::Worker { reason: rejection.to_string() })?;
    let directory = config.data_dir.as_path();
    let lock = lock_after_predecessor(directory)?;
    lock.check_sockets()?;
    check_node_directory(directory)?;
    if config.least_isolation > SandboxLevel::None && !is_node_directory(directory) {
        // A worker that cannot start must not use up its token, or leave a node in the cluster.
        Inspection::of_this_machine(&launcher, Some(config))?;
    }
    let secret = node_secret(directory)?;
    let joining = Joining {
        role: NodeRole::Worker,
        name: config.name.clone(),
        address: String::new(),
        is_spare: false,
        key: proof_key(&secret, NodeRole::Worker),
        tls_seed: tls_seed(&secret),
        measurement: Measurement::default(),
        platform: PlatformSources::new(&config.attestation),
    };
    let runtime = runtime()?;
    config.metrics_listen.map_or(Ok(()), |address| must_be_free(address, "--metrics-listen"))?;
    let join = || Join { servers: config.servers.clone(), token: config.token.clone() };
    let join = (!config.servers.is_empty()).then(join);
    // A borrowed machine is of no use while no server answers.
    let credentials = open_or_join(&runtime, directory, &joining, join.as_ref(), config.idle_exit)?;
    let machine = Machine { launcher, offer: offered, gpu_failure, deadline };
    let served = runtime.block_on(work(config, credentials, joining, machine, on_ready));
    runtime.shutdown_timeout(SHUTDOWN_GRACE);
    match served? {
        Membership::Kept => Ok(()),
        Membership::Ended => forget_identity(directory),
    }
}

/// The facts of a worker's machine that are known before it joins.
struct Machine {
    launcher: PathBuf,
    offer: Offer,
    /// The reason why it offers no GPUs, although it was to find them.
    gpu_failure: Option<String>,
    deadline: Option<Instant>,
}

/// The configuration with the address in its `server_file`, which is newer than any other.
fn with_listed_server(config: &WorkerConfig) -> WorkerConfig {
    let mut config = config.clone();
    if let Some(listed) = config.server_file.as_deref().and_then(listed_server) {
        config.servers = vec![listed];
    }
    config
}

/// A machine whose driver is broken can still run tasks without GPUs.
fn offer_without_broken_gpus(config: &WorkerConfig) -> Result<(Offer, Option<String>), NodeError> {
    match offer(&config.labels, &config.devices, config.finds_cards) {
        Err(NodeError::Gpus { tool, reason }) => {
            let failure = format!("`{tool}` does not list the GPUs: {reason}");
            tracing::warn!("{failure}; this worker offers none");
            Ok((offer(&config.labels, &config.devices, false)?, Some(failure)))
        }
        other => Ok((other?, None)),
    }
}

/// Starts the tasks that find the servers when those of the last run do not answer.
fn look_for_servers(
    config: &WorkerConfig,
    link: &ClusterLink,
    found: &watch::Sender<Vec<ServerPlace>>,
    has_registered: &Arc<AtomicBool>,
) {
    let configured = config.servers.iter().map(ToString::to_string).collect();
    spawn_task(
        "find-servers",
        find_servers(configured, link.dialler.clone(), found.clone(), has_registered.clone()),
    );
    if let Some(file) = config.server_file.clone() {
        spawn_task("server-file", follow_server_file(file, link.dialler.clone(), found.clone()));
    }
}

/// The tier that a certificate of the worker names.
fn tier_of(certificate: &Envelope) -> CertifiedTier {
    certified_tier(serde_json::to_vec(certificate).ok().as_deref())
}

fn signer_of(credentials: &NodeCredentials) -> Result<Signer, NodeError> {
    Ok(Signer {
        cluster: credentials.cluster(),
        node: credentials.proof_key().verifying_key().id(),
        certificate: certificate_id(credentials.certificate())?,
        tier: tier_of(credentials.certificate()),
    })
}

async fn start_executors(
    config: &WorkerConfig,
    launcher: PathBuf,
    link: &ClusterLink,
    worker: Sender<WorkerMessage>,
) -> Result<Executors, NodeError> {
    let mut options = process_options(&config.data_dir, launcher)?;
    options.resources = grey_worker::offered_resources(&config.resources, options.resources);
    let of_allotment = config.resources.disk_bytes.map(|bytes| bytes / grey_worker::DOWNLOAD_CACHE_PART);
    options.download_cache_bytes =
        config.download_cache_bytes.or(of_allotment).unwrap_or(options.download_cache_bytes);
    if options.resources.cpu_millicores < 1_000 {
        tracing::warn!(
            cpu_millicores = options.resources.cpu_millicores,
            "this worker offers less than the 1 CPU that tasks reserve by default, so it gets only smaller ones; \
             `--cpus 1` offers a whole one"
        );
    }
    options.least_isolation = config.least_isolation;
    options.confines = config.confines;
    options.separation = grey_worker::separation_options(config);
    crate::startup::keep_from_tasks(&config.data_dir);
    options.shim_socket = Some(config.data_dir.join(SHIM_SOCKET_FILE));
    options.default_limits = config.default_limits;
    options.network = NetworkOptions {
        allow: config.network_allow.clone(),
        cluster: follow_addresses(&config.servers, link.servers(), link.places.clone()).await,
    };
    let executors = Executors::start(options, worker)?;
    must_enforce(&executors.process, config.least_isolation)?;
    for reason in executors.process.shortcomings() {
        tracing::info!(reason, "a part of the sandbox is not offered");
    }
    Ok(executors)
}

/// Opens the worker's blobs, and starts the task that removes those that it no longer needs.
fn start_blob_cache(
    config: &WorkerConfig,
    link: &ClusterLink,
    worker: Sender<WorkerMessage>,
) -> Result<Arc<Blobs>, NodeError> {
    let local = Arc::new(BlobStore::open(&config.data_dir.join("blobs"))?);
    spawn_task("blob-cache", BlobCache { blobs: local.clone(), worker, max_age: config.cache_time }.run());
    Ok(Arc::new(Blobs::among(local, link.servers(), None).with_troubles(link.troubles.clone())))
}

/// The parts of the worker that the leader's requests reach.
fn here(
    process: &Arc<ProcessExecutor>,
    blobs: Arc<Blobs>,
    worker: Sender<WorkerMessage>,
    doubt: RemovalCheck,
) -> Here {
    let tails = Arc::new(LocalLogs::new(process.clone()));
    spawn_task("tails", LocalLogs::sweep(Arc::downgrade(&tails)));
    Here { worker, tails, programs: process.clone(), blobs, doubt }
}

/// The renewal that a worker with evidence of its hardware needs at its start. The machine may have booted another
/// system, or the policy may have changed. So the tier of the last run earns no task before new evidence was appraised.
fn first_renewal(
    config: &WorkerConfig,
    signer: &Signer,
    has_registered: &Arc<AtomicBool>,
) -> Option<FirstRenewal> {
    let attests =
        signer.tier.name() != Tier::Software.name() || config.attestation != AttestationConfig::default();
    attests.then(|| FirstRenewal { has_registered: has_registered.clone(), is_appraised: Arc::default() })
}

fn on_registration(place: Arc<Place>, has_registered: Arc<AtomicBool>) -> Box<dyn FnOnce() + Send> {
    let runtime = tokio::runtime::Handle::current();
    Box::new(move || {
        has_registered.store(true, Ordering::Relaxed);
        runtime.spawn_blocking(move || place.record());
    })
}

/// Tells the worker's thread of a renewed certificate.
fn tell_certificate(worker: &Sender<WorkerMessage>, credentials: &NodeCredentials) {
    grey_worker::date::date_attempts_under(credentials.certificate());
    match signer_of(credentials) {
        Ok(Signer { certificate, tier, .. }) => {
            drop(worker.send(WorkerMessage::Certified(certificate, Box::new(tier))))
        }
        Err(error) => tracing::error!(%error, "the renewed certificate is not usable"),
    }
}

/// Calls `on_ready` once the leader has accepted the worker. A join alone does not show that the worker reaches it.
async fn when_registered(has_registered: &AtomicBool, on_ready: impl FnOnce()) -> std::convert::Infallible {
    let mut warns_at = Some(Instant::now() + REGISTRATION_WARNING);
    while !has_registered.load(Ordering::Relaxed) {
        if warns_at.take_if(|at| *at <= Instant::now()).is_some() {
            tracing::warn!(
                "no leader has accepted this worker yet, so it gets no tasks; check that it reaches a server, directly \
                 or through a TCP proxy"
            );
        }
        tokio::time::sleep(REGISTRATION_POLL_INTERVAL).await;
    }
    on_ready();
    std::future::pending().await
}

fn ready(signer: &Signer, process: &ProcessExecutor) -> WorkerReady {
    let capabilities = process.capabilities();
    let highest = capabilities.highest();
    WorkerReady {
        cluster: signer.cluster,
        node: signer.node,
        sandbox: capabilities.sandbox.name().to_owned(),
        highest_sandbox: highest.name().to_owned(),
    }
}

async fn work(
    config: &WorkerConfig,
    credentials: NodeCredentials,
    joining: Joining,
    Machine { launcher, offer, gpu_failure, deadline }: Machine,
    on_ready: Box<dyn FnOnce(&WorkerReady) + '_>,
) -> Result<Membership, NodeError> {
    let data_dir = config.data_dir.as_path();
    let disk = DirectoryDisk::open(data_dir).map_err(NodeError::io("open", data_dir.display()))?;
    grey_worker::date::date_attempts_under(credentials.certificate());
    let (signer, tls_key) = (signer_of(&credentials)?, tls_key_of_seed(&joining.tls_seed));
    let (link, found) = ClusterLink::new(signer.cluster, &credentials.tls, credentials.servers())?;
    let link = link.with_detours(&config.servers)?;
    link.troubles.set(Condition::GpusNotListed, gpu_failure);
    let (worker, messages) = channel();
    let executors = start_executors(config, launcher, &link, worker.clone()).await?;
    let process = executors.process.clone();
    let meters = Arc::new(Meters::default());
    let source =
        SpanSource { cluster: signer.cluster, node: signer.node, name: Some(&config.name), role: "worker" };
    let traces = Traces::start(config.traces.as_ref(), &source, meters.clone())?;
    let (incarnation, place) = (next_incarnation(data_dir, wall_ms()), Arc::new(Place::of(data_dir)));
    let (has_registered, ended) = (Arc::new(AtomicBool::new(false)), Arc::new(Notify::new()));
    let first = first_renewal(config, &signer, &has_registered);
    let (leader, said) = unbounded_channel();
    let blobs = start_blob_cache(config, &link, worker.clone())?;
    let ca_file = data_dir.join(grey_node::credentials::CA_FILE);
    let route = ApiRoute::Servers { places: link.places.clone(), dialler: link.dialler.clone(), ca_file };
    let options = WorkerOptions {
        data_dir,
        name: config.name.clone(),
        signer,
        key: credentials.proof_key(),
        api_access: ApiAccess { key: credentials.proof_key(), route },
        incarnation,
        offer,
        mounts: &config.mounts,
        cdi_dirs: &config.cdi_dirs,
        trees_bytes: config.trees_bytes.or(config.resources.disk_bytes.map(|bytes| bytes / 4)),
        disk: Arc::new(disk),
        blobs: blobs.clone(),
        items: Arc::default(),
        traces: traces.clone(),
        troubles: link.troubles.clone(),
        ended: ended.clone(),
        kind: WorkerKind::Remote {
            leader,
            is_successor: place.is_unchanged(),
            address: OwnAddress::new(link.places.clone(), &config.servers),
            deadline,
            lifetime: config
                .lifetime
                .zip(deadline)
                .map(|(length, end)| Lifetime::new(length, end.into_std())),
            on_registration: on_registration(place.clone(), has_registered.clone()),
            is_appraised: first.as_ref().map(|first| first.is_appraised.clone()),
        },
    };
    let thread = start_worker(options, executors, messages)?;

    let (servers, doubt, seed) =
        (Arc::new(link.servers()), RemovalCheck::default(), grey_node::random::seed()?);
    look_for_servers(config, &link, &found, &has_registered);
    let here = here(&process, blobs, worker.clone(), doubt.clone());
    grey_worker::date::watch_clock(link.troubles.clone());
    spawn_task("link", link_to_leader(servers.clone(), signer.cluster, found, said, here, seed));
    let ((calls, call), told) = (watch::channel(RenewalCall::default()), worker.clone());
    spawn_task("follow-renewal-calls", follow_renewal_calls(servers, calls));
    let on_renewal = Box::new(move |credentials: &NodeCredentials| tell_certificate(&told, credentials));
    spawn_task("renew", Renewal::new(credentials, joining, link.clone(), on_renewal).run(call, first));
    spawn_task("health", report_troubles(link.clone(), data_dir.into()));
    let source = metrics_listener::Source {
        meters,
        data_dir: data_dir.into(),
        identity: Some(link.identity.clone()),
        server: None,
        worker: Some(worker.clone()),
    };
    let _metrics = metrics_listener::listen_if_configured(config.metrics_listen, source).await?;

    let asked = link.servers_without_certificate()?;
    let told = tokio::select! {
        told = until_end(&ended, &worker, config, deadline) => told,
        never = when_registered(&has_registered, || on_ready(&ready(&signer, &process))) => match never {},
        gone = until_directory_is_gone(data_dir) => Err(gone),
        removed = doubt.until_removed(&asked, &tls_key, Asker::Worker { incarnation }, data_dir) => {
            // No worker will adopt the attempts, and the cluster takes no result of them.
            process.stop_all();
            place.forget();
            match removed {
                NodeError::Removed { .. } if config.is_ephemeral => Ok(Membership::Ended),
                other => Err(other),
            }
        }
    };
    drop(worker.send(WorkerMessage::End));
    let outcome = spawn_blocking(move || thread.join()).await;
    if let Some(traces) = traces {
        traces.flush().await;
    }
    let outcome = outcome.ok().and_then(Result::ok).unwrap_or(Err(NodeError::ThreadEnded("worker")));
    told.and_then(|membership| outcome.map(|()| membership))
}
