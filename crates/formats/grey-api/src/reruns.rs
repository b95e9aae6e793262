//! A job and the reruns of some of its tasks, as one set of results.

use std::borrow::Borrow;
use std::collections::{BTreeMap, BTreeSet};

use crate::{Client, ClientError, ErrorCode, JobStatus, TaskStatus, calls};

/// The label by which the reruns of a job are found. Anybody can set a label, so only `partial_rerun_of` counts.
pub const RERUN_LABEL: &str = "grey.rerun-of";
const PAGE_JOBS: u64 = 100;
const PAGE_TASKS: u64 = 1_000;

pub(crate) fn number_of(job: &str) -> u64 {
    job.trim_start_matches('j').parse().unwrap_or_default()
}

/// The jobs whose results belong together.
#[derive(Debug, Clone, Default)]
pub struct JobSet {
    /// The job that has all tasks, and then its reruns from the oldest to the latest.
    pub jobs: Vec<String>,
    /// The job that has all tasks, if it has expired.
    pub expired: Option<String>,
}

impl JobSet {
    /// The set of a job, or of one of its reruns.
    pub async fn of(client: &Client, job: &JobStatus) -> Result<JobSet, ClientError> {
        let whole = job.partial_rerun_of.as_ref().unwrap_or(&job.id);
        let mut jobs = BTreeSet::from([number_of(whole), number_of(&job.id)]);
        let search = calls::list_jobs().limit(PAGE_JOBS).label(format!("{RERUN_LABEL}={whole}").as_str());
        let mut before = None::<String>;
        loop {
            let list = match client.call(search.clone().before(before.as_deref())).await {
                Ok(list) => list,
                // The token of a task may read its own jobs without listing any.
                Err(ClientError::Refused(problem)) if problem.status == 403 => break,
                Err(error) => return Err(error),
            };
            let reruns = list.jobs.iter().filter(|other| other.partial_rerun_of.as_ref() == Some(whole));
            jobs.extend(reruns.map(|rerun| number_of(&rerun.id)));
            before = list.next.filter(|next| number_of(next) > number_of(whole));
            if before.is_none() {
                break;
            }
        }
        let mut expired = None;
        if *whole != job.id
            && let Err(error) = client.call(calls::list_job_tasks(whole).limit(1)).await
        {
            if !error
                .problem()
                .is_some_and(|problem| matches!(problem.code, ErrorCode::NotFound | ErrorCode::NotRetained))
            {
                return Err(error);
            }
            jobs.remove(&number_of(whole));
            expired = Some(whole.clone());
        }
        Ok(JobSet { jobs: jobs.into_iter().map(|number| format!("j{number}")).collect(), expired })
    }

    /// Whether it has more than one job.
    pub fn has_reruns(&self) -> bool {
        self.jobs.len() > 1
    }

    /// All tasks, each from the latest job that has run it.
    pub async fn tasks(&self, client: &Client) -> Result<Vec<TaskStatus>, ClientError> {
        let mut all = Vec::new();
        for job in &self.jobs {
            let mut tasks = Vec::new();
            let mut from = None::<String>;
            loop {
                let list =
                    client.call(calls::list_job_tasks(job).limit(PAGE_TASKS).from(from.as_deref())).await?;
                tasks.extend(list.tasks);
                from = list.next;
                if from.is_none() {
                    break;
                }
            }
            all = merged(all, tasks);
        }
        Ok(all)
    }
}

/// The things that a task and its rerun have in common. An array that gets its items anew may number them otherwise.
fn identity(task: &TaskStatus) -> (String, Option<String>, Option<u32>, Vec<String>) {
    match &task.item {
        Some(item) => (task.name.clone(), Some(item.clone()), None, Vec::new()),
        None => (task.name.clone(), None, task.index.filter(|index| *index > 0), task.command.clone()),
    }
}

/// Puts the tasks of a rerun in the places of those that they repeat.
pub(crate) fn merged<T: Borrow<TaskStatus>>(mut tasks: Vec<T>, rerun: Vec<T>) -> Vec<T> {
    if tasks.is_empty() {
        return rerun;
    }
    let mut places = BTreeMap::<_, Vec<usize>>::new();
    for (place, task) in tasks.iter().enumerate() {
        places.entry(identity(task.borrow())).or_default().push(place);
    }
    let mut new = BTreeMap::<String, Vec<T>>::new();
    for again in rerun {
        let status: &TaskStatus = again.borrow();
        let open = places.entry(identity(status)).or_default();
        let distance = |place: &usize| {
            let earlier: &TaskStatus = tasks.get(*place)?.borrow();
            Some((earlier.index != status.index, earlier.state == "completed"))
        };
        let best = open.iter().enumerate().min_by_key(|(_, place)| distance(place)).map(|(number, _)| number);
        match best.and_then(|number| tasks.get_mut(open.remove(number))) {
            // A rerun that was called off takes no result away.
            Some(earlier) if T::borrow(earlier).state == "completed" && status.state == "cancelled" => {}
            Some(earlier) => *earlier = again,
            None => new.entry(status.name.clone()).or_default().push(again),
        }
    }
    // One task has stood for each array that never got its items.
    let has_items = |name: &String| {
        new.get(name).is_some_and(|tasks| tasks.iter().all(|task| task.borrow().item.is_some()))
    };
    tasks.retain(|task| {
        let task: &TaskStatus = task.borrow();
        task.item.is_some() || task.attempt > 0 || task.state == "completed" || !has_items(&task.name)
    });
    let mut all = Vec::new();
    for task in tasks.into_iter().rev() {
        all.extend(new.remove(&task.borrow().name).into_iter().flatten().rev());
        all.push(task);
    }
    all.reverse();
    all.extend(new.into_values().flatten());
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each word has the id, the stage, the item, the index and the state of a task.
    fn tasks(words: &str) -> Vec<TaskStatus> {
        let task = |word: &str| {
            let parts = Vec::from_iter(word.split(':'));
            let task = serde_json::json!({
                "id": parts[0], "job": "j1", "name": parts[1], "item": Some(parts[2]).filter(|item| !item.is_empty()),
                "index": parts[3].parse::<u32>().ok(), "state": parts[4], "tenant": "default", "attempt": 0, "command": [],
            });
            serde_json::from_value(task).unwrap()
        };
        words.split(' ').map(task).collect()
    }

    #[test]
    fn merged_puts_each_rerun_in_the_place_of_its_task() {
        for (job, rerun, expected) in [
            (
                "1:a:x:0:completed 2:a:y:1:failed 3:b:::cancelled",
                "4:a:y:1:completed 5:b:::completed",
                "1 4 5",
            ),
            ("1:a:x:0:completed 2:a:x:1:failed", "3:a:x:1:completed", "1 3"),
            ("1::::completed 2::::failed", "3::::completed", "1 3"),
            ("1:a:x:0:completed", "2:a:x:0:cancelled", "1"),
            ("1:a:::failed 2:b:::cancelled", "3:a:::completed 4:b:x:0:completed 5:b:y:1:completed", "3 4 5"),
            ("1:b:y:0:completed 2:c:::completed", "3:b:x:0:completed 4:b:y:1:completed", "4 3 2"),
        ] {
            let ids = Vec::from_iter(merged(tasks(job), tasks(rerun)).into_iter().map(|task| task.id));
            assert_eq!(ids.join(" "), expected, "{job}");
        }
    }
}
