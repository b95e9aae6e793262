//! Starts a worker, in a local cluster or as a process of its own.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::mpsc::{Receiver, Sender};
use std::thread::JoinHandle;

use grey_agent::{Agent, AgentOptions, EventSink, Executor, WorkerLeaseOptions};
use grey_core::{FromWorker, SandboxLevel, Signer, TaskLimits};
use grey_disk::{Disk, Journal};
use grey_exec::{
    NetworkOptions, NoopExecutor, ProcessExecutor, ProcessOptions, Reserved, SeparationOptions, Submitters,
    raise_descriptors,
};
use grey_machine::resources::machine_resources;
use grey_node::attempts::items::ItemLists;
use grey_node::attempts::messages::WorkerMessage;
use grey_node::blobs::Blobs;
use grey_node::config::{MountConfig, WorkerConfig};
use grey_node::error::NodeError;
use grey_node::random::random;
use grey_node::spawn::{spawn, spawn_task};
use grey_node::traces::Traces;
use grey_node::troubles::Troubles;
use grey_proof::SigningKey;
use tokio::sync::Notify;
use tokio::sync::mpsc::UnboundedSender;
use tokio::time::Instant;

use super::devices::cdi;
use super::devices::gpus::Offer;
use super::disk_pause::DiskPause;
use super::inputs::Inputs;
use super::inputs::api_access::ApiAccess;
use super::inputs::mounts::Mounts;
use super::inputs::trees::Trees;
use super::labels::{OwnAddress, follow_labels};
use super::local_server::LocalServer;
use super::thread::{Leader, Lifetime, Worker, WorkerWiring};

/// Attempts that run at once; their resources bound them further.
const MAX_ATTEMPTS: usize = 1_024;
/// By default, download caches may take this fraction of the disk.
pub const DOWNLOAD_CACHE_PART: u64 = 10;

/// Options for processes that may use the whole machine, and that end with the worker.
pub fn process_options(data_dir: &Path, launcher: PathBuf) -> Result<ProcessOptions, NodeError> {
    Ok(ProcessOptions {
        work_dir: data_dir.join("attempts"),
        launcher,
        shim_socket: None,
        max_running: MAX_ATTEMPTS,
        descriptors: raise_descriptors(),
        resources: machine_resources(data_dir)?,
        default_limits: TaskLimits::default(),
        network: NetworkOptions::default(),
        separation: SeparationOptions { hidden: vec![data_dir.to_owned()], ..SeparationOptions::default() },
        least_isolation: SandboxLevel::None,
        confines: false,
        download_cache_bytes: grey_disk::total_bytes(data_dir)? / DOWNLOAD_CACHE_PART,
    })
}

/// The settings for separated tasks in the configuration of a worker.
pub fn separation_options(config: &WorkerConfig) -> SeparationOptions {
    let mut hidden = config.hidden.clone();
    hidden.push(config.data_dir.clone());
    let submitters = if config.trusts_submitters { Submitters::Trusted } else { Submitters::Untrusted };
    SeparationOptions { submitters, hidden, reserved: reserved_directories(&config.mounts) }
}

/// The mounts that are granted to some tenants only.
fn reserved_directories(mounts: &[MountConfig]) -> Vec<Reserved> {
    let mut reserved = Vec::new();
    for mount in mounts {
        if let Some(tenants) = &mount.tenants {
            reserved.push(Reserved { path: mount.path.clone(), tenants: tenants.clone() });
        }
    }
    reserved
}

/// The executors of a worker, and the way to its thread.
pub struct Executors {
    pub process: Arc<ProcessExecutor>,
    noop: Arc<dyn Executor>,
    worker: Sender<WorkerMessage>,
}

impl Executors {
    /// Their events wait in the channel of `worker` until its thread runs.
    pub fn start(options: ProcessOptions, worker: Sender<WorkerMessage>) -> Result<Executors, NodeError> {
        let (resources, events) = (options.resources, worker.clone());
        let sink: EventSink = Arc::new(move |event| drop(events.send(WorkerMessage::Event(event))));
        let process = Arc::new(ProcessExecutor::new(options, sink.clone()).map_err(NodeError::of_part)?);
        Ok(Executors { process, noop: Arc::new(NoopExecutor::new(resources, sink)), worker })
    }
}

/// Options for [`start_worker`].
pub struct WorkerOptions<'a> {
    pub data_dir: &'a Path,
    pub name: String,
    pub signer: Signer,
    /// Signs reports.
    pub key: SigningKey,
    pub api_access: ApiAccess,
    pub incarnation: u64,
    pub offer: Offer,
    pub mounts: &'a [MountConfig],
    pub cdi_dirs: &'a [PathBuf],
    pub trees_bytes: Option<u64>,
    /// The disk of its outbox.
    pub disk: Arc<dyn Disk>,
    pub blobs: Arc<Blobs>,
    pub items: Arc<ItemLists>,
    pub traces: Option<Arc<Traces>>,
    pub troubles: Troubles,
    /// Notified when the thread ends.
    pub ended: Arc<Notify>,
    pub kind: WorkerKind,
}

