//! Finds jobs by tenant, name, label and state, live and ended ones together.

use std::sync::Arc;

use grey_api::{ErrorCode, JobStatus, Problem};
use grey_core::{Counts, JobId, JobInfo, TaskSpec, limits};
use grey_server::auth::Visible;
use grey_server::history::records::Records;
use grey_server::node::StoredWork;
use grey_server::problems::unreadable;
use grey_server::views::{Produced, job_command, job_state, job_status};

use crate::reply::Refusal;

/// The most live jobs that are checked for one page. The scan blocks the control thread.
const MAX_LIVE_CHECKED: usize = 20_000;
/// The most ended jobs that are read for one page.
const MAX_ENDED_CHECKED: usize = 5_000;
/// Ended jobs that are read at once.
const ENDED_READ: usize = 100;

/// `key=value` for a label of a job, or `key` for any value. Both parts can contain `=`.
pub(crate) struct LabelFilter(String);

impl LabelFilter {
    pub(crate) fn of(text: &str) -> Result<LabelFilter, Refusal> {
        if text.is_empty() || text.starts_with('=') || text.len() > 2 * limits::NAME_BYTES + 1 {
            let problem = Problem::new(ErrorCode::InvalidRequest, "`label` must read KEY=VALUE, or KEY");
            return Err(Refusal(problem.field("label")));
        }
        Ok(LabelFilter(text.to_owned()))
    }

    fn matches(&self, labels: &[(String, String)]) -> bool {
        labels.iter().any(|(key, value)| match self.0.strip_prefix(key.as_str()) {
            Some("") => true,
            Some(rest) => rest.strip_prefix('=') == Some(value),
            None => false,
        })
    }
}

/// A text that a job contains.
pub(crate) struct TextFilter(String);

impl TextFilter {
    pub(crate) fn of(text: &str) -> Result<TextFilter, Refusal> {
        let text = text.trim().to_lowercase();
        if text.is_empty() || text.len() > limits::NAME_BYTES {
            let detail = format!("`search` must have 1 to {} bytes", limits::NAME_BYTES);
            let problem = Problem::new(ErrorCode::OutOfBounds, detail).limit(limits::NAME_BYTES as u64);
            return Err(Refusal(problem.field("search")));
        }
        Ok(TextFilter(text))
    }

    fn matches(&self, id: JobId, info: &JobInfo, first: Option<&TaskSpec>) -> bool {
        let has = |text: &str| text.to_lowercase().contains(&self.0);
        has(&info.name)
            || id.to_string() == self.0
            || has(&info.submitter)
            || info.labels.iter().any(|(key, value)| has(&format!("{key}={value}")))
            || job_command(info, first).is_some_and(|command| has(&command))
    }
}

/// The jobs that a list shows.
pub(crate) struct JobFilter {
    pub(crate) scope: Visible,
    pub(crate) name: Option<String>,
    pub(crate) labels: Vec<LabelFilter>,
    pub(crate) state: Option<&'static str>,
    pub(crate) search: Option<TextFilter>,
    /// The earliest end, in milliseconds since 1970.
    pub(crate) since_ms: u64,
}

/// A job, and when it ended.
type Found = (JobId, Arc<JobInfo>, Counts, Option<u64>, Produced);

