//! Waits for a build task, and shows what its tool says.

use std::cell::RefCell;

use grey_api::{Client, OUTAGE_PAUSE, StreamName, TaskResult, TaskStatus, calls};

use crate::connection::retry::get_patiently;
use crate::error::Error;
use crate::{NoticeKind, Progress, Reporter, harmless};

/// How often the reason for a wait is fetched.
const POLL_MS: u64 = 2_000;
/// The part of a tool's output that an error shows.
const MAX_SHOWN_BYTES: u64 = 16 << 10;
const MAX_LINE_CHARS: usize = 100;

/// The last lines of one of an attempt's streams; empty if they cannot be fetched.
pub(super) async fn end_of(client: &Client, result: &TaskResult, stream: StreamName) -> String {
    let whole = if stream == StreamName::Stdout { &result.stdout } else { &result.stderr };
    let offset = whole.size_bytes.saturating_sub(MAX_SHOWN_BYTES);
    let logs = calls::get_task_logs(&result.task).stream(stream).offset(offset);
    let bytes = client.call(logs).await.unwrap_or_default();
    let text = String::from_utf8_lossy(&bytes).replace('\t', "    ");
    text.lines().skip(usize::from(offset > 0)).map(|line| harmless(line) + "\n").collect()
}

/// Keeps the latest line of a task's standard error in `line`.
async fn follow(client: &Client, task: &str, line: &RefCell<String>) -> std::convert::Infallible {
    loop {
        if let Ok(mut body) =
            client.follow(calls::get_task_logs(task).stream(StreamName::Stderr).follow(true)).await
        {
            while let Ok(Some(piece)) = body.next().await {
                let text = String::from_utf8_lossy(&piece);
                if let Some(last) = text.rsplit(['\n', '\r']).map(str::trim).find(|last| !last.is_empty()) {
                    line.replace(harmless(last).chars().take(MAX_LINE_CHARS).collect());
                }
            }
        }
        tokio::time::sleep(OUTAGE_PAUSE).await;
    }
}

/// Waits until a task has finished.
pub(super) async fn wait(client: &Client, task: &str, reporter: &dyn Reporter) -> Result<TaskStatus, Error> {
    let line = RefCell::new("building the environment".to_owned());
    let ending = async {
        let mut said = None;
        loop {
            let status = get_patiently(client, calls::get_task(task).wait_ms(POLL_MS), reporter).await?;
            if status.ended() {
                return Ok(status);
            }
            if let Some(reason) = status.reason.filter(|reason| said.as_ref() != Some(reason)) {
                reporter
                    .notify(NoticeKind::Delay, &format!("{task} is {}: {}", status.state, harmless(&reason)));
                said = Some(reason);
            }
        }
    };
    tokio::select! {
        ended = reporter.during_changing(|| line.borrow().clone(), ending) => ended,
        never = follow(client, task, &line), if reporter.shows_progress() => match never {},
    }
}
