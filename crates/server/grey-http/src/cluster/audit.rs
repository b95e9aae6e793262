//! The audit log: listing and export.

use std::sync::Arc;

use axum::extract::{Query, State};
use axum::response::Response;
use grey_api::{AuditList, ErrorCode, Problem};
use grey_proof::{AUDIT_EXPORT_TYPE, AuditCheckpoint, AuditLine, AuditRecord, log_inclusion_path};
use grey_server::audit::AuditRecords;
use grey_server::node::{Node, StoredWork};
use grey_server::problems::unreadable;
use serde::Deserialize;

use crate::query::page_size;
use crate::reply::{Refusal, blocking, json, typed, with_next};

/// Records that are read at once.
const MAX_RECORDS: usize = 1_000;
/// Records in one part of an export.
const MAX_EXPORTED: usize = 10_000;
/// Records that a request with filters reads. Its response names the record at which the next one continues.
const MAX_SCANNED: usize = 100_000;
/// Clocks of servers differ, so a record may be older than the one before it. A list ends after `MAX_RECORDS` records in a
/// row that are older than `since_ms` by this, in milliseconds.
const MAX_CLOCK_DIFFERENCE_MS: u64 = 24 * 3_600 * 1_000;

#[derive(Debug, Deserialize)]
pub(crate) struct ListQuery {
    before: Option<u64>,
    limit: Option<usize>,
    since_ms: Option<u64>,
    until_ms: Option<u64>,
    tenant: Option<String>,
    actor: Option<String>,
    action: Option<String>,
    outcome: Option<String>,
}

impl ListQuery {
    fn matches(&self, record: &AuditRecord) -> bool {
        let is =
            |wanted: &Option<String>, found: &str| wanted.as_deref().is_none_or(|wanted| wanted == found);
        let time_ms = record.time_ms().unwrap_or_default();
        let action = self.action.as_deref().unwrap_or_default();
        // `tenant` names all actions on tenants.
        let is_action = record.action.strip_prefix(action);
        is(&self.tenant, &record.tenant)
            && is(&self.actor, &record.actor)
            && is(&self.outcome, record.outcome.name())
            && is_action.is_some_and(|rest| action.is_empty() || rest.is_empty() || rest.starts_with('.'))
            && self.since_ms.is_none_or(|since_ms| time_ms >= since_ms)
            && self.until_ms.is_none_or(|until_ms| time_ms < until_ms)
    }

    /// Records that match, newest first, and the number before which the next page begins.
    fn page(&self, records: &AuditRecords) -> Result<AuditList, Problem> {
        let limit = page_size(self.limit)?;
        let (mut found, mut before, mut scanned) = (Vec::new(), self.before.unwrap_or(u64::MAX), 0);
        let oldest_ms = self.since_ms.unwrap_or(0).saturating_sub(MAX_CLOCK_DIFFERENCE_MS);
        // Most lists have no filter, and need one record more than they show.
        let mut read = limit + 1;
        while scanned < MAX_SCANNED {
            let page = records.before(before, read).map_err(|error| unreadable(&error))?;
            let are_old = page.len() == MAX_RECORDS
                && page
                    .iter()
                    .all(|stored| stored.record.time_ms().is_some_and(|time_ms| time_ms < oldest_ms));
            if page.is_empty() || are_old {
                return Ok(AuditList { records: found, next: None });
            }
            read = MAX_RECORDS;
            for stored in page {
                let is_match = self.matches(&stored.record);
                // Without another match, this page is the last one.
                if is_match && found.len() == limit {
                    return Ok(AuditList { records: found, next: Some(before.to_string()) });
                }
                before = stored.record.number;
                scanned += 1;
                if is_match {
                    found.push(stored.record.into());
                }
            }
        }
        Ok(AuditList { records: found, next: Some(before.to_string()) })
    }
}

/// The reader, once this server has every record that was committed before.
async fn records(stored: &StoredWork) -> Result<AuditRecords, Problem> {
    stored.live.control.read_with_history(|_| ()).await?;
    stored.live.control.wait_for_missing_history().await?;
    Ok(stored.audit.clone())
}

/// `GET /v1/audit`.
pub(crate) async fn list(
    State(node): State<Arc<Node>>,
    Query(query): Query<ListQuery>,
) -> Result<Response, Refusal> {
    if let Some(outcome) =
        query.outcome.as_deref().filter(|outcome| !["applied", "refused"].contains(outcome))
    {
        let shown: String = outcome.chars().take(64).collect();
        let detail = format!("`{shown}` is not an outcome; the outcomes are applied and refused");
        return Err(Refusal(Problem::new(ErrorCode::InvalidRequest, detail).field("outcome")));
    }
    let records = records(&node.stored).await?;
    json(&blocking(move || query.page(&records)).await?)
}

#[derive(Debug, Deserialize)]
pub(crate) struct ExportQuery {
    from: Option<u64>,
    limit: Option<usize>,
}

