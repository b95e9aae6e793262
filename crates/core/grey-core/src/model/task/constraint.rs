//! Requirements of a task for its worker, apart from amounts: labels, trust, isolation and devices.

use serde::{Deserialize, Serialize};

use super::sandbox::SandboxLevel;
use super::spec::BlobReference;
use crate::model::limits;
use crate::model::rejection::{Rejection, refuse};

/// The level of trust in a worker, from the evidence about it. A higher tier includes the lower ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Tier {
    /// The worker leaves the cluster or is blocked.
    Blocked,
    /// There is no evidence. Such a worker gets no tasks.
    None,
    /// The worker itself reports its software.
    Software,
    /// A security module measured the boot.
    MeasuredTpm,
    /// Hardware attests the worker, with a known and tolerated weakness.
    HardwareDegraded,
    /// Hardware attests the worker.
    Hardware,
}

impl Tier {
    /// Every tier that a task may require, lowest first.
    pub const ASKED_FOR: [Tier; 4] =
        [Tier::Software, Tier::MeasuredTpm, Tier::HardwareDegraded, Tier::Hardware];

    /// The name in task files, statements and listings.
    pub fn name(self) -> &'static str {
        match self {
            Tier::Blocked => "blocked",
            Tier::None => "none",
            Tier::Software => "software",
            Tier::MeasuredTpm => "measured-tpm",
            Tier::HardwareDegraded => "hardware-degraded",
            Tier::Hardware => "hardware",
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Constraints {
    /// Required labels, sorted by key, no key twice.
    pub labels: Vec<(String, String)>,
    /// The lowest accepted tier.
    pub tier: Tier,
    /// The lowest accepted isolation.
    pub sandbox: SandboxLevel,
}

impl Default for Constraints {
    fn default() -> Constraints {
        Constraints { labels: Vec::new(), tier: Tier::Software, sandbox: SandboxLevel::None }
    }
}

/// Devices of a kind, as a task requires or a worker has them.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Devices {
    /// The kind, as the operator names it: `gpu`.
    pub name: String,
    /// The number of devices, at least 1.
    pub count: u32,
}

/// The items of an array. Each task gets its own in `GREY_ITEM`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Items {
    /// Consecutive numbers from this one on.
    Numbers(i64),
    /// The lines of a blob, 1 for each task. A line is a JSON text, or a JSON object that names a file.
    Listed(BlobReference),
    /// A list with the output files of other tasks. Until these have ended, it is unset, and 1 task stands for the array.
    Outputs(Option<BlobReference>),
}

impl Items {
    /// The blob with a line for each item.
    pub fn list(self) -> Option<BlobReference> {
        match self {
            Items::Numbers(_) => None,
            Items::Listed(list) => Some(list),
            Items::Outputs(list) => list,
        }
    }

    /// The name and value that stand for the items in an execution key.
    pub(crate) fn key_part(&self) -> (String, String) {
        match self {
            Items::Numbers(first) => (grey_variables::ITEM.to_owned(), format!("{first}..")),
            // No environment variable can have this name, so nothing else leads to the same key.
            listed => (
                "GREY_ITEM=".to_owned(),
                listed.list().map(|list| list.digest.to_string()).unwrap_or_default(),
            ),
        }
    }
}

/// Checks the limits of the labels of jobs and workers.
pub(crate) fn check_labels(field: &str, labels: &[(String, String)]) -> Result<(), Rejection> {
    if labels.len() > limits::LABELS {
        return refuse(field, "are too many", limits::LABELS as u64);
    }
    for (key, value) in labels {
        if key.len().max(value.len()) > limits::NAME_BYTES {
            return refuse(field, "have a key or value that is too long", limits::NAME_BYTES as u64);
        }
        if key.is_empty() {
            return refuse(field, "have an empty key", 1);
        }
    }
    let ascending = labels.windows(2).all(|pair| matches!(pair, [left, right] if left.0 < right.0));
    if ascending { Ok(()) } else { refuse(field, "name a key twice or are not sorted", 0) }
}

/// Checks the limits of devices.
pub(crate) fn check_devices(devices: &[Devices]) -> Result<(), Rejection> {
    if devices.len() > limits::DEVICE_KINDS {
        return refuse("devices", "have too many kinds", limits::DEVICE_KINDS as u64);
    }
    for kind in devices {
        // The name becomes part of a variable's name: tasks read `gpu` from `GREY_DEVICE_GPU`.
        let letters = kind.name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_'));
        if kind.name.is_empty() || kind.name.len() > limits::DEVICE_NAME_BYTES || !letters {
            let problem =
                "have a name that is empty, too long, or has characters other than a-z, 0-9 and `_`";
            return refuse("devices", problem, limits::DEVICE_NAME_BYTES as u64);
        }
        if kind.count == 0 || kind.count > limits::DEVICES {
            return refuse("devices", "have a count of 0 or above the limit", u64::from(limits::DEVICES));
        }
    }
    let ascending = devices.windows(2).all(|pair| matches!(pair, [left, right] if left.name < right.name));
    if ascending { Ok(()) } else { refuse("devices", "name a kind twice or are not sorted", 0) }
}

/// Checks the name of an owner of workers. Proofs show it, so no 2 names may look alike.
pub(crate) fn check_owner(field: &str, name: &str) -> Result<(), Rejection> {
    let is_plain = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'.' | b'_' | b'-');
    if name.len() > limits::OWNER_BYTES {
        refuse(field, "has a name that is too long", limits::OWNER_BYTES as u64)
    } else if name.starts_with(char::is_alphanumeric) && name.bytes().all(is_plain) {
        Ok(())
    } else {
        refuse(field, "needs a name of a-z, 0-9, `.`, `_` and `-` that begins with a letter or digit", 0)
    }
}
