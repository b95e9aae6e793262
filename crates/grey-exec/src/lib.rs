//! The executors: native processes, and `noop`, which runs nothing.
//!
//! A process executor never forks tasks from its own process, which has threads. It re-executes the binary once, as a
//! shim, which is single-threaded from its first statement and forks a guard for each attempt. The guard isolates the
//! task and supervises it. A program that uses a [`ProcessExecutor`] must therefore call [`launcher::run_if_requested`]
//! first of all in `main`.
//!
//! ```text
//! worker ── socket ── shim ── socket ── guard (pid 1 of the attempt's namespace) ── the task and its descendants
//!    └────────────────────── pipes ──────────────────────────────────────────────────────┘
//! ```
//!
//! The shim receives an attempt's descriptors and its clock. The guard reads the attempt's plan from a file. The shim
//! ends an attempt at its timeout and at the end of the worker's lease. When the worker dies, the shim keeps the
//! attempts until then, and the next worker adopts them. Without a listening socket or a lease, it ends them at once.
//! When the shim dies, all attempts end with it.

mod aliases;
mod attempt;
mod call_filter;
mod capture;
mod cgroup;
mod clock;
mod collect;
mod confine;
mod confinement;
mod confiner;
mod connection;
mod copied_root;
mod datagram;
mod destinations;
mod directory;
mod disk_use;
mod enclosure;
mod encoding;
mod entrances;
mod error;
mod exec;
#[doc(hidden)]
pub mod fuzzing;
mod gateway;
mod guard;
mod held_attempt;
mod image_root;
mod landlock;
pub mod launcher;
mod lease;
mod machine;
mod mailbox;
mod message;
mod mount_table;
mod namespace_file;
mod netlink;
mod network_namespace;
mod noop;
mod output_file;
mod output_watch;
mod pattern;
mod pending_control;
mod plan;
mod prepare;
mod prepared_root;
mod private_root;
mod privileges;
mod probe;
mod process;
mod program;
mod record;
mod secret_files;
mod shim;
mod shim_client;
mod shim_socket;
mod shortage;
mod spare;
mod start_fault;
mod supervise;
mod surroundings;
mod system;
mod task_network;
mod terminal;

pub use aliases::Aliases;
pub use clock::boot_ns;
pub use destinations::{AddressRange, is_machine_local};
pub use error::ExecError;
pub use exec::{ExecNews, ExecOrder, ExecReports, ExecStreams, TerminalSize, resize};
pub use machine::machine_resources;
pub use noop::NoopExecutor;
pub use process::{EXEC_MARK, ProcessExecutor, ProcessOptions};
pub use system::{close_on_exec, raise_descriptors};
pub use task_network::{ClusterAddresses, NetworkOptions};
