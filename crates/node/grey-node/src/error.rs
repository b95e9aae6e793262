//! Errors that end a node or keep it from starting.

/// An error that ends a node.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    #[error(
        "`confine` needs the device nodes of each GPU, but {0}, as with `nvidia-ctk cdi generate --output=/etc/cdi/nvidia.yaml`"
    )]
    UnknownGpuNodes(String),
    #[error(transparent)]
    Store(#[from] grey_disk::StoreError),
    #[error(transparent)]
    Blob(#[from] grey_blob::BlobError),
    #[error(transparent)]
    Machine(#[from] grey_machine::resources::MachineError),
    /// An error of a part that only one kind of node has: a server's replica, or a worker's executor.
    #[error(transparent)]
    Part(Box<dyn std::error::Error + Send + Sync>),
    #[error(transparent)]
    Agent(#[from] grey_agent::AgentError),
    /// Keys and certificates.
    #[error(transparent)]
    Proof(#[from] grey_proof::ProofError),
    /// A file or socket of the node.
    #[error("cannot {action} {what}: {source}")]
    Io {
        /// The verb, such as `read`.
        action: &'static str,
        /// The object, such as a path.
        what: String,
        source: std::io::Error,
    },
    /// Another program listens on the address.
    #[error("{address} is in use by another program; choose another with {flag}, or stop that program")]
    AddressInUse {
        address: String,
        /// The flag that sets another address.
        flag: &'static str,
    },
    /// Listeners without TLS accept loopback addresses only.
    #[error("{address} is not a loopback address; without TLS, use an address in 127.0.0.0/8 or [::1]")]
    NotLoopback {
        /// The refused address.
        address: String,
    },
    /// A worker that leaves when it is idle has waited that long for a server.
    #[error(
        "no server at {servers} has admitted this worker within its idle time; check that it reaches them"
    )]
    JoinTimeout { servers: String },
    /// The tool of a vendor does not list its GPUs.
    #[error(
        "`{tool}` does not list the GPUs: {reason}; repair it, or name their number with `--device gpu=N`"
    )]
    Gpus {
        /// The name of the program.
        tool: &'static str,
        /// Its complaint.
        reason: String,
    },
    /// The worker cannot enforce the level that its operator demands.
    #[error("the worker's setting `isolation` demands the level `{least}`. {reasons}")]
    Isolation { least: &'static str, reasons: String },
    /// The worker's labels or devices are invalid.
    #[error("the worker's {reason}; give others with --label and --device")]
    Worker {
        /// The error in its labels or devices, and the limit.
        reason: String,
    },
    /// A retention time is invalid.
    #[error("{reason}")]
    Retention {
        /// The flag, its value and the limit.
        reason: String,
    },
    /// Another version wrote the data directory.
    #[error(
        "{directory} was written in format {found}, this version reads format {supported}: run the version that wrote \
         it, or choose another directory with --data-dir"
    )]
    Format {
        directory: String,
        found: String,
        /// The only format that this version reads.
        supported: &'static str,
    },
    /// The keys and the log belong to different clusters.
    #[error("the keys and the log in {directory} belong to different clusters; restore both from one copy")]
    ForeignKeys {
        /// The data directory.
        directory: String,
    },
    /// A key file is damaged.
    #[error("{file} is damaged: {reason}")]
    DamagedKey {
        file: String,
        /// The reason why it cannot be read.
        reason: String,
    },
    /// The configuration is invalid.
    #[error("{0}")]
    Config(String),
    /// Traces cannot be exported.
    #[error("cannot export traces to {endpoint}: {reason}")]
    Traces {
        /// The URL of the collector.
        endpoint: String,
        reason: String,
    },
    /// Certificates and TLS.
    #[error(transparent)]
    Trust(#[from] grey_trust::TrustError),
    /// This server has no pending request to certify an issuing key.
    #[error(
        "this server has no pending request for an issuing key: another `grey cluster rekey` came first, the server \
         was restarted, or the leader changed. This command changed nothing. Check the key in `grey cluster status`, \
         and run `grey cluster rekey` again if it is still due"
    )]
    NotAsked,
    /// A local cluster was asked for in the directory of a server or worker.
    #[error(
        "{directory} is the data directory of a server or worker, not of a local cluster. To reach its cluster, set \
         GREY_ADDR or use `grey context add`; for a local cluster, name another directory in GREY_DATA"
    )]
    NotLocal {
        /// The data directory.
        directory: String,
    },
    /// A new data directory has a file that a node would destroy.
    #[error(
        "{directory} is not a data directory yet, and Grey would overwrite its `{name}`. Grey keeps its own state there: \
         name an empty directory in GREY_DATA or --data-dir"
    )]
    ForeignFile {
        /// The data directory.
        directory: String,
        /// The file or directory in it.
        name: &'static str,
    },
    /// A server or worker was given the directory of a local cluster.
    #[error(
        "{directory} is the data directory of a local cluster; name another one with --data-dir. GREY_DATA overrides \
         `data_dir` of a configuration file"
    )]
    IsLocal {
        /// The data directory.
        directory: String,
    },
    /// The data directory has vanished while the node ran.
    #[error("the data directory {directory} was removed or moved while this node ran")]
    DirectoryGone {
        /// The data directory.
        directory: String,
    },
    /// A file of the node is damaged.
    #[error("{file} is damaged: {reason}")]
    Damaged {
        file: String,
        /// The reason why it cannot be read.
        reason: String,
    },
    /// A server refused to admit the node.
    #[error("{server} refused to admit this node: {reason}")]
    NotAdmitted {
        /// The server that refused.
        server: String,
        reason: String,
    },
    /// The node was removed from the cluster while it ran.
    #[error(
        "this node was removed from the cluster. To join again, move {directory} aside and start the node with a \
         token of `grey cluster token`. Keep the directory of a server: it may have the root key, or jobs that a \
         recovered cluster lacks"
    )]
    Removed {
        /// The data directory.
        directory: String,
    },
    /// The cluster has seen a later start of this worker.
    #[error(
        "another worker has started with a copy of {directory}, and has taken the place of this one. Keep one of them; \
         the other needs an empty data directory and a token of `grey cluster token`"
    )]
    Superseded {
        /// The data directory.
        directory: String,
    },
    /// The server's state differs from that of a majority.
    #[error(
        "the state in {directory} differs from the state of the majority of servers, first at index {index} \
         or earlier. The cause is a fault of this machine or a defect of Grey. This server answers no \
         requests. Report the error. Then remove the server with \
         `grey node remove`, move the directory aside, and start the server with a token of `grey cluster token`"
    )]
    Diverged {
        directory: String,
        /// The index at which the difference was found.
        index: String,
    },
    /// The node belongs to no cluster, and its configuration names none to join.
    #[error("{directory} belongs to no cluster: {hint}")]
    NoCluster {
        directory: String,
        /// Instructions for the operator.
        hint: &'static str,
    },
    /// The root key does not belong to the snapshot's cluster.
    #[error(
        "the root key does not belong to the cluster of {snapshot}; give the file `root.key` that \
         `grey cluster init` wrote for that cluster"
    )]
    ForeignRootKey {
        /// The snapshot's file.
        snapshot: String,
    },
    /// A directory has to be empty, and is not.
    #[error("{directory} is not empty; choose an empty directory with --data-dir")]
    NotEmpty {
        /// The directory.
        directory: String,
    },
    /// A cluster is not recovered while another of its servers runs.
    #[error(
        "server {server} still answers at {address}. Stop all other remaining servers, and make sure that \
         none starts again with its data. If a majority of the servers can return, start them instead"
    )]
    AnotherLives {
        server: u64,
        /// The address at which it answers.
        address: String,
    },
    /// A server's data is not enough to continue the cluster, for this reason.
    #[error("this server cannot continue the cluster: {0}. Recover another server, or restore a backup")]
    NoSurvivor(&'static str),
    /// A restore has not written all of its data.
    #[error(
        "a restore into {directory} was interrupted; empty that directory, and run `grey cluster restore` again"
    )]
    RestoreInterrupted {
        /// The data directory.
        directory: String,
    },
    /// The server is already the only voter.
    #[error("the server in {directory} is already the only voter; start it with `grey server`")]
    Alone {
        /// Its data directory.
        directory: String,
    },
    /// The cluster already exists with another name or address.
    #[error(
        "the cluster in {directory} already exists, and its first server has the {what} {founded}, not \
         {asked}. Nothing was changed"
    )]
    FoundedOtherwise {
        directory: String,
        /// The setting that differs: the server's `name` or `address`, or the cluster's `class`.
        what: &'static str,
        /// The value at the cluster's creation.
        founded: String,
        /// The requested value.
        asked: String,
    },
    /// The data directory belongs to another kind of node.
    #[error("{directory} is the data of a {found}, not of a {expected}; choose another directory")]
    AnotherKind {
        directory: String,
        /// The kind of node that owns it.
        found: &'static str,
        /// The kind of node that was started.
        expected: &'static str,
    },
    /// A thread of the node ended unexpectedly.
    #[error("the {0} thread ended unexpectedly")]
    ThreadEnded(&'static str),
}

