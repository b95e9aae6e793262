//! The filters by which commands choose among jobs.

use grey_api::{Call, JobList, calls, queries};
use serde::Deserialize;

/// A job must match all of them.
#[derive(Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct JobFilters {
    pub name: Option<String>,
    pub search: Option<String>,
    pub state: Option<String>,
    /// Each is `KEY=VALUE`, or `KEY` for any value.
    pub labels: Vec<String>,
    pub tenant: Option<String>,
    pub before: Option<String>,
}

impl JobFilters {
    /// The request for the first page.
    pub fn request(&self) -> Call<JobList, queries::Jobs> {
        let mut jobs = calls::list_jobs()
            .name(self.name.as_deref())
            .search(self.search.as_deref())
            .state(self.state.as_deref())
            .tenant(self.tenant.as_deref())
            .before(self.before.as_deref());
        for label in &self.labels {
            jobs = jobs.label(label.as_str());
        }
        jobs
    }
}
