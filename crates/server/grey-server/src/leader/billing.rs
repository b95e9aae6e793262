//! The leader's part of billing: it sets the cluster's first prices, and measures stored content.

use std::sync::Weak;
use std::time::Duration;

use grey_api::Problem;
use grey_core::{Command, MeterStorage, SetPrices};
use grey_node::clock::wall_ms;
use grey_proof::PriceList;

use crate::node::{LiveState, Node};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The time between 2 measurements of stored content, in milliseconds.
const METER_INTERVAL_MS: u64 = 5 * 60_000;

/// Runs until the node ends.
pub async fn keep_books(node: Weak<Node>) {
    let mut is_settled = false;
    loop {
        grey_node::rest::pause(CHECK_INTERVAL).await;
        let Some(node) = node.upgrade() else { return };
        if !node.live.leads() {
            continue;
        }
        // After a failure, the next turn or the next leader tries again.
        if let Some(configured) = node.prices.clone().filter(|_| !is_settled) {
            is_settled = set_first_prices(&node.live, configured).await.is_ok();
        }
        drop(meter_storage(&node.live).await);
    }
}

async fn set_first_prices(live: &LiveState, list: PriceList) -> Result<(), Problem> {
    let last =
        live.control.read_linearizable(|replica| replica.state().price_lists().last().cloned()).await?;
    match last {
        None => drop(live.control.propose(Command::SetPrices(SetPrices { list, wall_ms: wall_ms() })).await?),
        Some(last) if (&last.currency, &last.micros) != (&list.currency, &list.micros) => tracing::warn!(
            "the cluster's prices differ from this server's configuration and take precedence; change them with \
             `grey cluster prices`"
        ),
        Some(_) => {}
    }
    Ok(())
}

async fn meter_storage(live: &LiveState) -> Result<(), Problem> {
    let wall_ms = wall_ms();
    let is_due = live.control.read_local(move |replica| {
        let state = replica.state();
        let last_ms = state.storage_metered_ms().unwrap_or(0);
        // A price that has ended needs a last measurement.
        wall_ms.abs_diff(last_ms) >= METER_INTERVAL_MS
            && [last_ms, wall_ms].iter().any(|ms| state.meters_storage(*ms))
    });
    if is_due.await? {
        live.control.propose(Command::MeterStorage(MeterStorage { wall_ms })).await?;
    }
    Ok(())
}