impl NodeError {
    /// Wraps the error of a crate that this one may not import.
    pub fn of_part(error: impl std::error::Error + Send + Sync + 'static) -> NodeError {
        NodeError::Part(Box::new(error))
    }

    pub fn io(action: &'static str, what: impl ToString) -> impl FnOnce(std::io::Error) -> NodeError {
        let what = what.to_string();
        move |source| NodeError::Io { action, what, source }
    }

    /// The error of a listener whose address the operator has chosen with `flag`.
    pub fn listening(
        address: std::net::SocketAddr,
        flag: &'static str,
    ) -> impl FnOnce(std::io::Error) -> NodeError {
        move |error| match error.kind() {
            std::io::ErrorKind::AddrInUse => NodeError::AddressInUse { address: address.to_string(), flag },
            _ => NodeError::io("listen on", address)(error),
        }
    }
}

/// The reason why the inputs of an attempt are missing.
#[derive(Debug, thiserror::Error)]
pub enum GatherError {
    /// The inputs are invalid, so a retry cannot help.
    #[error("{0}")]
    Refused(String),
    /// The worker lacks something that it has announced. Another one may have it.
    #[error("{0}")]
    Absent(String),
    /// The worker's disk has no room now. The task returns to the queue.
    #[error("{0}")]
    NoRoom(String),
    /// The inputs could not be read; a retry may succeed.
    #[error("{0}")]
    Failed(String),
}
