//! Starts threads and tasks.
//!
//! Tokio compiles hundreds of functions for each type of future or closure that it spawns. The functions here erase
//! these types, so use them instead of Tokio's.

use std::any::Any;
use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::thread::JoinHandle;

use futures_util::FutureExt;
use tokio::task::JoinError;

use crate::error::NodeError;

/// The exit status after a panic, the same as for a panic of the main thread.
const PANICKED: i32 = 101;

/// Ends the process if its thread or task panics. A node without one of them would look alive and do nothing. Its files
/// are consistent at any time, so a supervisor can restart it.
struct Indispensable(&'static str);

impl Drop for Indispensable {
    fn drop(&mut self) {
        if std::thread::panicking() {
            tracing::error!(thread = self.0, "a thread or task panicked; the node exits");
            std::process::exit(PANICKED);
        }
    }
}

/// Starts a named thread. A panic in it ends the process.
pub fn spawn<T: Send + 'static>(
    name: &'static str,
    body: impl FnOnce() -> T + Send + 'static,
) -> Result<JoinHandle<T>, NodeError> {
    let builder = std::thread::Builder::new().name(format!("grey-{name}"));
    let guarded = move || {
        let _indispensable = Indispensable(name);
        body()
    };
    builder.spawn(guarded).map_err(NodeError::io("start", format!("the {name} thread")))
}

/// Starts a named task that lasts as long as the node. A panic in it ends the process; the runtime alone would hide it.
pub fn spawn_task<T: Send + 'static>(
    name: &'static str,
    body: impl Future<Output = T> + Send + 'static,
) -> tokio::task::JoinHandle<T> {
    spawn_future(async move {
        let _indispensable = Indispensable(name);
        body.await
    })
}

/// Like [`tokio::spawn`].
pub fn spawn_future<T: Send + 'static>(
    body: impl Future<Output = T> + Send + 'static,
) -> tokio::task::JoinHandle<T> {
    tokio::spawn(body.boxed())
}

/// A value whose type only its producer and its consumer know, so that the code between them is compiled once.
pub type Erased = Box<dyn Any + Send>;

/// The value that was erased. `T` must be its type.
pub fn unerase<T: 'static>(value: Erased) -> T {
    *value.downcast().unwrap_or_else(|other| std::panic::resume_unwind(other))
}

/// Like [`tokio::task::spawn_blocking`]. The work starts at once, and continues if its result is dropped.
pub fn spawn_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Blocking<T> {
    fn start(work: Box<dyn FnOnce() -> Erased + Send>) -> tokio::task::JoinHandle<Erased> {
        tokio::task::spawn_blocking(work)
    }
    Blocking(start(Box::new(move || Box::new(work()))), PhantomData)
}

/// The result of [`spawn_blocking`].
pub struct Blocking<T>(tokio::task::JoinHandle<Erased>, PhantomData<fn() -> T>);

impl<T: 'static> Future for Blocking<T> {
    type Output = Result<T, JoinError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        self.0.poll_unpin(context).map_ok(unerase)
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    /// Set in the child process, which panics.
    const ENDS: &str = "GREY_TEST_THREAD_PANICS";

    #[test]
    fn a_thread_or_task_that_panics_ends_the_process_with_an_error() {
        if let Some(kind) = std::env::var_os(ENDS) {
            let doomed = || panic!("the engine found its log without an entry");
            if kind == "thread" {
                drop(spawn("doomed", doomed).unwrap().join());
            } else {
                let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
                drop(runtime.block_on(async { spawn_task("doomed", async move { doomed() }).await }));
            }
            // Only a process that survived the panic gets here.
            std::process::exit(0);
        }
        let name = "spawn::tests::a_thread_or_task_that_panics_ends_the_process_with_an_error";
        for kind in ["thread", "task"] {
            let mut process = Command::new(std::env::current_exe().unwrap());
            let ended = process.args(["--exact", name, "--nocapture"]).env(ENDS, kind).output().unwrap();
            assert_eq!(ended.status.code(), Some(PANICKED), "{kind}");
            let told = String::from_utf8_lossy(&ended.stderr);
            assert!(told.contains("without an entry"), "{told}");
        }
    }
}
