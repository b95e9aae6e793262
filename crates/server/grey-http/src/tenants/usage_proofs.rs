//! The proofs behind a usage report, one by one or as a bill.

use std::collections::VecDeque;
use std::sync::Arc;

use axum::extract::{Extension, Query, State};
use axum::response::Response;
use grey_api::{ErrorCode, Problem, percent_encoded};
use grey_proof::{BillEntry, BillHeader, BillWriter};
use grey_server::accounting::{JobFinder, Period, REPORTS_READ, ReportScan, Tariff, accepted_or_cancelled};
use grey_server::auth::Principal;
use grey_server::history::records::Records;
use grey_server::node::{LiveState, Node};
use grey_server::proofs::{Prover, ReportProof};
use tokio::runtime::Handle;

use super::usage::{complete_history, finder, only_tenant, period, tariff};
use crate::query::Parameters;
use crate::reply::{Refusal, blocking, typed, with_next};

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

/// The form of a page.
enum Form {
    /// A whole proof in each line, for the results that the cluster has accepted.
    Proofs,
    /// The lines of a bill, for all attempts that count in it.
    Bill(Box<(BillWriter, JobFinder)>),
}

/// The attempts of a request.
struct Selection {
    period: Period,
    tenant: Option<String>,
    after: Option<Place>,
}

impl Selection {
    fn of(live: &LiveState, principal: &Principal, query: &Parameters) -> Result<Selection, Refusal> {
        let (period, tenant) = (period(query)?, only_tenant(live, principal, query)?);
        Ok(Selection { period, tenant, after: query.get("after").map(|text| place(text)).transpose()? })
    }

    /// The query of the attempts after a place.
    fn query_after(&self, (report, leaf): Place) -> String {
        let Period { from_ms, until_ms } = self.period;
        let tenant = self.tenant.as_ref().map(|tenant| format!("&tenant={}", percent_encoded(tenant)));
        format!("from_ms={from_ms}&until_ms={until_ms}{}&after={report}.{leaf}", tenant.unwrap_or_default())
    }
}

/// Appends the lines of the selected attempts. Returns the last place if there may be more.
fn page(
    records: Records,
    prover: &Prover,
    Selection { period, tenant, after }: &Selection,
    mut form: Form,
    lines: &mut Vec<u8>,
) -> Result<Option<Place>, Problem> {
    let runtime = Handle::current();
    let mut scan = match after {
        Some((position, _)) => ReportScan::at(records, *period, *position),
        None => ReportScan::new(records, *period)?,
    };
    let (mut reports, is_bill) = (VecDeque::new(), matches!(form, Form::Bill(_)));
    loop {
        if reports.is_empty() {
            reports.extend(scan.next(REPORTS_READ)?.into_iter().map(Arc::new));
        }
        let Some(report) = reports.pop_front() else { return Ok(None) };
        let mut attempts = accepted_or_cancelled(&report, *period)
            .filter(|attempt| if is_bill { attempt.is_billed } else { !attempt.is_cancelled })
            .filter(|attempt| tenant.as_ref().is_none_or(|tenant| *attempt.context.tenant == **tenant))
            .filter(|attempt| after.is_none_or(|after| (report.position, attempt.leaf) > after))
            .peekable();
        if attempts.peek().is_none() {
            continue;
        }
        let shared = runtime.block_on(ReportProof::of(prover, report.clone()))?;
        for attempt in attempts {
            let proof = shared.attempt(attempt.leaf)?;
            match &mut form {
                Form::Proofs => {
                    serde_json::to_writer(&mut *lines, &proof)
                        .map_err(|error| Problem::new(ErrorCode::Internal, error.to_string()))?;
                    lines.push(b'\n');
                }
                Form::Bill(bill) => {
                    let (writer, jobs) = &mut **bill;
                    let reserved = jobs.reservation(&attempt)?;
                    writer.write(BillEntry::Attempt(Box::new(proof), reserved), lines);
                }
            }
            if lines.len() >= PAGE_BYTES {
                return Ok(Some((report.position, attempt.leaf)));
            }
        }
    }
}

/// The answer with a page that begins with `lines`, and with a link to the next one at `path`.
async fn answer(
    (node, principal): (&Node, &Principal),
    (path, selection): (&'static str, Selection),
    form: Form,
    mut lines: Vec<u8>,
) -> Result<Response, Refusal> {
    let permit = node.admission.reports.take(principal.scope()).await?;
    complete_history(&node.live).await?;
    let (records, prover) = (node.stored.records.clone(), node.keys.prover.clone());
    let found = blocking(move || {
        let _permit = permit;
        let last = page(records, &prover, &selection, form, &mut lines)?;
        Ok((lines, last.map(|last| selection.query_after(last))))
    });
    let (lines, next) = found.await?;
    let response = typed("application/x-ndjson", lines);
    Ok(match next {
        Some(query) => with_next(response, &format!("{path}?{query}")),
        None => response,
    })
}

/// `GET /v1/usage/proofs`.
pub(crate) async fn list(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
    Query(query): Query<Parameters>,
) -> Result<Response, Refusal> {
    let selection = Selection::of(&node.live, &principal, &query)?;
    answer((&node, &principal), ("/v1/usage/proofs", selection), Form::Proofs, Vec::new()).await
}

/// `GET /v1/usage/bill`. The first page begins with the prices and the stored content.
pub(crate) async fn bill(
    State(node): State<Arc<Node>>,
    Extension(principal): Extension<Principal>,
    Query(query): Query<Parameters>,
) -> Result<Response, Refusal> {
    let selection = Selection::of(&node.live, &principal, &query)?;
    let (mut writer, mut lines) = (BillWriter::default(), Vec::new());
    if selection.after.is_none() {
        let Tariff { prices, storage } = tariff(&node, selection.period, selection.tenant.clone()).await?;
        BillHeader::new(selection.period.from_ms, selection.period.until_ms, prices).write(&mut lines);
        storage.into_iter().for_each(|day| writer.write(BillEntry::Storage(day), &mut lines));
    }
    let form = Form::Bill(Box::new((writer, finder(&node.stored))));
    answer((&node, &principal), ("/v1/usage/bill", selection), form, lines).await
}
