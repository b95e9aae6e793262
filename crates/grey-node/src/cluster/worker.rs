//! A worker of a cluster.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::channel;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use grey_agent::{Agent, AgentOptions, EventSink, Executor, WorkerLeaseOptions};
use grey_blob::BlobStore;
use grey_core::{ADDRESS_LABEL, Devices, NodeRole, Signer, Tier, certified_tier, limits, validate};
use grey_exec::{
    NetworkOptions, NoopExecutor, ProcessExecutor, ProcessOptions, machine_resources, raise_descriptors,
};
use grey_proof::{Digest, Envelope};
use grey_store::{DirectoryDisk, Disk, Journal};
use grey_trust::{IdentityHandle, Trust, client_config, tls_key_of_seed};
use tokio::sync::mpsc::unbounded_channel;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use super::addresses::follow_addresses;
use super::incarnation::next_incarnation;
use super::place::Place;
use super::server::{must_be_free, open_or_join};
use super::worker_end::{Membership, forget_identity, until_end};
use crate::attestation::PlatformSources;
use crate::attestation::measurement::Measurement;
use crate::blobs::Blobs;
use crate::clock::wall_ms;
use crate::config::{AttestationConfig, Join, WorkerConfig};
use crate::credentials::{
    FirstRenewal, NodeCredentials, certificate_id, node_secret, proof_key, renew, tls_seed,
};
use crate::error::NodeError;
use crate::files::lock_after_predecessor;
use crate::format::{check_node_directory, until_directory_is_gone};
use crate::http::metrics_listener;
use crate::membership::RenewalCall;
use crate::messages::WorkerMessage;
use crate::metrics::Meters;
use crate::node_client::{Asker, Dialler, Joining, RemovalCheck, Servers};
use crate::random::random;
use crate::spawn::{spawn, spawn_task};
use crate::startup::runtime;
use crate::traces::{SpanSource, Traces};
use crate::worker::devices::cards::offer;
use crate::worker::{
    BlobCache, DiskPause, Here, Inputs, ItemLists, Leader, LocalLogs, MAX_ATTEMPTS, MAX_PROCESSES, Mounts,
    Trees, Worker, WorkerWiring, cdi_directories, find_servers, follow_mounts, follow_renewal_calls,
    link_to_leader, own_address,
};

/// The socket of the shim that holds the running attempts, in the data directory.
const SHIM_SOCKET_FILE: &str = "shim.sock";
/// How long background tasks may take to end at a shutdown.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(2);

/// The facts that a worker reports once it runs.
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
    on_ready: impl FnOnce(&WorkerReady),
) -> Result<(), NodeError> {
    let deadline = config.deadline.map(|time| Instant::now() + time);
    let (mut labels, devices) = offer(&config.labels, &config.devices, config.finds_cards)?;
    validate::worker(&crate::config::all_labels(&config.mounts, &labels), &devices)
        .map_err(|rejection| NodeError::Worker { reason: rejection.to_string() })?;
    let directory = config.data_dir.as_path();
    let _lock = lock_after_predecessor(directory)?;
    check_node_directory(directory)?;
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
    let credentials = open_or_join(&runtime, directory, &joining, join.as_ref())?;
    let has_room = crate::config::all_labels(&config.mounts, &labels).len() < limits::LABELS;
    if let Err(place) = labels.binary_search_by(|(key, _)| key.as_str().cmp(ADDRESS_LABEL))
        && let Some(address) = own_address(&credentials.servers()).filter(|_| has_room)
    {
        labels.insert(place, (ADDRESS_LABEL.to_owned(), address.to_string()));
    }
    let served =
        runtime.block_on(work(config, credentials, joining, launcher, (labels, devices), deadline, on_ready));
    runtime.shutdown_timeout(SHUTDOWN_GRACE);
    match served? {
        Membership::Kept => Ok(()),
        Membership::Ended => forget_identity(directory),
    }
}

/// The tier that a certificate of the worker names.
fn tier_of(certificate: &Envelope) -> &'static str {
    certified_tier(serde_json::to_vec(certificate).ok().as_deref())
}

