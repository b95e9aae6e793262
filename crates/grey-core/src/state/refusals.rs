//! Rejections that the commands about nodes, tokens and tenants share.

use super::transaction::Stop;
use crate::model::{Rejection, limits};

pub(crate) fn refuse<T>(field: &str, problem: &str, limit: u64) -> Result<T, Stop> {
    Err(Rejection::OutOfBounds { field: field.to_owned(), problem: problem.to_owned(), limit }.into())
}

pub(crate) fn name(field: &str, name: &str) -> Result<(), Stop> {
    if name.is_empty() || name.len() > limits::NAME_BYTES || name.chars().any(char::is_control) {
        return refuse(field, "is empty, too long, or has control characters", limits::NAME_BYTES as u64);
    }
    Ok(())
}

pub(crate) fn full<T>(what: &str, limit: usize) -> Result<T, Stop> {
    Err(Rejection::QueueFull { what: what.to_owned(), limit: limit as u64 }.into())
}

pub(crate) fn not_admitted<T>(why: &str) -> Result<T, Stop> {
    Err(Rejection::NotAdmitted(why.to_owned()).into())
}
