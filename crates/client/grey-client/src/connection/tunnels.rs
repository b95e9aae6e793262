//! Contexts that lead through a tunnel. A client that finds no server there has the tunnel and the server started again.

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use grey_io::backoff::Backoff;
use parking_lot::Mutex;

use crate::error::Error;
use crate::{Listener, Notice, NoticeKind};

/// The bounds of the pause after a failure. Sites lock out a user whose logins fail in quick succession.
const FIRST_PAUSE: Duration = Duration::from_secs(15);
const MAX_PAUSE: Duration = Duration::from_secs(300);

/// Brings back the cluster of a context, and says what it does. Returns false for a context without a tunnel.
pub type Reconnect = fn(&str, &dyn Fn(&str)) -> Result<bool, Error>;

struct Failure {
    reason: String,
    retry_at: Instant,
    pauses: Backoff,
}

static RECONNECT: OnceLock<Reconnect> = OnceLock::new();
/// The last failure of each context. Its lock also keeps the connections of a process from logging in at once.
static FAILURES: Mutex<BTreeMap<String, Failure>> = Mutex::new(BTreeMap::new());

/// Lets the clients of this process log in. Without this call they never do, which suits the completions of a shell.
pub fn reconnect_with(reconnect: Reconnect) {
    RECONNECT.get_or_init(|| reconnect);
}

pub(super) fn repair(context: &str, listener: &Listener) -> Result<bool, String> {
    let Some(reconnect) = RECONNECT.get() else { return Ok(false) };
    let mut failures = FAILURES.lock();
    if let Some(failure) = failures.get(context).filter(|failure| Instant::now() < failure.retry_at) {
        return Err(failure.reason.clone());
    }
    let earlier = failures.remove(context);
    reconnect(context, &|text| listener(Notice { kind: NoticeKind::Delay, text })).map_err(|error| {
        let hint = error.hint.map(|hint| format!("; {hint}")).unwrap_or_default();
        let reason = format!("{}{hint}", error.message);
        let mut pauses =
            earlier.map_or_else(|| Backoff::new(FIRST_PAUSE, MAX_PAUSE), |failure| failure.pauses);
        let retry_at = Instant::now() + pauses.next_wait();
        failures.insert(context.to_owned(), Failure { reason: reason.clone(), retry_at, pauses });
        reason
    })
}
