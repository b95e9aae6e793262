//! Rejections that the handlers of several features share.

use super::transaction::Stop;
use crate::model::{Rejection, check_size, limits};

pub(crate) fn refuse<T>(field: &str, problem: &str, limit: u64) -> Result<T, Stop> {
    Ok(crate::model::refuse(field, problem, limit)?)
}

pub(crate) fn check_name(field: &str, name: &str) -> Result<(), Stop> {
    check_text(field, name, limits::NAME_BYTES)
}

pub(crate) fn check_text(field: &str, text: &str, limit_bytes: usize) -> Result<(), Stop> {
    check_size(field, text.len(), limit_bytes)?;
    if text.contains(char::is_control) {
        return refuse(field, "has control characters", limit_bytes as u64);
    }
    Ok(())
}

/// Refuses an expiry that is not within `longest_ms` after `now_ms`.
pub(crate) fn check_expiry(field: &str, expires_ms: u64, now_ms: u64, longest_ms: u64) -> Result<(), Stop> {
    match expires_ms.saturating_sub(now_ms) {
        0 => refuse(field, "is in the past", longest_ms),
        left_ms if left_ms > longest_ms => refuse(field, "is too far in the future", longest_ms),
        _ => Ok(()),
    }
}

pub(crate) fn too_many(what: &str, limit: u64) -> Stop {
    Rejection::QueueFull { what: what.to_owned(), limit }.into()
}

pub(crate) fn not_admitted<T>(why: &str) -> Result<T, Stop> {
    Err(Rejection::NotAdmitted(why.to_owned()).into())
}
