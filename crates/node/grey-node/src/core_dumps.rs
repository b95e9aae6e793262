//! Keeps keys and secrets out of core dumps.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Keeps this process from writing its memory to a core dump, from the time at which it has a key or a secret.
pub fn forbid_core_dumps() {
    let limit = getrlimit(Resource::Core);
    if let Err(error) = setrlimit(Resource::Core, Rlimit { current: Some(0), ..limit }) {
        tracing::warn!(%error, "a core dump of this process would contain secrets");
    }
}
