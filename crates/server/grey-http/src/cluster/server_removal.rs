//! Delays the removal of a server until the others have its blobs.
//!
//! A blob that was stored among the present servers is on a majority of them, so one removal leaves a copy. An older blob
//! may be on a single one. A scan that began among the present servers has fetched all older blobs. A disk may have
//! lost a blob since its last scan, so each removal asks for a new one.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use grey_api::{ErrorCode, Problem};
use grey_node::blobs::BlobScan;
use grey_node::membership::ServerPlace;
use grey_server::node::{Node, StoredWork};

/// The longest wait of one request, and the interval of its checks.
const WAIT_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// A server that does not answer within this time is left out.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_AFTER_MS: u64 = 1_000;

pub(crate) struct Removed<'a> {
    pub(crate) number: u64,
    pub(crate) name: &'a str,
    /// Whether the others can fetch blobs from it. It is stopped or blocked otherwise.
    pub(crate) serves: bool,
}

/// The last scan of a server; `None` if it does not answer.
async fn scan_of(stored: &StoredWork, place: &ServerPlace) -> Option<BlobScan> {
    if place.number == stored.live.server {
        return Some(stored.blobs.census.scan());
    }
    let asked = stored.blobs.servers()?.membership(place);
    let reply = tokio::time::timeout(ANSWER_TIMEOUT, asked).await.ok()?.ok()?;
    reply.blob_scan
}

#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    Safe,
    Wait,
    /// The others have tried, and lack this many blobs.
    Unsafe(u64),
}

/// Judges a removal by the scans of the answering servers that stay.
fn judge(scans: &[BlobScan], admitted: &[u64], serves: bool) -> Verdict {
    let is_complete = |scan: &&BlobScan| scan.servers == admitted;
    if serves {
        let complete = scans.iter().filter(is_complete).count();
        return if complete > scans.len() / 2 { Verdict::Safe } else { Verdict::Wait };
    }
    // Its copies are out of reach already, so waiting for more than one other copy protects nothing.
    let tried =
        Vec::from_iter(scans.iter().filter(|scan| is_complete(scan) || scan.failed_among == admitted));
    match tried.iter().map(|scan| scan.lacking.saturating_add(scan.lost)).min() {
        Some(0) => Verdict::Safe,
        Some(absent) if tried.len() == scans.len() => Verdict::Unsafe(absent),
        _ => Verdict::Wait,
    }
}

/// Waits until the servers that stay have all blobs.
pub(crate) async fn until_others_have_blobs(node: &Node, removed: Removed<'_>) -> Result<(), Problem> {
    let Removed { number, name, serves } = removed;
    let begun = Instant::now();
    // The disks of a cluster with a bucket have nothing to look for.
    let check =
        (!node.stored.blobs.is_disk_a_cache()).then(|| node.stored.blobs.census.check_for_removal(number));
    loop {
        let membership = node.live.membership();
        let admitted = membership.admitted_servers();
        let stays = |place: &ServerPlace| place.number != number && admitted.contains(&place.number);
        let staying: Vec<ServerPlace> = membership.servers().filter(stays).collect();
        // The state refuses to remove the last server, and a bucket outlasts all of them.
        if staying.is_empty() || (node.stored.blobs.is_disk_a_cache() && !serves) {
            return Ok(());
        }
        if let Some(check) = check {
            node.monitoring.health.request_check(check).await;
        }
        let mut answers = join_all(staying.iter().map(|place| scan_of(&node.stored, place))).await;
        for scan in answers.iter_mut().flatten() {
            if check.is_some_and(|check| scan.checked < check.id) {
                *scan = BlobScan::default();
            }
        }
        let scans = Vec::from_iter(answers.iter().flatten().cloned());
        match judge(&scans, &admitted, serves) {
            Verdict::Safe => return Ok(()),
            _ if begun.elapsed() < WAIT_TIMEOUT => tokio::time::sleep(POLL_INTERVAL).await,
            Verdict::Unsafe(absent) => {
                let detail = format!("the other servers lack {absent} file(s) that `{name}` may have");
                let hint = "start or unblock it, and remove it then. If its disk is gone, add `--force`, and repair the \
                            files with `grey cluster check --backup DIRECTORY`";
                return Err(Problem::new(ErrorCode::Conflict, detail).hint(hint));
            }
            Verdict::Wait => {
                let is_late =
                    |scan: &Option<BlobScan>| scan.as_ref().is_none_or(|scan| scan.servers != admitted);
                let late = staying.iter().zip(&answers).filter(|(_, scan)| is_late(scan));
                let late: Vec<&str> = late.map(|(place, _)| place.address.as_str()).collect();
                let detail = format!(
                    "`{name}` may have the only copy of inputs and outputs, which these servers still fetch: {}",
                    late.join(", ")
                );
                let hint = "repeat the request; `grey node remove` does that by itself. A server with a full disk cannot finish";
                return Err(Problem::new(ErrorCode::Conflict, detail)
                    .hint(hint)
                    .retry_after_ms(RETRY_AFTER_MS));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removal_is_safe_once_the_others_have_the_files() {
        let admitted = vec![1, 2, 3];
        let complete = BlobScan { servers: admitted.clone(), ..BlobScan::default() };
        let outdated = BlobScan { servers: vec![1, 2], ..BlobScan::default() };
        let failed = BlobScan { failed_among: admitted.clone(), lacking: 5, ..BlobScan::default() };
        let with_loss = BlobScan { lost: 2, ..complete.clone() };
        for (scans, if_running, if_stopped) in [
            ([&complete, &complete], Verdict::Safe, Verdict::Safe),
            ([&complete, &failed], Verdict::Wait, Verdict::Safe),
            ([&outdated, &failed], Verdict::Wait, Verdict::Wait),
            ([&failed, &failed], Verdict::Wait, Verdict::Unsafe(5)),
            ([&with_loss, &with_loss], Verdict::Safe, Verdict::Unsafe(2)),
        ] {
            let scans = scans.map(BlobScan::clone);
            assert_eq!(judge(&scans, &admitted, true), if_running, "{scans:?}");
            assert_eq!(judge(&scans, &admitted, false), if_stopped, "{scans:?}");
        }
    }
}