impl JobFilter {
    /// `first` looks up the job's first specification, which only some filters need.
    fn matches<'a>(
        &self,
        id: JobId,
        info: &JobInfo,
        counts: &Counts,
        first: impl Fn() -> Option<&'a TaskSpec>,
    ) -> bool {
        let tally = || first().and_then(|spec| spec.options.tally.as_deref());
        self.scope.has(info.tenant)
            && self.name.as_ref().is_none_or(|name| *name == info.name)
            && self.labels.iter().all(|label| label.matches(&info.labels))
            && self.state.is_none_or(|state| job_state(counts, tally()) == state)
            && self.search.as_ref().is_none_or(|search| search.matches(id, info, first()))
    }

    /// Jobs before `before`, newest first, at most `limit`; and the job before which the next page begins. A page may
    /// be empty and have a next one, because the number of checked jobs is limited.
    pub(crate) async fn page(
        self,
        stored: &StoredWork,
        before: JobId,
        limit: usize,
    ) -> Result<(Vec<JobStatus>, Option<JobId>), Problem> {
        let filter = Arc::new(self);
        let of_live = filter.clone();
        let (mut found, live_until): (Vec<Found>, _) = stored
            .live
            .control
            .read_with_history(move |state| {
                let (mut found, mut last) = (Vec::new(), None);
                for (checked, (id, job)) in state.jobs().range(..before).rev().enumerate() {
                    if found.len() > limit || checked >= MAX_LIVE_CHECKED {
                        return (found, last);
                    }
                    let first = || state.spec(job.info.tasks.first).map(Arc::as_ref);
                    if of_live.matches(*id, &job.info, &job.counts, first) {
                        found.push((*id, job.info.clone(), job.counts, None, Produced::by_live(state, *id)));
                    }
                    last = Some(*id);
                }
                (found, None)
            })
            .await?;
        stored.live.control.wait_for_missing_history().await?;
        let (records, of_ended) = (stored.records.clone(), filter.clone());
        // The records are read from the disk.
        let read = grey_node::memory::read_history(move || of_ended.ended(&records, before, limit)).await?;
        let (ended, ended_until) = read?;
        found.extend(ended);
        found.sort_by_key(|(id, ..)| core::cmp::Reverse(*id));
        found.dedup_by_key(|(id, ..)| *id);
        // Below this job, jobs may be missing.
        let until = live_until.max(ended_until);
        found.retain(|(id, ..)| until.is_none_or(|until| *id >= until));
        let is_more = found.len() > limit;
        found.truncate(limit);
        let next = if is_more { found.last().map(|(id, ..)| *id) } else { until };
        let jobs = found.into_iter();
        let jobs = jobs
            .map(|(id, info, counts, ended, output)| job_status(stored, id, &info, &counts, ended, output));
        Ok((jobs.collect(), next))
    }

    /// Ended jobs, and the last one that was checked if there are more.
    fn ended(
        &self,
        records: &Records,
        before: JobId,
        limit: usize,
    ) -> Result<(Vec<Found>, Option<JobId>), Problem> {
        // No job has ended at a time that has no date.
        if self.state == Some("active") || grey_proof::utc(self.since_ms).is_none() {
            return Ok((Vec::new(), None));
        }
        let (mut found, mut below, mut checked) = (Vec::new(), before, 0);
        let horizon_ms = records.horizons().history_ms.max(self.since_ms.saturating_sub(1));
        while found.len() <= limit && checked < MAX_ENDED_CHECKED {
            let page = match self.scope.tenants() {
                Some(tenants) => records.jobs_of_tenants_before(&tenants, below, ENDED_READ),
                None => records.jobs_before(below, ENDED_READ),
            };
            let page = page.map_err(|error| unreadable(&error))?;
            let Some((lowest, _)) = page.last() else { return Ok((found, None)) };
            below = *lowest;
            checked += page.len();
            for (id, record) in page {
                let first = || record.groups.first().map(|(_, spec)| spec);
                if record.ended_at_ms > horizon_ms && self.matches(id, &record.info, &record.counts, first) {
                    let output = Produced::by_ended(&record);
                    found.push((id, Arc::new(record.info), record.counts, Some(record.ended_at_ms), output));
                }
            }
        }
        Ok((found, Some(below)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn label_filter_matches_value_or_any_value() {
        let labels = [("team", "a"), ("x", "1=2"), ("k=y", "v")];
        let labels = labels.map(|(key, value)| (key.to_owned(), value.to_owned()));
        for (text, expected) in [
            ("team=a", true),
            ("team=b", false),
            ("team", true),
            ("x=1=2", true),
            ("k=y", true),
            ("k=y=v", true),
            ("k", false),
            ("y", false),
            ("team=", false),
        ] {
            assert_eq!(LabelFilter::of(text).ok().unwrap().matches(&labels), expected, "{text}");
        }
        assert!(LabelFilter::of("=a").is_err() && LabelFilter::of("").is_err());
    }
}