/// `GET /v1/audit/export`.
pub(crate) async fn export(
    State(node): State<Arc<Node>>,
    Query(query): Query<ExportQuery>,
) -> Result<Response, Refusal> {
    let records = records(&node.stored).await?;
    let limit = query.limit.unwrap_or(MAX_EXPORTED).clamp(1, MAX_EXPORTED);
    let from = query.from.unwrap_or(0);
    let read = move || records.from(from, limit + 1).map_err(|error| unreadable(&error));
    let mut found = blocking(read).await?;
    let next = found.get(limit).map(|stored| stored.record.number);
    found.truncate(limit);
    let Some(last) = found.last() else { return Ok(typed("application/x-ndjson", String::new())) };
    let (prover, position) = (node.keys.prover.clone(), last.position);
    let checkpoint = prover.checkpoint(position).await?;
    let lines = blocking(move || {
        let header = AuditCheckpoint {
            kind: AUDIT_EXPORT_TYPE.to_owned(),
            checkpoint: checkpoint.note.clone(),
            servers: checkpoint.servers.clone(),
            issuers: checkpoint.issuers.clone(),
        };
        let mut lines = Vec::new();
        write_line(&mut lines, &header)?;
        for stored in found {
            let path = log_inclusion_path(stored.position, checkpoint.size, |hash| prover.tree.read(hash));
            let path = path.map_err(|error| unreadable(&error))?;
            let path = path.ok_or_else(|| {
                Problem::new(ErrorCode::Internal, "the log does not contain an audit record")
            })?;
            write_line(&mut lines, &AuditLine { position: stored.position, path, record: stored.record })?;
        }
        Ok(lines)
    });
    let response = typed("application/x-ndjson", lines.await?);
    Ok(match next {
        Some(next) => with_next(response, &format!("/v1/audit/export?from={next}&limit={limit}")),
        None => response,
    })
}

fn write_line<T: serde::Serialize>(lines: &mut Vec<u8>, line: &T) -> Result<(), Problem> {
    let written = serde_json::to_writer(&mut *lines, line);
    written.map_err(|error| Problem::new(ErrorCode::Internal, error.to_string()))?;
    lines.push(b'\n');
    Ok(())
}

#[cfg(test)]
mod tests {
    use grey_core::AuditLeaf;
    use grey_disk::DirectoryDisk;
    use grey_server::audit::encode_leaf;
    use grey_store::{Storage, StorageOptions};

    use super::*;

    const DAY_MS: u64 = 24 * 3_600 * 1_000;

    /// Records with these numbers, one a day from day 1 on. Number 9 has an actor of its own.
    fn records(numbers: core::ops::RangeInclusive<u64>) -> (tempfile::TempDir, AuditRecords) {
        let directory = tempfile::tempdir().unwrap();
        let disk = Arc::new(DirectoryDisk::open(directory.path()).unwrap());
        let mut storage = Storage::open(disk, &StorageOptions::default()).unwrap().0;
        for number in numbers {
            let actor = if number == 9 { "bob" } else { "alice" }.to_owned();
            let record = AuditRecord { number, actor, ..AuditRecord::at(number * DAY_MS).unwrap() };
            let bytes = record.encode_v1().unwrap();
            let (key, bytes) = encode_leaf(&AuditLeaf { number, position: number, bytes });
            storage.side.append([(key, bytes.as_slice())]).unwrap();
        }
        (directory, AuditRecords(storage.side.audit.reader()))
    }

    /// The numbers of a page, and `next`.
    fn page(records: &AuditRecords, query: &str) -> (Vec<u64>, Option<String>) {
        let query: Query<ListQuery> = Query::try_from_uri(&format!("/?{query}").parse().unwrap()).unwrap();
        let page = query.0.page(records).unwrap();
        (page.records.iter().map(|record| record.number).collect(), page.next)
    }

    #[test]
    fn page_names_a_next_one_only_if_that_has_records() {
        let (_directory, records) = records(1..=10);
        let next = |number: u64| Some(number.to_string());
        for (query, expected) in [
            ("limit=4", (vec![10, 9, 8, 7], next(7))),
            ("limit=4&before=5", (vec![4, 3, 2, 1], None)),
            ("limit=1&actor=bob", (vec![9], None)),
            ("limit=1&actor=alice", (vec![10], next(9))),
            ("limit=1&actor=alice&before=9", (vec![8], next(8))),
        ] {
            assert_eq!(page(&records, query), expected, "{query}");
        }
    }

    #[test]
    fn list_since_a_time_has_all_later_records() {
        let (_directory, records) = records(1..=2_500);
        let since = |day: u64| page(&records, &format!("since_ms={}&limit=1000", day * DAY_MS));
        assert_eq!(since(2_498), (vec![2_500, 2_499, 2_498], None));
        assert_eq!(since(2_501), (vec![], None));
        assert_eq!(since(1_501).0.len(), 1_000);
        assert_eq!(since(1_500), ((1_501..=2_500).rev().collect(), Some("1501".to_owned())));
    }
}
