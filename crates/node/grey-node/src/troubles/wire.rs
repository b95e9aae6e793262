//! Troubles in messages between nodes.

use std::collections::BTreeSet;

use grey_api::health::Condition;
use grey_core::TaskId;
use grey_wire::NodeTrouble;

use super::{MAX_DETAIL_BYTES, Trouble};

/// The troubles of one node that the leader keeps.
pub const MAX_TROUBLES: usize = 128;
/// The size of a report. A name, a task and the framing take less than 100 bytes.
pub const REPORT_BYTES: usize = 64 << 10;
const _: () = assert!(MAX_TROUBLES * (MAX_DETAIL_BYTES + 100) < REPORT_BYTES);

/// One trouble for each condition and task. Those of the whole node come first, so that the limit never hides them.
fn bounded(troubles: impl Iterator<Item = Trouble>) -> Vec<Trouble> {
    let mut seen = BTreeSet::new();
    let mut kept: Vec<Trouble> = troubles.filter(|one| seen.insert((one.condition, one.task))).collect();
    kept.sort_by_key(|one| one.task);
    kept.truncate(MAX_TROUBLES);
    kept
}

pub fn encode(troubles: Vec<Trouble>) -> Vec<NodeTrouble> {
    let encoded = bounded(troubles.into_iter()).into_iter().map(|Trouble { condition, task, detail }| {
        NodeTrouble { condition: condition.name().to_owned(), task: task.map_or(0, |task| task.0), detail }
    });
    encoded.collect()
}

pub fn decode(troubles: &[NodeTrouble]) -> Vec<Trouble> {
    bounded(troubles.iter().take(MAX_TROUBLES).filter_map(|one| {
        let task = (one.task != 0).then_some(TaskId(one.task));
        Some(Trouble::new(Condition::named(&one.condition)?, task, &one.detail))
    }))
}
