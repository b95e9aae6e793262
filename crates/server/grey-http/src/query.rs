//! Parameters that the queries of many endpoints have: the wait and the size of a page.

use std::collections::HashMap;
use std::time::Duration;

use grey_api::{ErrorCode, Problem};

use super::reply::{Refusal, value};

/// The longest that a request may wait for something to end, in milliseconds.
pub(crate) const MAX_WAIT_MS: u64 = 60_000;
/// The most items of a page.
const MAX_PAGE: usize = 1_000;
const DEFAULT_PAGE: usize = 100;

pub(crate) type Parameters = HashMap<String, String>;

/// The request's `wait_ms`, at most `MAX_WAIT_MS`.
pub(crate) fn wait(query: &Parameters) -> Result<Option<Duration>, Refusal> {
    let wait = query.get("wait_ms").map(|text| value::<u64>("wait_ms", text)).transpose()?;
    Ok(wait.map(|wait_ms| Duration::from_millis(wait_ms.min(MAX_WAIT_MS))))
}

/// The request's `limit`, or `DEFAULT_PAGE`.
pub(crate) fn page(query: &Parameters) -> Result<usize, Refusal> {
    Ok(page_size(query.get("limit").map(|text| value::<usize>("limit", text)).transpose()?)?)
}

/// Checks the size of a page.
pub(crate) fn page_size(limit: Option<usize>) -> Result<usize, Problem> {
    let limit = limit.unwrap_or(DEFAULT_PAGE);
    if (1..=MAX_PAGE).contains(&limit) {
        return Ok(limit);
    }
    let problem = Problem::new(ErrorCode::OutOfBounds, format!("`limit` must be from 1 to {MAX_PAGE}"));
    Err(problem.field("limit").limit(MAX_PAGE as u64))
}
