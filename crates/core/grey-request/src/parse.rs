//! Values, names and ranges in requests.

use grey_api::{ErrorCode, Problem};
use grey_core::{JobId, TaskId, TaskRange};

/// The most ranges of tasks in a request.
const MAX_RANGES: usize = 1_000;

/// The refusal of a field.
pub fn refuse(field: &str, detail: impl Into<String>) -> Problem {
    Problem::new(ErrorCode::InvalidRequest, detail).field(field)
}

/// Parses the value of a field.
///
/// # Errors
/// The refusal of the field.
pub fn value<T: core::str::FromStr>(field: &str, text: &str) -> Result<T, Problem>
where
    T::Err: core::fmt::Display,
{
    text.parse().map_err(|error: T::Err| {
        let problem = Problem::new(ErrorCode::InvalidRequest, format!("`{field}`: {error}")).field(field);
        // The other kind of id is a frequent slip.
        if text.parse::<JobId>().is_ok() {
            problem.hint(format!("`{text}` is a job: `grey status {text}`, `grey task list --job {text}`"))
        } else if text.parse::<TaskId>().is_ok() {
            problem.hint(format!("`{text}` is a task: `grey status {text}`"))
        } else {
            problem
        }
    })
}

/// Finds the value with the given name.
///
/// # Errors
/// The refusal of the field, with the known names.
pub fn named<T: Copy>(
    field: &str,
    given: Option<String>,
    all: &[T],
    name: fn(T) -> &'static str,
) -> Result<Option<T>, Problem> {
    let Some(given) = given else { return Ok(None) };
    let found = all.iter().copied().find(|one| name(*one) == given);
    found.map(Some).ok_or_else(|| {
        let names: Vec<&str> = all.iter().map(|one| name(*one)).collect();
        let shown: String = given.chars().take(64).collect();
        refuse(field, format!("`{shown}` is not one of {}", names.join(", ")))
    })
}

/// `t7,t9..t12`: both ends are included.
///
/// # Errors
/// When a part is no range of tasks, or there are too many.
pub fn ranges(text: &str) -> Result<Vec<TaskRange>, Problem> {
    let mut ranges = Vec::new();
    for part in text.split(',').take(MAX_RANGES + 1) {
        let (first, last) = part.split_once("..").unwrap_or((part, part));
        let (first, last): (TaskId, TaskId) = (value("tasks", first)?, value("tasks", last)?);
        let count = last.0.checked_sub(first.0).and_then(|more| u32::try_from(more).ok()?.checked_add(1));
        let problem =
            if first <= last { "has more tasks than a job" } else { "is not a range such as t9..t12" };
        let count = count.ok_or_else(|| refuse("tasks", format!("`{part}` {problem}")))?;
        ranges.push(TaskRange { first, count });
    }
    if ranges.len() > MAX_RANGES {
        let problem = Problem::new(
            ErrorCode::OutOfBounds,
            format!("more than {MAX_RANGES} tasks and ranges are named"),
        );
        return Err(problem
            .field("tasks")
            .limit(MAX_RANGES as u64)
            .hint("name ranges such as t9..t12, or divide them among several requests"));
    }
    Ok(ranges)
}
