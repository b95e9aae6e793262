//! The item of a task of an array, for its status.

use grey_api::Problem;
use grey_api::stage_layout::task_directories;
use grey_core::{Flow, Items, JobId, OutputsOf, TaskSpec};

use super::jobs;
use super::task_facts::TaskFacts;
use crate::node::StoredWork;
use crate::retention::Class;

/// Finds the items of tasks. It keeps the stages of the last job, because a page has many tasks of each.
#[derive(Default)]
pub struct TaskItems(Option<(JobId, Option<Flow>)>);

impl TaskItems {
    /// Like [`TaskItems::of`], but it asks other servers for the list, and fails without it.
    async fn needed(&mut self, stored: &StoredWork, facts: &TaskFacts) -> Result<Option<String>, Problem> {
        if let Some(item) = self.of(stored, facts).await {
            return Ok(Some(item));
        }
        if self.0.as_ref().is_none_or(|(job, _)| *job != facts.job) {
            self.0 = Some((facts.job, jobs::flow(stored, facts.job).await?));
        }
        let stage = self.0.as_ref().and_then(|(_, flow)| flow.as_ref()?.stage_of(facts.task));
        let Some(list) = stage.and_then(|(_, stage)| stage.items?.list()) else { return Ok(None) };
        // The next step reports a list that is gone.
        drop(stored.blobs.ensure(&list.digest).await);
        let what = format!("the list of items of task {}", facts.task);
        self.of(stored, facts)
            .await
            .map(Some)
            .ok_or_else(|| stored.retention.not_retained(what, Class::Inputs))
    }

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

/// The name of a directory for each task of an input. It blocks the thread.
pub(crate) fn directories_of(stored: &StoredWork, input: &OutputsOf) -> Result<Vec<String>, Problem> {
    let find = async {
        let mut items = TaskItems::default();
        let mut found = Vec::new();
        for task in input.tasks.iter().flat_map(|range| range.tasks()) {
            let facts = super::facts(stored, task).await?;
            let of_rerun = facts.spec.environment.iter().find(|(name, _)| name == grey_variables::INDEX);
            let index = facts.index.or_else(|| of_rerun?.1.parse().ok());
            found.push((items.needed(stored, &facts).await?, index.unwrap_or(0)));
        }
        Ok(task_directories(&found))
    };
    tokio::runtime::Handle::current().block_on(find)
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
