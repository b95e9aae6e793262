//! Lifts the resource limits that the local cluster inherits from the shell that started it. Other shells use
//! the cluster too.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Limits that end or stop a process that exceeds them, with their unit.
const LIFTED: [(Resource, &str); 4] = [
    (Resource::Cpu, "seconds of CPU time"),
    (Resource::Fsize, "bytes in a file"),
    (Resource::As, "bytes of address space"),
    (Resource::Data, "bytes of data"),
];
/// Minimum hard limit of file descriptors for a cluster, where permitted.
const DESCRIPTORS: u64 = 65_536;

/// Lifts this process's limits as far as permitted, and logs the remaining ones.
pub fn lift() {
    for (resource, what) in LIFTED {
        let limit = getrlimit(resource);
        if limit.current.is_none() || setrlimit(resource, Rlimit { current: None, maximum: None }).is_ok() {
            continue;
        }
        // Every process may raise its limits up to the hard limit.
        let _ = setrlimit(resource, Rlimit { current: limit.maximum, maximum: limit.maximum });
        if let Some(left) = getrlimit(resource).current {
            tracing::warn!(
                "the shell that started this cluster allows {left} {what}, which holds for all tasks until `grey down`"
            );
        }
    }
    let descriptors = getrlimit(Resource::Nofile);
    if descriptors.maximum.is_some_and(|most| most < DESCRIPTORS) {
        let raised = Rlimit { current: descriptors.current, maximum: Some(DESCRIPTORS) };
        // Without the permission, the cluster has fewer descriptors.
        let _ = setrlimit(Resource::Nofile, raised);
    }
}
