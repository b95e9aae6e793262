//! Arrays whose items have input files of their own. Each task becomes a part of its array, as in a rerun, so that workers,
//! proofs and the cache see only ordinary inputs.

use grey_api::{ErrorCode, Problem, TaskRequest};
use grey_core::{ArrayPart, amount};

use crate::parse::refuse;
use crate::submission::TaskGroup;

/// The most bytes of all copies of tasks, as JSON. Those of any job that fits into the log are smaller.
const MAX_COPIED_BYTES: usize = 64 << 20;

/// Checks the groups before any of them is split.
pub(crate) fn check(groups: &[TaskGroup]) -> Result<(), Problem> {
    let mut copied_bytes = 0usize;
    for TaskGroup { request, count, position } in groups.iter().filter(|group| is_split(group)) {
        let field = format!("tasks[{position}].item_inputs");
        let has_known_items = request.items.is_some() || request.first_item.is_some();
        if !has_known_items || request.item_inputs.len() != *count as usize {
            return Err(refuse(
                &field,
                format!("`{field}` needs `items` or `first_item`, and a list for each item"),
            ));
        }
        let shared = TaskRequest { item_inputs: Vec::new(), ..request.clone() };
        let shared_bytes = serde_json::to_vec(&shared).map_or(0, |json| json.len());
        copied_bytes = copied_bytes.saturating_add(shared_bytes.saturating_mul(*count as usize));
        if copied_bytes > MAX_COPIED_BYTES {
            let limit = amount::size(MAX_COPIED_BYTES as u64);
            let detail = format!("`{field}` gives each item a copy of its task, and these exceed {limit}");
            return Err(Problem::new(ErrorCode::TooLarge, detail).field(field));
        }
    }
    Ok(())
}

pub(crate) fn is_split(group: &TaskGroup) -> bool {
    !group.request.item_inputs.is_empty()
}

/// The task of each item, with its place in the array.
pub(crate) fn split(mut array: TaskRequest) -> impl Iterator<Item = (TaskRequest, ArrayPart)> {
    (0..).zip(core::mem::take(&mut array.item_inputs)).map(move |(index, mut own)| {
        own.retain(|file| !array.inputs.contains(file));
        let mut task = array.clone();
        task.inputs.append(&mut own);
        let mut part = ArrayPart::default();
        part.push(0, index);
        (task, part)
    })
}