/// The parts that only one kind of worker has.
pub enum WorkerKind {
    /// The only worker of a local cluster, which calls its server directly.
    Local(Arc<dyn LocalServer>),
    /// One of several workers, which holds a lease and adopts the attempts of the previous process.
    Remote {
        leader: UnboundedSender<FromWorker>,
        /// Whether the previous process ran on this machine and in this directory.
        is_successor: bool,
        address: OwnAddress,
        deadline: Option<Instant>,
        lifetime: Option<Lifetime>,
        on_registration: Box<dyn FnOnce() + Send>,
        /// See [`WorkerWiring::is_appraised`].
        is_appraised: Option<Arc<AtomicBool>>,
    },
}

/// Starts the worker's thread, which handles `messages`.
pub fn start_worker(
    options: WorkerOptions<'_>,
    executors: Executors,
    messages: Receiver<WorkerMessage>,
) -> Result<JoinHandle<Result<(), NodeError>>, NodeError> {
    let WorkerOptions { data_dir, signer, offer: Offer { labels, devices, gpus }, ended, .. } = options;
    let Executors { process, noop, worker } = executors;
    let capabilities = process.capabilities();
    let mounts = Arc::new(Mounts::start(options.mounts, data_dir)?);
    let address =
        if let WorkerKind::Remote { address, .. } = &options.kind { Some(address.clone()) } else { None };
    let labels = follow_labels(labels, (options.mounts, mounts.clone()), address, worker.clone())?;
    let mut agent_options = AgentOptions {
        signer,
        name: options.name,
        lease: None,
        is_successor: false,
        incarnation: options.incarnation,
        capacity: capabilities.resources,
        sandbox: capabilities.sandbox,
        abilities: capabilities.abilities.clone(),
        labels,
        devices,
        // An attempt that waited in the executor could not move to another worker.
        parallel: u32::try_from(process.max_running()).unwrap_or(u32::MAX),
        salt_seed: random()?,
    };
    let executor = Arc::downgrade(&process);
    let mut inputs = Inputs {
        evict_caches: Arc::new(move || executor.upgrade().iter().for_each(|one| one.evict_caches())),
        blobs: options.blobs,
        items: options.items,
        mounts,
        trees: Arc::new(Trees::open(data_dir, options.trees_bytes, capabilities.sandbox)?),
        cdi_directories: cdi::directories(options.cdi_dirs),
        gpus: Arc::new(gpus),
        local_server: None,
        api_access: Arc::new(options.api_access),
        task: None,
        waits_for_bucket: Arc::default(),
    };
    let journal = Journal::open(options.disk)?;
    let outbox = journal.entries().iter().map(|(key, bytes)| (*key, bytes.as_slice()));
    let wiring = |leader, inputs| WorkerWiring {
        leader,
        itself: worker,
        process: process.clone(),
        noop,
        inputs,
        disk_pause: None,
        lifetime: None,
        on_registration: None,
        is_appraised: None,
        traces: options.traces,
        troubles: options.troubles.clone(),
        runtime: tokio::runtime::Handle::current(),
    };
    let (agent, wiring) = match options.kind {
        WorkerKind::Local(server) => {
            inputs.local_server = Some(server.clone());
            spawn_task(
                "layers",
                Trees::follow_archives(Arc::downgrade(&inputs.trees), Arc::downgrade(&inputs.blobs)),
            );
            (Agent::new(agent_options, options.key, outbox, &[])?, wiring(Leader::Here(server), inputs))
        }
        WorkerKind::Remote {
            leader,
            is_successor,
            address: _,
            deadline,
            lifetime,
            on_registration,
            is_appraised,
        } => {
            let adoptable = process.adoptable();
            if !adoptable.is_empty() {
                tracing::info!(
                    attempts = adoptable.len(),
                    "adopting the running attempts of the previous worker process"
                );
            }
            agent_options.lease = Some(WorkerLeaseOptions::default());
            agent_options.is_successor = is_successor;
            let mut agent = Agent::new(agent_options, options.key, outbox, &adoptable)?;
            if let Some(left) = deadline.map(|deadline| deadline.saturating_duration_since(Instant::now())) {
                agent.ends_after(u64::try_from(left.as_micros()).unwrap_or(u64::MAX));
            }
            let wiring = WorkerWiring {
                disk_pause: Some(DiskPause::new(data_dir.to_path_buf())),
                on_registration: Some(on_registration),
                is_appraised,
                lifetime,
                ..wiring(Leader::Elsewhere(leader), inputs)
            };
            (agent, wiring)
        }
    };
    spawn("worker", move || {
        let outcome = Worker::new(agent, journal, wiring).and_then(|worker| worker.run(&messages));
        ended.notify_one();
        outcome
    })
}
