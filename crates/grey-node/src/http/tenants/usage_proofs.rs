//! The proofs behind a usage report.

use std::collections::VecDeque;
use std::sync::Arc;

use axum::extract::{Extension, Query, State};
use axum::response::Response;
use grey_api::{ErrorCode, Problem, percent_encoded};
use tokio::runtime::Handle;

use super::usage::{complete_history, only_tenant, period};
use crate::accounting::{Period, REPORTS_READ, ReportScan, accepted};
use crate::auth::Principal;
use crate::history::records::Records;
use crate::http::query::Parameters;
use crate::http::reply::{Refusal, blocking, typed, with_next};
use crate::node::Node;
use crate::proofs::{Prover, ReportProof};

/// The size after which a page ends, in bytes.
const PAGE_BYTES: usize = 4 * 1024 * 1024;

/// The place of a proof: its report, and its leaf there.
type Place = (u64, u32);

fn place(text: &str) -> Result<Place, Refusal> {
    let parts =
        text.split_once('.').and_then(|(report, leaf)| Some((report.parse().ok()?, leaf.parse().ok()?)));
    parts.ok_or_else(|| {
        let detail = "`after` is the place of a proof: its `log.position`, a dot, and its `leaf.index`";
        Refusal(Problem::new(ErrorCode::InvalidRequest, detail).field("after"))
    })
}

/// The proofs after a place, one per line, and the last place if there may be more.
fn page(
    records: Records,
    prover: &Prover,
    period: Period,
    tenant: Option<&str>,
    after: Option<Place>,
) -> Result<(Vec<u8>, Option<Place>), Problem> {
    let runtime = Handle::current();
    let mut scan = match after {
        Some((position, _)) => ReportScan::at(records, period, position),
        None => ReportScan::new(records, period)?,
    };
    let (mut lines, mut reports) = (Vec::new(), VecDeque::new());
    loop {
        if reports.is_empty() {
            reports.extend(scan.next(REPORTS_READ)?.into_iter().map(Arc::new));
        }
        let Some(report) = reports.pop_front() else { break };
        let of_tenant = accepted(&report, period)
            .filter(|attempt| tenant.is_none_or(|tenant| *attempt.context.tenant == *tenant))
            .map(|attempt| attempt.leaf)
            .filter(|leaf| after.is_none_or(|after| (report.position, *leaf) > after));
        let leaves: Vec<u32> = of_tenant.collect();
        if leaves.is_empty() {
            continue;
        }
        let proof = runtime.block_on(ReportProof::of(prover, report.clone()))?;
        for leaf in leaves {
            serde_json::to_writer(&mut lines, &proof.attempt(leaf)?)
                .map_err(|error| Problem::new(ErrorCode::Internal, error.to_string()))?;
            lines.push(b'\n');
            if lines.len() >= PAGE_BYTES {
                return Ok((lines, Some((report.position, leaf))));
            }
        }
    }
    Ok((lines, None))
}

/// `GET /v1/usage/proofs`.
pub(crate) async fn list(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
    Query(query): Query<Parameters>,
) -> Result<Response, Refusal> {
    let (period, tenant) = (period(&query)?, only_tenant(&node, &principal, &query)?);
    let after = query.get("after").map(|text| place(text)).transpose()?;
    let permit = node.reports.take(principal.scope()).await?;
    complete_history(&node).await?;
    let (records, prover) = (node.records.clone(), node.prover.clone());
    let only = tenant.clone();
    let found = blocking(move || {
        let _permit = permit;
        page(records, &prover, period, only.as_deref(), after)
    });
    let (lines, next) = found.await?;
    let response = typed("application/x-ndjson", lines);
    let Some((report, leaf)) = next else { return Ok(response) };
    let Period { from_ms, until_ms } = period;
    let tenant = tenant.map(|tenant| format!("&tenant={}", percent_encoded(&tenant))).unwrap_or_default();
    let query = format!("from_ms={from_ms}&until_ms={until_ms}{tenant}&after={report}.{leaf}");
    Ok(with_next(response, &format!("/v1/usage/proofs?{query}")))
}
