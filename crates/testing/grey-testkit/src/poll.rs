//! Waiting for a condition. A process for each look would cost more CPU time than the nodes under test, so the common
//! reads of a condition ask the API from this process. Outside of a wait, they run the binary.

use std::cell::Cell;
use std::sync::{Arc, LazyLock, mpsc};
use std::time::{Duration, Instant};

use grey_api::{Client, ClientError};
use serde_json::Value;
use tokio::runtime::{Builder, Runtime};

use crate::patience;

/// After this time, a look leaves the request to the command line, which knows when to try another server.
const LOOK_TIMEOUT: Duration = Duration::from_secs(2);

thread_local! {
    static IS_WAITING: Cell<bool> = const { Cell::new(false) };
}

/// Polls until a condition holds. Polling takes at most 1/6 of the time, so that the nodes have the CPU.
pub fn wait_until(what: &str, mut holds: impl FnMut() -> bool) {
    assert!(comes_true(&mut holds), "in vain waited until {what}");
}

/// Like [`wait_until`], for a caller that has more to say about a failure.
pub(crate) fn comes_true(holds: &mut dyn FnMut() -> bool) -> bool {
    let begun = Instant::now();
    loop {
        let (looked, was_waiting) = (Instant::now(), IS_WAITING.replace(true));
        let has_come = holds();
        IS_WAITING.set(was_waiting);
        if has_come || begun.elapsed() >= patience() {
            return has_come;
        }
        // The longer a wait has lasted, the less a late look adds to it.
        let pause = (5 * looked.elapsed()).max(begun.elapsed() / 10);
        std::thread::sleep(pause.clamp(Duration::from_millis(10), Duration::from_millis(300)));
    }
}

/// A document of the API. `None` if it takes too long.
pub(crate) fn look(client: Arc<Client>, path: String) -> Option<Result<Value, ClientError>> {
    // Its thread serves the connections between looks, and the caller may be inside a runtime of its own.
    static RUNTIME: LazyLock<Runtime> =
        LazyLock::new(|| Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap());
    let (sender, answer) = mpsc::channel();
    RUNTIME
        .spawn(async move { sender.send(tokio::time::timeout(LOOK_TIMEOUT, client.get(&path)).await.ok()) });
    answer.recv().unwrap()
}

/// The JSON output of a command during a wait, if `get` can fetch it from the API.
pub(crate) fn instead_of(arguments: &[&str], get: impl FnOnce(String) -> Option<Value>) -> Option<Value> {
    if !IS_WAITING.get() {
        return None;
    }
    match *arguments {
        ["task", "status", task] => get(format!("/v1/tasks/{task}")),
        ["task", "explain", task] => get(format!("/v1/tasks/{task}/explain")),
        ["job", "status", job] => get(format!("/v1/jobs/{job}")),
        ["node", "list"] => Some(get("/v1/nodes".to_owned())?["nodes"].take()),
        ["cluster", "status"] => {
            let mut status = get("/v1/cluster".to_owned())?;
            status["agreed"] = true.into();
            Some(status)
        }
        _ => None,
    }
}
