//! Rejections that the handlers of several features share.

use super::transaction::Stop;
use crate::model::{Rejection, limits};

pub(crate) fn refuse<T>(field: &str, problem: &str, limit: u64) -> Result<T, Stop> {
    Ok(crate::model::refuse(field, problem, limit)?)
}

pub(crate) fn check_name(field: &str, name: &str) -> Result<(), Stop> {
    if name.is_empty() || name.len() > limits::NAME_BYTES || name.chars().any(char::is_control) {
        return refuse(field, "is empty, too long, or has control characters", limits::NAME_BYTES as u64);
    }
    Ok(())
}

pub(crate) fn too_many(what: &str, limit: u64) -> Stop {
    Rejection::QueueFull { what: what.to_owned(), limit }.into()
}

pub(crate) fn not_admitted<T>(why: &str) -> Result<T, Stop> {
    Err(Rejection::NotAdmitted(why.to_owned()).into())
}
