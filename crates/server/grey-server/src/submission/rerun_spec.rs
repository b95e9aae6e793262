//! The spec of a task that runs again, in a rerun or for a verification.

use grey_api::{ErrorCode, Problem};
use grey_core::{Flow, Items, JobSettings, TaskSpec};

use crate::node::StoredWork;
use crate::retention::Class;
use crate::views;

/// The spec of a single task. It keeps the index and the item that the task had in its array.
pub async fn for_single_rerun(
    stored: &StoredWork,
    facts: &views::TaskFacts,
    flow: Option<&Flow>,
) -> Result<TaskSpec, Problem> {
    let mut spec = facts.spec.for_rerun(&JobSettings::default());
    spec.options.array_part = None;
    let mut set = |name: &str, value: String| {
        // The item replaces a variable of its name, as on the worker.
        spec.environment.retain(|(other, _)| name != grey_variables::ITEM || other != name);
        if let Err(place) = spec.environment.binary_search_by(|(other, _)| other.as_str().cmp(name)) {
            spec.environment.insert(place, (name.to_owned(), value));
        }
    };
    if let Some(index) = facts.index {
        set(grey_variables::INDEX, index.to_string());
    }
    let stage = flow.and_then(|flow| flow.stage_of(facts.task));
    let index = facts.index.unwrap_or(0);
    match stage.and_then(|(_, stage)| stage.items) {
        None | Some(Items::Outputs(None)) => {}
        Some(Items::Numbers(first)) => {
            set(grey_variables::ITEM, first.saturating_add(index.into()).to_string());
        }
        Some(Items::Listed(list) | Items::Outputs(Some(list))) => {
            drop(stored.blobs.ensure(&list.digest).await);
            let item = stored.items.item(&stored.blobs.local, list, index).await;
            let item = match item {
                Ok(item) => item.for_task(&facts.spec),
                Err(_)
                    if stored.blobs.local.size_bytes(&list.digest).await.is_ok_and(|size| size.is_none()) =>
                {
                    let what = format!("the list of items of task {}", facts.task);
                    return Err(stored.retention.not_retained(what, Class::Inputs));
                }
                Err(error) => return Err(Problem::new(ErrorCode::Internal, error.to_string())),
            };
            set(grey_variables::ITEM, item.text);
            spec.add_file_of_item(item.file);
        }
    }
    Ok(spec)
}
