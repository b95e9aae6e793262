//! Threads and tasks that last as long as the node.

use std::thread::JoinHandle;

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
    tokio::spawn(async move {
        let _indispensable = Indispensable(name);
        body.await
    })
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
