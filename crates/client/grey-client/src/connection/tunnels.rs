//! Contexts that lead through a tunnel. A client that finds no server there has the tunnel and the server started again.

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use grey_io::backoff::Backoff;
use parking_lot::Mutex;

use crate::error::Error;
use crate::{Listener, Notice, NoticeKind};

/// The bounds of the pause after a failed login. Sites lock out a user whose logins fail in quick succession.
const FIRST_PAUSE: Duration = Duration::from_secs(15);
const MAX_PAUSE: Duration = Duration::from_secs(300);
/// The pause after a server has failed to start.
const START_PAUSE: Duration = Duration::from_secs(3);

/// The reason why a cluster is not back.
pub struct NotReconnected {
    pub error: Error,
    /// Whether each login has succeeded, so that another try costs none.
    pub is_logged_in: bool,
}

impl From<Error> for NotReconnected {
    fn from(error: Error) -> NotReconnected {
        NotReconnected { error, is_logged_in: false }
    }
}

/// Brings back the cluster of a context, and says what it does. Returns false for a context without a tunnel.
pub type Reconnect = fn(&str, &dyn Fn(&str)) -> Result<bool, NotReconnected>;

struct Failure {
    reason: String,
    is_said: bool,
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
    let say = |text: &str| listener(Notice { kind: NoticeKind::Delay, text });
    reconnect(context, &say).map_err(|NotReconnected { error, is_logged_in }| {
        let hint = error.hint.map(|hint| format!("; {hint}")).unwrap_or_default();
        let reason = format!("{}{hint}", error.message);
        // A command that waits would be silent for minutes. Any other one ends with the first failure, and names it.
        let is_said = earlier.as_ref().is_some_and(|failure| failure.reason == reason && failure.is_said);
        if earlier.is_some() && !is_said {
            say(&format!("{reason}; trying again"));
        }
        let is_said = earlier.is_some();
        let mut pauses =
            earlier.map_or_else(|| Backoff::new(FIRST_PAUSE, MAX_PAUSE), |failure| failure.pauses);
        let retry_at = Instant::now() + if is_logged_in { START_PAUSE } else { pauses.next_wait() };
        failures.insert(context.to_owned(), Failure { reason: reason.clone(), is_said, retry_at, pauses });
        reason
    })
}
