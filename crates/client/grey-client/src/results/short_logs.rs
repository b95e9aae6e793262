//! Fetches the short logs of many finished tasks at once, so that distance does not cost a round trip for each.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use grey_api::result_table::{self, small_contents};
use grey_api::{Client, SmallContent, StreamName, TaskResult, TaskStatus, calls};

use super::{CONCURRENT_TASKS, MAX_SHORT_BYTES};

pub fn size_bytes(result: &TaskResult, stream: StreamName) -> u64 {
    match stream {
        StreamName::Stdout => result.stdout.size_bytes,
        StreamName::Stderr => result.stderr.size_bytes,
        StreamName::Combined => result.stdout.size_bytes + result.stderr.size_bytes,
    }
}

/// The result of a task, if its last attempt has one.
pub fn final_result(task: &TaskStatus) -> Option<&TaskResult> {
    task.result.as_ref().filter(|result| task.ended() && result.attempt == task.attempt)
}

/// A stream from the content that came with its result, which lacks the order of 2 streams.
fn from_content(content: &SmallContent, result: &TaskResult, stream: StreamName) -> Option<Bytes> {
    let text = match stream {
        StreamName::Stdout => &content.stdout,
        StreamName::Stderr => &content.stderr,
        StreamName::Combined if result.stderr.size_bytes == 0 => &content.stdout,
        StreamName::Combined => &content.stderr,
    };
    let bytes = STANDARD.decode(text.as_ref()?).ok()?;
    (bytes.len() as u64 == size_bytes(result, stream)).then(|| bytes.into())
}

/// The streams of each task, in the given order. A stream that is long, unfinished or refused is `None`: the caller asks
/// for it alone, and gets the reason then.
pub async fn fetch(client: &Client, tasks: &[&TaskStatus], streams: &[StreamName]) -> Vec<Option<Bytes>> {
    let is_inline = |task: &&TaskStatus| {
        let sizes = final_result(task)
            .into_iter()
            .flat_map(|result| streams.iter().map(|stream| size_bytes(result, *stream)));
        sizes.into_iter().any(|size| (1..=result_table::MAX_BYTES).contains(&size))
    };
    let contents: BTreeMap<String, SmallContent> =
        small_contents(client, tasks.iter().copied().filter(is_inline)).await.unwrap_or_default();
    let fetch_one = async |task: &TaskStatus, stream: StreamName| {
        let result = final_result(task)?;
        let known = contents.get(&task.id).and_then(|content| from_content(content, result, stream));
        match size_bytes(result, stream) {
            _ if known.is_some() => known,
            0 => Some(Bytes::new()),
            1..=MAX_SHORT_BYTES => {
                client.call(calls::get_task_logs(&task.id).stream(stream).attempt(result.attempt)).await.ok()
            }
            _ => None,
        }
    };
    let mut requests = Vec::new();
    for task in tasks {
        requests.extend(streams.iter().map(|stream| fetch_one(task, *stream)));
    }
    stream::iter(requests).buffered(CONCURRENT_TASKS).collect().await
}
