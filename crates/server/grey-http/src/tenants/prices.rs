//! The prices of the cluster.

use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::State;
use axum::extract::rejection::BytesRejection;
use axum::response::Response;
use grey_api::{ErrorCode, PriceChange, PriceLists, Problem};
use grey_core::{Command, SetPrices};
use grey_node::clock::wall_ms;
use grey_proof::{PriceList, Priced, utc};
use grey_server::node::Node;

use crate::reply::{Refusal, json, parse, whole};

/// All price lists. The configured prices stand in until the state has some, as during an upgrade.
pub(super) async fn lists(node: &Node) -> Result<Vec<PriceList>, Problem> {
    let read =
        node.live.control.read_linearizable(|replica| replica.state().price_lists().cloned().collect());
    let lists: Vec<PriceList> = read.await?;
    Ok(if lists.is_empty() { node.prices.iter().cloned().collect() } else { lists })
}

/// `GET /v1/prices`.
pub(crate) async fn show(State(node): State<Arc<Node>>) -> Result<Response, Refusal> {
    json(&PriceLists { lists: lists(&node).await?.into_iter().map(Into::into).collect() })
}

/// The list that a change gives. Omitted values are those in force at its start.
fn changed(lists: &[PriceList], change: PriceChange, now_ms: u64) -> Result<PriceList, Problem> {
    let invalid = |field: &str, detail: String| Problem::new(ErrorCode::InvalidRequest, detail).field(field);
    let from_ms = change.from_ms.unwrap_or(now_ms);
    if from_ms < now_ms && PriceList::in_force(lists, now_ms).is_some() {
        let from = utc(from_ms).unwrap_or_default();
        let problem =
            invalid("from_ms", format!("{from} is in the past, and the prices of past usage cannot change"));
        return Err(problem.hint("name a later time, or leave it out to start now"));
    }
    let before = PriceList::in_force(lists, from_ms).and_then(|position| lists.get(position));
    let currency = change.currency.or_else(|| before.map(|list| list.currency.clone()));
    let missing = || invalid("currency", "the first prices need a currency, such as EUR".to_owned());
    let mut micros = before.map(|list| list.micros.clone()).unwrap_or_default();
    for (name, price) in change.micros {
        let priced = name.parse::<Priced>().map_err(|error| invalid("micros", error.to_string()))?;
        micros.insert(priced.to_string(), price);
    }
    micros.retain(|_, price| *price > 0);
    Ok(PriceList { from_ms, currency: currency.ok_or_else(missing)?, micros })
}

/// `POST /v1/prices`.
pub(crate) async fn change(
    State(node): State<Arc<Node>>,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, Refusal> {
    let change: PriceChange = parse(&whole(body)?, "the prices")?;
    if change == PriceChange::default() {
        let problem = Problem::new(ErrorCode::InvalidRequest, "the request has no price");
        return Err(Refusal(problem.hint("give at least one of currency and micros")));
    }
    let (lists, wall_ms) = (lists(&node).await?, wall_ms());
    let list = changed(&lists, change, wall_ms).map_err(Refusal)?;
    // A repeated request adds no list.
    let is_there = |last: &PriceList| {
        last.from_ms <= list.from_ms && PriceList { from_ms: last.from_ms, ..list.clone() } == *last
    };
    if !lists.last().is_some_and(is_there) {
        node.live.control.propose(Command::SetPrices(SetPrices { list, wall_ms })).await?;
    }
    show(State(node)).await
}
