//! Finds the tasks that have reproduced the results of a bundle.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::stream::{self, StreamExt};
use grey_api::{Client, calls};

use super::producer::if_known;
use crate::cli::error::CliError;
use crate::cli::output::{Output, harmless};

const CONCURRENT_REQUESTS: usize = 8;

/// `computed` has the tasks that proofs name, by their jobs. Warns of the verifications that have reproduced nothing.
pub(super) async fn reexecutions(
    client: &Client,
    computed: &BTreeMap<u64, BTreeSet<u64>>,
    output: &Output,
) -> Result<Vec<String>, CliError> {
    let (mut found, mut others) = (Vec::new(), BTreeMap::<Option<String>, (String, u64)>::new());
    for (job, tasks) in computed {
        let status = if_known(client.call(calls::get_job(&format!("j{job}"))).await)?;
        if status.is_none_or(|status| status.verification.is_none()) {
            continue;
        }
        let ask = |task| client.call(calls::get_task_verification(&format!("t{task}")));
        let mut answers = stream::iter(tasks).map(ask).buffered(CONCURRENT_REQUESTS);
        while let Some(answer) = answers.next().await {
            let Some(verification) = if_known(answer)? else { continue };
            if verification.verdict.as_deref() == Some("reproduced") {
                found.extend(verification.results.into_iter().skip(1).map(|result| result.task));
            } else {
                others.entry(verification.verdict).or_insert((verification.task, 0)).1 += 1;
            }
        }
    }
    for (verdict, (first, count)) in others {
        let state = match verdict {
            Some(verdict) => format!("their verdict is `{}`", harmless(&verdict)),
            None => "they are pending; export again when `grey job status` shows their verdicts".to_owned(),
        };
        output.line_on_stderr(&format!(
            "warning: the bundle lacks the re-executions of {count} task(s), such as {}: {state}",
            harmless(&first)
        ));
    }
    Ok(found)
}
