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

mod attempt;
mod cached_logins;
mod cgroup;
mod directory;
mod download_cache;
mod encoding;
mod environment;
mod error;
mod exec;
#[doc(hidden)]
pub mod fuzzing;
mod guard;
mod inputs;
pub mod launcher;
mod noop;
mod os;
mod output;
mod port;
mod probe;
mod process;
mod protocol;
mod reading;
mod reads;
mod sandbox;
mod separation;
mod shim;
mod shim_client;
mod trial;
mod usage;
mod user;

pub use attempt::shortage::OUTPUT_FILLS_DISK;
pub use encoding::LIST_ITEMS as MAX_COMMAND_WORDS;
pub use error::ExecError;
pub use exec::{ExecNews, ExecReports, ExecStreams, resize};
pub use noop::{NoopExecutor, date_attempts_by};
pub use os::clock::boot_ns;
pub use os::system::{close_on_exec, raise_descriptors};
pub use port::SocketReports;
pub use process::{ProcessExecutor, ProcessOptions};
pub use protocol::exec_order::{ExecOrder, TerminalSize};
pub use sandbox::aliases::Aliases;
pub use sandbox::network::spec::{ClusterAddresses, NetworkOptions};
pub use separation::private_paths::register_private_path;
pub use separation::{Reserved, SeparationOptions, Submitters};