async fn work(
    config: &WorkerConfig,
    credentials: NodeCredentials,
    joining: Joining,
    launcher: PathBuf,
    (labels, devices): (Vec<(String, String)>, Vec<Devices>),
    deadline: Option<Instant>,
    on_ready: impl FnOnce(&WorkerReady),
) -> Result<Membership, NodeError> {
    let directory = config.data_dir.as_path();
    let disk: Arc<dyn Disk> =
        Arc::new(DirectoryDisk::open(directory).map_err(NodeError::io("open", directory.display()))?);
    let (cluster, key) = (credentials.cluster(), credentials.proof_key());
    let signer = Signer {
        cluster,
        node: key.verifying_key().id(),
        certificate: certificate_id(credentials.certificate())?,
        tier: tier_of(credentials.certificate()),
    };
    let trust = Trust::of_cluster(cluster);
    trust.pin(credentials.servers().iter().map(|place| place.tls_key));
    let handle = IdentityHandle::new(&credentials.tls)?;
    let dialler = Dialler::new(Arc::new(client_config(&trust, Some(&handle))?));
    let (found, places) = watch::channel(credentials.servers());
    let (itself, messages) = channel();
    let sink_to = itself.clone();
    let sink: EventSink = Arc::new(move |event| drop(sink_to.send(WorkerMessage::Event(event))));
    let mut resources = machine_resources(directory)?;
    resources.memory_bytes = resources.memory_bytes.min(config.memory_bytes.unwrap_or(u64::MAX));
    resources.cpu_millicores = resources.cpu_millicores.min(config.cpu_millicores.unwrap_or(u64::MAX));
    let process_options = ProcessOptions {
        work_dir: directory.join("attempts"),
        launcher,
        shim_socket: Some(directory.join(SHIM_SOCKET_FILE)),
        max_running: MAX_PROCESSES,
        descriptors: raise_descriptors(),
        resources,
        default_limits: config.default_limits,
        network: NetworkOptions {
            allow: config.network_allow.clone(),
            cluster: {
                let servers = Servers::new(dialler.clone(), places.clone());
                follow_addresses(&config.servers, servers, places.clone()).await
            },
        },
    };
    let process = ProcessExecutor::new(process_options, sink.clone())?;
    let adoptable = process.adoptable();
    if !adoptable.is_empty() {
        tracing::info!(
            attempts = adoptable.len(),
            "adopting the running attempts of the previous worker process"
        );
    }
    let programs = Arc::new(process);
    let process: Arc<dyn Executor> = programs.clone();
    let noop: Arc<dyn Executor> = Arc::new(NoopExecutor::new(resources, sink));
    let capabilities = process.capabilities();
    let mounts = Arc::new(Mounts::start(&config.mounts, directory)?);
    follow_mounts(mounts.clone(), labels.clone(), itself.clone())?;
    let incarnation = next_incarnation(directory, wall_ms());
    let place = Arc::new(Place::of(directory));
    let options = AgentOptions {
        signer,
        is_successor: place.is_unchanged(),
        name: config.name.clone(),
        lease: Some(WorkerLeaseOptions::default()),
        incarnation,
        capacity: capabilities.resources,
        sandbox: capabilities.sandbox,
        abilities: capabilities.abilities.clone(),
        labels: mounts.labels(&labels),
        devices,
        parallel: MAX_ATTEMPTS,
        salt_seed: random()?,
    };
    let journal = Journal::open(disk)?;
    let outbox = journal.entries().iter().map(|(key, bytes)| (*key, bytes.as_slice()));
    let mut agent = Agent::new(options, key, outbox, &adoptable)?;
    if let Some(left) = deadline.map(|deadline| deadline.saturating_duration_since(Instant::now())) {
        agent.ends_after(u64::try_from(left.as_micros()).unwrap_or(u64::MAX));
    }
    let local = Arc::new(BlobStore::open(&directory.join("blobs"))?);
    let cache = BlobCache { blobs: local.clone(), worker: itself.clone(), max_age: config.cache_time };
    spawn_task("blob-cache", cache.run());
    let servers = Servers::new(dialler.clone(), places.clone());
    let (say, said) = unbounded_channel();
    let tails = Arc::new(LocalLogs::new(process.clone()));
    spawn_task("tails", LocalLogs::sweep(Arc::downgrade(&tails)));
    let doubt = RemovalCheck::default();
    let here = Here { worker: itself.clone(), tails, programs: programs.clone(), doubt: doubt.clone() };
    let meters = Arc::new(Meters::new());
    let teller = SpanSource { cluster, node: signer.node, name: Some(&config.name), role: "worker" };
    let traces = Traces::start(config.traces.as_ref(), &teller, meters.clone())?;
    // The machine may have booted another system, or the policy may have changed. So the tier of the last run earns no
    // task before new evidence was appraised.
    let attests = signer.tier != Tier::Software.name() || config.attestation != AttestationConfig::default();
    let has_registered = Arc::new(AtomicBool::new(false));
    let first = attests
        .then(|| FirstRenewal { has_registered: has_registered.clone(), is_appraised: Arc::default() });
    let tokio_handle = tokio::runtime::Handle::current();
    let wiring = WorkerWiring {
        on_registration: Some(Box::new({
            let (place, has_registered) = (place.clone(), has_registered.clone());
            move || {
                has_registered.store(true, Ordering::Relaxed);
                tokio_handle.spawn_blocking(move || place.record());
            }
        })),
        is_appraised: first.as_ref().map(|first| first.is_appraised.clone()),
        leader: Leader::Elsewhere(say),
        itself: itself.clone(),
        process,
        noop,
        inputs: Inputs {
            blobs: Arc::new(Blobs::among(local, servers, None)),
            items: Arc::new(ItemLists::default()),
            mounts,
            trees: Arc::new(Trees::open(directory, config.trees_bytes)?),
            cdi_directories: cdi_directories(&config.cdi_dirs),
            gatherer: None,
            vault: None,
        },
        disk_pause: Some(DiskPause::new(directory.to_path_buf())),
        traces: traces.clone(),
        runtime: tokio::runtime::Handle::current(),
    };
    let ended = Arc::new(Notify::new());
    let tell = ended.clone();
    let thread = spawn("worker", move || {
        let outcome = Worker::new(agent, journal, wiring).and_then(|worker| worker.run(&messages));
        tell.notify_one();
        outcome
    })?;
    let link = Servers::new(dialler.clone(), places.clone());
    let (asked, own_key) = (places.clone(), tls_key_of_seed(&joining.tls_seed));
    let seed = crate::random::seed()?;
    let (link, (tells, call)) = (Arc::new(link), watch::channel(RenewalCall::default()));
    let configured = config.servers.iter().map(ToString::to_string).collect();
    spawn_task("find-servers", find_servers(configured, dialler.clone(), found.clone(), has_registered));
    spawn_task("link", link_to_leader(link.clone(), cluster, found, said, here, seed));
    spawn_task("follow-renewal-calls", follow_renewal_calls(link, tells));
    let (credentials, agent) = (Arc::new(Mutex::new(credentials)), itself.clone());
    spawn_task(
        "renew",
        renew(
            credentials,
            handle,
            joining,
            dialler,
            (places, call),
            first,
            move |credentials: &NodeCredentials| match certificate_id(credentials.certificate()) {
                Ok(certificate) => {
                    let tier = tier_of(credentials.certificate());
                    drop(agent.send(WorkerMessage::Certified(certificate, tier)));
                }
                Err(error) => tracing::error!(%error, "the renewed certificate is not usable"),
            },
        ),
    );
    let _metrics = match config.metrics_listen {
        None => None,
        Some(address) => {
            let data_dir = config.data_dir.clone();
            let source =
                metrics_listener::Source { meters, data_dir, server: None, worker: Some(itself.clone()) };
            Some(metrics_listener::listen(address, source).await?)
        }
    };
    let highest = capabilities.highest();
    on_ready(&WorkerReady {
        cluster,
        node: signer.node,
        sandbox: capabilities.sandbox.name().to_owned(),
        highest_sandbox: highest.name().to_owned(),
    });
    let asked = Servers::new(Dialler::new(Arc::new(client_config(&trust, None)?)), asked);
    let told = tokio::select! {
        told = until_end(&ended, &itself, config, deadline) => told,
        gone = until_directory_is_gone(directory) => Err(gone),
        removed = doubt.until_removed(&asked, &own_key, Asker::Worker { incarnation }, directory) => {
            // No worker will adopt the attempts, and the cluster takes no result of them.
            programs.stop_all();
            place.forget();
            match removed {
                NodeError::Removed { .. } if config.is_ephemeral => Ok(Membership::Ended),
                other => Err(other),
            }
        }
    };
    drop(itself.send(WorkerMessage::End));
    let outcome = tokio::task::spawn_blocking(move || thread.join()).await;
    if let Some(traces) = traces {
        traces.flush().await;
    }
    let outcome = outcome.ok().and_then(Result::ok).unwrap_or(Err(NodeError::ThreadEnded("worker")));
    told.and_then(|membership| outcome.map(|()| membership))
}
