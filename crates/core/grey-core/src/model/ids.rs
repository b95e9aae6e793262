//! Identifiers. They are sequential and never random, and each has its own type.

use core::fmt;
use core::str::FromStr;

use serde::{Deserialize, Serialize};

/// The reason why a text is not an identifier.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{text}` is not {expected}")]
pub struct ParseIdError {
    /// The rejected text.
    pub text: String,
    /// The expected form, with an example.
    pub expected: &'static str,
}

macro_rules! numbered {
    ($(#[$doc:meta])* $name:ident, $inner:ty, $prefix:literal, $expected:literal) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
        pub struct $name(pub $inner);

        impl fmt::Display for $name {
            fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(formatter, concat!($prefix, "{}"), self.0)
            }
        }

        impl FromStr for $name {
            type Err = ParseIdError;

            fn from_str(text: &str) -> Result<Self, Self::Err> {
                let wrong = || ParseIdError { text: text.chars().take(64).collect(), expected: $expected };
                let digits = text.strip_prefix($prefix).ok_or_else(wrong)?;
                let canonical = digits == "0" || !digits.starts_with(['0', '+']);
                if !canonical {
                    return Err(wrong());
                }
                digits.parse().map(Self).map_err(|_| wrong())
            }
        }
    };
}

numbered!(
    /// A job: the tasks of one submission. Written `j17`.
    JobId,
    u64,
    "j",
    "a job id such as j17"
);

numbered!(
    /// A task. Ids are sequential, so the tasks of a job are one range. Written `t42`.
    TaskId,
    u64,
    "t",
    "a task id such as t42"
);

numbered!(
    /// A tenant's number. Written `n1`; users see the tenant's name.
    TenantId,
    u32,
    "n",
    "a tenant number such as n1"
);

numbered!(
    /// A worker's number, which its first registration assigns. Written `w3`.
    WorkerId,
    u32,
    "w",
    "a worker id such as w3"
);

numbered!(
    /// A task's fencing number. It increases by 1 at every assignment and is never reset. 0 means never assigned.
    /// Written `e1`.
    Epoch,
    u32,
    "e",
    "an epoch such as e1"
);

impl Epoch {
    /// The epoch of the next assignment; `None` after the largest epoch.
    pub fn next(self) -> Option<Epoch> {
        self.0.checked_add(1).map(Epoch)
    }
}

/// A dense run of tasks: `first`, `first + 1`, …, `count` of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TaskRange {
    /// The lowest id in the range.
    pub first: TaskId,
    /// The number of tasks. It is never 0 in the state.
    pub count: u32,
}

impl TaskRange {
    /// The tasks from `first` up to and without `end`, if there are any.
    pub fn between(first: TaskId, end: TaskId) -> Option<TaskRange> {
        let count = u32::try_from(end.0.checked_sub(first.0)?).ok()?;
        (count > 0).then_some(TaskRange { first, count })
    }

    /// The tasks that both ranges have, if there are any.
    pub fn overlap(self, other: TaskRange) -> Option<TaskRange> {
        TaskRange::between(self.first.max(other.first), self.end().min(other.end()))
    }

    pub fn single(task: TaskId) -> TaskRange {
        TaskRange { first: task, count: 1 }
    }

    /// The id after the last task. It saturates, so a forged range cannot overflow.
    pub fn end(self) -> TaskId {
        TaskId(self.first.0.saturating_add(u64::from(self.count)))
    }

    pub fn contains(self, task: TaskId) -> bool {
        self.first <= task && task < self.end()
    }

    /// All tasks of the range, ascending.
    pub fn tasks(self) -> impl Iterator<Item = TaskId> {
        (self.first.0..self.end().0).map(TaskId)
    }
}

/// The key of the cluster's own row in a table by tenant. No tenant has this number.
pub(crate) const CLUSTER: TenantId = TenantId(0);

/// Key of an idempotency record.
pub type KeyId = (TenantId, String);

/// One attempt, named by task and epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct AttemptId {
    pub task: TaskId,
    /// The number of the assignment.
    pub epoch: Epoch,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn task_id_round_trips_and_malformed_text_is_rejected() {
        assert_eq!("t42".parse::<TaskId>(), Ok(TaskId(42)));
        assert_eq!(TaskId(42).to_string(), "t42");
        assert_eq!("t0".parse::<TaskId>(), Ok(TaskId(0)));
        for wrong in ["", "t", "42", "j42", "t042", "t+4", "t-4", "t4 ", "t99999999999999999999"] {
            assert!(wrong.parse::<TaskId>().is_err(), "{wrong} was taken for a task");
        }
    }

    #[test]
    fn a_forged_range_saturates_instead_of_overflowing() {
        let range = TaskRange { first: TaskId(u64::MAX), count: 7 };
        assert_eq!(range.end(), TaskId(u64::MAX));
        assert_eq!(range.tasks().count(), 0);
    }
}
