//! The item of a task of an array, for its status.

use grey_core::{Flow, Items, JobId, TaskSpec};

use super::jobs;
use super::task_facts::TaskFacts;
use crate::node::StoredWork;

/// Finds the items of tasks. It keeps the stages of the last job, because a page has many tasks of each.
#[derive(Default)]
pub struct TaskItems(Option<(JobId, Option<Flow>)>);

impl TaskItems {
    /// A status must not wait for other servers, so a list that this one lacks gives no item.
    pub async fn of(&mut self, stored: &StoredWork, facts: &TaskFacts) -> Option<String> {
        stored.retention.must_not_be_deleted(facts.job, "the item").ok()?;
        if self.0.as_ref().is_none_or(|(job, _)| *job != facts.job) {
            self.0 = Some((facts.job, jobs::flow(stored, facts.job).await.ok()?));
        }
        let stage = self.0.as_ref()?.1.as_ref().and_then(|flow| flow.stage_of(facts.task));
        let Some(items) = stage.and_then(|(_, stage)| stage.items) else {
            // A task of a rerun has its item as a variable.
            let variable = facts.spec.environment.iter().find(|(name, _)| name == grey_variables::ITEM);
            return variable.map(|(_, item)| item.clone());
        };
        let position = facts.index.unwrap_or(0);
        match items {
            Items::Numbers(first) => Some(first.saturating_add(position.into()).to_string()),
            listed => {
                let list = listed.list()?;
                if !stored.items.has(&list.digest) {
                    stored.blobs.load_own_copy(&list.digest).await.ok()?;
                }
                Some(stored.items.item(&stored.blobs.local, list, position).await.ok()?.text)
            }
        }
    }
}

/// The command as the worker runs it, if the item changes it.
pub fn filled_command(spec: &TaskSpec, item: Option<&str>) -> Option<Vec<String>> {
    // An item such as `-r` becomes `./-r` only if it is a file, which its text does not tell.
    let item = item.filter(|item| spec.options.placeholders.is_some() && !item.starts_with('-'))?;
    let mut filled = spec.clone();
    filled.environment.push((grey_variables::ITEM.to_owned(), item.to_owned()));
    grey_request::fill_in(&mut filled).ok()?;
    Some(filled.command).filter(|command| *command != spec.command)
}
