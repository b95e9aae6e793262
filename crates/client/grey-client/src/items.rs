//! The tasks of arrays, as messages name them.

use grey_api::TaskStatus;
use grey_api::items::label;

use crate::harmless;

/// The most characters of an item in a message.
const MAX_SHOWN_CHARS: usize = 200;

/// A task with its stage and its item, such as `t7 (clean, samples/abe.csv)`.
pub fn shown_task(task: &TaskStatus) -> String {
    let item = task.item.as_deref().map(|item| label(item).chars().take(MAX_SHOWN_CHARS).collect());
    let item = item.or_else(|| Some(format!("index {}", task.index?)));
    let parts = Vec::from_iter([task.name.clone()].into_iter().chain(item).filter(|part| !part.is_empty()));
    if parts.is_empty() { task.id.clone() } else { format!("{} ({})", task.id, harmless(&parts.join(", "))) }
}
