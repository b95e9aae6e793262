//! Submits a job.

use std::borrow::Cow;
use std::time::{Duration, Instant};

use grey_api::{Client, ClientError, JobCreated, JobRequest, Reason, calls};

use super::names::{Names, Purpose, kind_of_id};
use super::retry::{again, has_ended};
use super::session::Target;
use crate::error::Error;
use crate::random::fresh_key;
use crate::{NoticeKind, Reporter, harmless};

/// How long a submission is refused, such as by a cluster without a majority, until the command gives up.
const REFUSED_FOR: Duration = Duration::from_secs(45);

/// A request with the ids of the jobs that it waits for, instead of their names.
async fn with_ids<'a>(request: &'a JobRequest, names: Names<'_>) -> Result<Cow<'a, JobRequest>, Error> {
    let awaited = [&request.after, &request.after_any, &request.after_failure];
    if awaited.into_iter().flatten().all(|job| kind_of_id(job).is_some()) {
        return Ok(Cow::Borrowed(request));
    }
    let mut request = request.clone();
    for jobs in [&mut request.after, &mut request.after_any, &mut request.after_failure] {
        *jobs = names.jobs(jobs, Purpose::Continue).await?;
    }
    Ok(Cow::Owned(request))
}

/// An idempotency key, with the text by which the cluster recognises a repetition of the request.
pub struct Keyed<'a> {
    pub key: &'a str,
    /// Without one, the cluster compares the whole request.
    pub fingerprint: Option<String>,
}

/// Submits a job under a key, a random one unless one is given. Retries until the cluster accepts or refuses
/// it. Restarts a local cluster that has ended meanwhile. A caller that `waits` for the job gets a refusal of a task that
/// the local cluster cannot run, and any other one a warning.
pub async fn submit_job(
    target: &Target,
    client: &Client,
    request: &JobRequest,
    keyed: Option<&Keyed<'_>>,
    waits: bool,
    reporter: &dyn Reporter,
) -> Result<JobCreated, Error> {
    let key = keyed.map_or_else(fresh_key, |keyed| Ok(keyed.key.to_owned()))?;
    let fingerprint = keyed.and_then(|keyed| keyed.fingerprint.as_deref());
    let mut request = with_ids(request, Names { client, target, reporter }).await?;
    let mut tries = 0;
    let mut has_hints = true;
    let begun = Instant::now();
    loop {
        let call =
            calls::submit_job(&request, Some(&key)).refuse_unplaceable(waits).with_fingerprint(fingerprint);
        match client.call(call).await {
            Ok(created) => {
                warn_of(&created.notes, reporter);
                return Ok(created);
            }
            // The servers are of 0.5.0.
            Err(error) if has_hints && is_unknown_field(&error) => {
                has_hints = false;
                request.to_mut().drop_hints();
            }
            Err(error) => {
                // The client has already retried a refused request for this long.
                if error.problem().is_some() && begun.elapsed() >= REFUSED_FOR {
                    return Err(error.into());
                }
                again(client, &mut tries, error, reporter).await?;
                if has_ended(client) {
                    target.connect(reporter).await?;
                }
            }
        }
    }
}

fn is_unknown_field(error: &ClientError) -> bool {
    error.problem().is_some_and(|problem| problem.reason == Some(Reason::UnknownField))
}

/// Shows the notes of an accepted submission, also with `--quiet`.
pub fn warn_of(notes: &[String], reporter: &dyn Reporter) {
    notes.iter().for_each(|note| reporter.notify(NoticeKind::TaskDisturbed, &harmless(note)));
}

/// Notes that an earlier submission with the same key created the job.
pub fn note_duplicate(created: &JobCreated, reporter: &dyn Reporter) {
    if created.duplicate {
        reporter.note("the job was already submitted with this key");
    }
}
