//! A finding of `grey doctor`.

/// Result of one check.
#[derive(serde::Serialize)]
pub struct Finding {
    pub subject: &'static str,
    pub well: bool,
    pub says: String,
}

pub fn finding(subject: &'static str, well: bool, says: impl Into<String>) -> Finding {
    Finding { subject, well, says: says.into() }
}
