//! The health conditions that a node sees of itself. The code that notices one records it here, and the leader takes it
//! to the operator.

pub mod observations;
pub mod wire;

use std::collections::BTreeMap;
use std::sync::Arc;

use grey_api::health::Condition;
use grey_core::TaskId;
use tokio::sync::watch;

/// Longer details are cut.
pub(crate) const MAX_DETAIL_BYTES: usize = 400;

/// A condition that holds on a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Trouble {
    pub condition: Condition,
    /// The task that it affects. Its tenant can read the detail.
    pub task: Option<TaskId>,
    pub detail: String,
}

impl Trouble {
    /// Makes one short line of `detail`, which may come from a worker or quote a foreign service.
    pub fn new(condition: Condition, task: Option<TaskId>, detail: &str) -> Trouble {
        let kept =
            detail.char_indices().take_while(|(at, letter)| at + letter.len_utf8() <= MAX_DETAIL_BYTES);
        let detail = kept.map(|(_, letter)| if letter.is_control() { ' ' } else { letter }).collect();
        Trouble { condition, task, detail }
    }
}

/// A condition and the number of its guard, or 0 without one.
type Key = (Condition, u64);

#[derive(Debug, Default)]
struct Current {
    troubles: BTreeMap<Key, Trouble>,
    last_guard: u64,
}

/// The current troubles of one node. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct Troubles(Arc<watch::Sender<Current>>);

impl Troubles {
    /// Sets a condition of the whole node, or clears it with `None`.
    pub fn set(&self, condition: Condition, detail: Option<String>) {
        self.replace((condition, 0), detail.map(|detail| Trouble::new(condition, None, &detail)));
    }

    /// Adds a trouble that lasts until the guard is dropped.
    pub fn raise(&self, condition: Condition, task: Option<TaskId>, detail: impl Into<String>) -> Raised {
        let (trouble, mut key) = (Trouble::new(condition, task, &detail.into()), (condition, 0));
        self.0.send_modify(|current| {
            current.last_guard += 1;
            key.1 = current.last_guard;
            current.troubles.insert(key, trouble);
        });
        Raised { troubles: self.clone(), key }
    }

    fn replace(&self, key: Key, trouble: Option<Trouble>) {
        self.0.send_if_modified(|current| match trouble {
            Some(trouble) => current.troubles.insert(key, trouble).is_none(),
            None => current.troubles.remove(&key).is_some(),
        });
    }

    /// All troubles, by condition and then by age.
    pub fn list(&self) -> Vec<Trouble> {
        self.0.borrow().troubles.values().cloned().collect()
    }

    /// Returns once there is a trouble.
    pub async fn until_any(&self) {
        drop(self.0.subscribe().wait_for(|current| !current.troubles.is_empty()).await);
    }
}

/// Clears its trouble when it is dropped.
#[derive(Debug)]
#[must_use = "the trouble lasts only as long as this guard"]
pub struct Raised {
    troubles: Troubles,
    key: Key,
}

impl Drop for Raised {
    fn drop(&mut self) {
        self.troubles.replace(self.key, None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn guards_and_settings_of_one_condition_end_separately() {
        let (troubles, stuck) = (Troubles::default(), Condition::TransferStuck);
        let details = || troubles.list().into_iter().map(|trouble| trouble.detail).collect::<Vec<_>>();
        let (first, _second) = (troubles.raise(stuck, None, "a"), troubles.raise(stuck, None, "b"));
        troubles.set(stuck, Some("c".to_owned()));
        drop(first);
        assert_eq!(details(), ["c", "b"]);
        troubles.set(stuck, None);
        assert_eq!(details(), ["b"]);
    }

    #[test]
    fn detail_is_one_short_line() {
        let detail =
            Trouble::new(Condition::TransferStuck, None, &format!("a\n\x1b{}", "é".repeat(999))).detail;
        assert!(detail.starts_with("a  é") && detail.len() == MAX_DETAIL_BYTES - 1, "{detail}");
    }
}
