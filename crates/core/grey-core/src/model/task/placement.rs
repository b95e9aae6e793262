//! Sets of workers by names and labels, for tasks and for partitions, and the rules for the workers of a gang.

use serde::{Deserialize, Serialize};

use super::constraint::check_labels;
use crate::model::limits;
use crate::model::rejection::{Rejection, check_size, refuse};

/// The label by which a task names its partition. A worker with it is in that partition.
pub const PARTITION_LABEL: &str = "partition";

/// A set of workers. The default has all of them.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct WorkerSet {
    /// The only names, ascending. Empty for all.
    pub names: Vec<String>,
    /// Ascending.
    pub avoided_names: Vec<String>,
    /// A worker needs all labels of 1 of these lists, if there are any. Each is sorted by key.
    pub any_labels: Vec<Vec<(String, String)>>,
}

fn has_name(sorted: &[String], name: &str) -> bool {
    sorted.binary_search_by(|other| other.as_str().cmp(name)).is_ok()
}

fn check_names(field: &str, names: &[String]) -> Result<(), Rejection> {
    if names.len() > limits::WORKERS {
        refuse(field, "are too many", limits::WORKERS as u64)
    } else if names.iter().any(|name| name.is_empty() || name.len() > limits::NAME_BYTES) {
        refuse(field, "have a name that is empty or too long", limits::NAME_BYTES as u64)
    } else if names.iter().any(|name| name.contains([',', '[', '*', ' ']) || name.contains(char::is_control))
    {
        // It would match no worker, so a task would run on those that it should avoid.
        refuse(field, "have a list or a pattern in the place of a name; give each name by itself", 0)
    } else if !names.is_sorted_by(|one, next| one < next) {
        refuse(field, "have a name twice or are not sorted", 0)
    } else {
        Ok(())
    }
}

impl WorkerSet {
    /// Whether it has the worker with these sorted labels. A machine that has yet to start has no name.
    pub fn contains(&self, name: Option<&str>, labels: &[(String, String)]) -> bool {
        name.map_or(self.names.is_empty(), |name| self.accepts_name(name)) && self.accepts_labels(labels)
    }

    pub fn accepts_name(&self, name: &str) -> bool {
        (self.names.is_empty() || has_name(&self.names, name)) && !has_name(&self.avoided_names, name)
    }

    pub fn accepts_labels(&self, labels: &[(String, String)]) -> bool {
        self.any_labels.is_empty()
            || self.any_labels.iter().any(|all| all.iter().all(|label| labels.binary_search(label).is_ok()))
    }

    /// The alternatives for people, such as `a=1,b=2 or c=3`.
    pub fn labels_text(&self) -> String {
        let all = self.any_labels.iter().map(|labels| {
            Vec::from_iter(labels.iter().map(|(key, value)| format!("{key}={value}"))).join(",")
        });
        Vec::from_iter(all).join(" or ")
    }

    /// `prefix` precedes the names of its fields in the API.
    pub(crate) fn check(&self, prefix: &str) -> Result<(), Rejection> {
        check_names(&format!("{prefix}workers"), &self.names)?;
        check_names(&format!("{prefix}avoid_workers"), &self.avoided_names)?;
        let field = format!("{prefix}any_labels");
        if self.any_labels.len() > limits::LABEL_ALTERNATIVES {
            return refuse(&field, "are too many", limits::LABEL_ALTERNATIVES as u64);
        }
        self.any_labels.iter().try_for_each(|labels| check_labels(&field, labels))
    }
}

/// The demands of a task on its worker beyond single labels, and those of a gang on all of its workers together.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PlacementRules {
    pub workers: WorkerSet,
    /// The size of the largest worker. A task that reserves as much has its worker for itself.
    pub max_cpu_millicores: Option<u64>,
    /// No 2 members have workers of the same name. Workers on one host have that unless their operator chooses others.
    pub distinct: bool,
    /// The workers of all members have this label, with the same value.
    pub same_label: Option<String>,
    /// The names of workers that each get a member, ascending.
    pub included: Vec<String>,
}

impl PlacementRules {
    /// Whether a task, or some member of its gang, may run on such a worker.
    pub fn accepts(&self, name: Option<&str>, labels: &[(String, String)], cpu_millicores: u64) -> bool {
        self.workers.contains(name, labels)
            && self.max_cpu_millicores.is_none_or(|most| cpu_millicores <= most)
            && self.same_label.as_ref().is_none_or(|same| labels.iter().any(|(key, _)| key == same))
    }

    pub(crate) fn includes(&self, name: &str) -> bool {
        has_name(&self.included, name)
    }

    /// Whether a worker with a new name could run none of so many members.
    pub fn needs_named_workers(&self, members: u32) -> bool {
        !self.workers.names.is_empty() || self.included.len() >= members as usize
    }

    /// Also refuses rules that no cluster could meet.
    pub(crate) fn check(&self, gang: Option<u32>) -> Result<(), Rejection> {
        const INCLUDED: &str = "constraints.include_workers";
        let PlacementRules { workers, distinct, same_label, included, max_cpu_millicores: _ } = self;
        workers.check("constraints.")?;
        check_names(INCLUDED, included)?;
        if workers.any_labels.iter().flatten().any(|(key, _)| key == PARTITION_LABEL) {
            return refuse(
                "constraints.any_labels",
                "name a partition; a task has only 1, in `partition`",
                0,
            );
        }
        if let Some(key) = same_label {
            check_size("constraints.same_label", key.len(), limits::NAME_BYTES)?;
        }
        if included.len() > gang.unwrap_or(0) as usize {
            let problem = "need a `gang` with a member for each; `workers` names workers to choose from";
            return refuse(INCLUDED, problem, 0);
        }
        if let Some(name) = included.iter().find(|name| !workers.accepts_name(name)) {
            return refuse(
                INCLUDED,
                &format!("name `{name}`, which `workers` or `avoid_workers` rules out"),
                0,
            );
        }
        let needed = gang.filter(|_| *distinct).unwrap_or(1) as usize;
        let left = workers.names.iter().filter(|name| workers.accepts_name(name)).count();
        if !workers.names.is_empty() && left < needed {
            let problem = format!("leave {left} worker(s) to use, and the task needs {needed}; name more");
            return refuse("constraints.workers", &problem, 0);
        }
        Ok(())
    }
}
