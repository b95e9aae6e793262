//! The directory `~/.cache`, which a worker keeps from one task of a person to the next.

use grey_proof::Digest;
use serde::{Deserialize, Serialize};

/// The download cache among the mounts of a manifest. No mount of an operator has such a name.
pub const DOWNLOAD_CACHE_MOUNT: &str = "~/.cache rw";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct DownloadCache {
    /// The person within the tenant. Only servers set it, and a task without one gets an empty directory.
    pub owner: Option<Digest>,
    /// Whether the worker empties the directory before the task starts.
    pub purges: bool,
}
