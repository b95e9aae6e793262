//! Runs one small task in an allocation. It shows whether compute nodes run the binary, and reach the server and the
//! package index.

use std::time::{Duration, Instant};

use grey_api::health::Condition;
use grey_api::{Client, JobRequest, TaskRequest, TaskStatus, calls};
use grey_client::error::Error;
use grey_client::random::fresh_key;
use grey_client::{Progress, Reporter, harmless};

use crate::protocol::REACH_ARGUMENT;

/// The time for which the setup waits in Slurm's queue.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_MS: u64 = 2_000;
/// The variables that builds follow, by their precedence.
const INDEX_VARIABLES: [&str; 5] =
    ["HTTPS_PROXY", "https_proxy", "UV_DEFAULT_INDEX", "UV_INDEX_URL", "PIP_INDEX_URL"];
const DEFAULT_INDEX: &str = "https://pypi.org/simple";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Checked {
    ReachesIndex,
    LacksIndex,
    /// Slurm has not started the allocation in time.
    Waiting,
}

/// The host and the port of a URL, without its login.
fn endpoint_of(url: &str) -> String {
    let (scheme, rest) = url.split_once("://").unwrap_or(("http", url));
    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    let host = authority.rsplit('@').next().unwrap_or_default();
    if host.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok()) {
        return host.to_owned();
    }
    format!("{host}:{}", if scheme.ends_with("https") { 443 } else { 80 })
}

/// The HOST:PORT to which the builds of this user connect.
pub(super) fn package_index() -> String {
    let set = INDEX_VARIABLES.iter().filter_map(|name| std::env::var(name).ok()).find(|url| !url.is_empty());
    endpoint_of(set.as_deref().unwrap_or(DEFAULT_INDEX))
}

async fn has_failing_pool(client: &Client) -> Result<bool, Error> {
    let findings =
        client.call(calls::get_cluster()).await?.health.into_iter().flat_map(|health| health.findings);
    Ok(Vec::from_iter(findings).iter().any(|finding| finding.condition == Condition::PoolFailing.name()))
}

/// Waits until the task has finished, its pool fails, or the time is over. Returns its status, and whether a pool fails.
async fn wait(client: &Client, task: &str) -> Result<(TaskStatus, bool), Error> {
    let begun = Instant::now();
    loop {
        // In this order, the status has the reason of a failure.
        let is_failing = begun.elapsed() > Duration::from_millis(POLL_MS) && has_failing_pool(client).await?;
        let status = client.call(calls::get_task(task).wait_ms(POLL_MS)).await?;
        if status.ended() || (status.state == "pending" && (is_failing || begun.elapsed() >= QUEUE_TIMEOUT)) {
            return Ok((status, is_failing));
        }
    }
}

pub(super) async fn try_an_allocation(
    client: &Client,
    index: &str,
    needs_gpu: bool,
    reporter: &dyn Reporter,
) -> Result<Checked, Error> {
    let mut task = TaskRequest {
        command: [TaskRequest::OWN_BINARY, REACH_ARGUMENT, index].map(str::to_owned).into(),
        gpu_milli: needs_gpu.then_some(1_000),
        ..TaskRequest::default()
    };
    task.cap_time(60_000);
    let mut job =
        JobRequest { name: "trial of an allocation".to_owned(), tasks: vec![task], ..JobRequest::default() };
    if client.call(calls::get_cluster()).await?.feature_level < grey_request::NEWEST_FEATURE_LEVEL {
        job.drop_hints();
    }
    let task = client.call(calls::submit_job(&job, Some(&fresh_key()?))).await?.first_task;
    let (status, is_failing) = reporter.during("trying an allocation", wait(client, &task)).await?;
    if let Some(result) = status.last_result().filter(|result| status.ended() && result.outcome == "exited") {
        return Ok(if result.exit_code == 0 { Checked::ReachesIndex } else { Checked::LacksIndex });
    }
    let message = status.last_result().map(|result| &result.message);
    let reason = harmless(status.reason.as_ref().or(message).map_or("", String::as_str));
    if !status.ended() {
        client.call(calls::cancel_task(&task)).await?;
    }
    if status.ended() || is_failing {
        return Err(Error::failed(format!("a trial task has not run in an allocation: {reason}")).hint(
            "compute nodes must see --dir, have room in --work-dir, and reach the login node, for which --address names \
             another address; correct that, and run this again",
        ));
    }
    reporter.note(&format!(
        "no allocation has been tried, because the queue is long ({reason}); `grey cluster up` tries again"
    ));
    Ok(Checked::Waiting)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoint_of_an_index_has_its_port_and_no_login() {
        for (url, endpoint) in [
            ("https://pypi.org/simple", "pypi.org:443"),
            ("mirror=https://ada:p@ss@mirror.test:8443/a?b", "mirror.test:8443"),
            ("http://[fd00::1]/simple", "[fd00::1]:80"),
            ("proxy.test:3128", "proxy.test:3128"),
        ] {
            assert_eq!(endpoint_of(url), endpoint);
        }
    }
}
