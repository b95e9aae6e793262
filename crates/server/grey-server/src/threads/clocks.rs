//! Servers compare their clocks. Their connections work with any date, because they pin each other's keys.

use std::time::Duration;

use futures_util::future::join_all;
use grey_api::health::Condition;
use grey_core::agreed_clock;
use grey_node::clock::{agreed_ms, machine_ms, set_agreed, set_offsets, skew, uptime_ms, wall_ms};
use grey_node::membership::ServerPlace;
use grey_node::node_client::Servers;
use grey_node::troubles::Troubles;
use grey_wire::StateHashesRequest;

const COMPARE_INTERVAL: Duration = Duration::from_secs(5);
/// The same until the first majority, without which this server depends on its own clock.
const FIRST_COMPARE_INTERVAL: Duration = Duration::from_millis(500);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(4);

/// A server's number, its clock, and this machine's uptime at that moment.
async fn ask(servers: &Servers, place: &ServerPlace) -> Option<(u64, u64, u64)> {
    let asked = async {
        let mut client = servers.to(place).await.ok()?;
        let sent_ms = uptime_ms();
        let clock_ms = client.state_hashes(StateHashesRequest {}).await.ok()?.into_inner().clock_ms;
        (clock_ms > 0).then(|| (place.number, clock_ms, sent_ms.midpoint(uptime_ms())))
    };
    tokio::time::timeout(ANSWER_TIMEOUT, asked).await.ok()?
}

/// Runs until the server ends.
pub async fn compare_clocks(servers: Servers, own: u64, troubles: Troubles) {
    loop {
        let others = servers.others(Some(own));
        let answers = join_all(others.iter().map(|place| ask(&servers, place))).await;
        let (own_ms, now_ms) = (machine_ms(), uptime_ms());
        let answers = answers.into_iter().flatten();
        let answers = answers
            .map(|(number, clock_ms, at_ms)| (number, clock_ms.saturating_add(now_ms.saturating_sub(at_ms))));
        let (numbers, clocks_ms): (Vec<u64>, Vec<u64>) = [(own, own_ms)].into_iter().chain(answers).unzip();
        let majority_ms = agreed_clock(&clocks_ms, others.len() + 1);
        // The last majority stays valid while there is none, as when one server is down and another one jumps.
        if majority_ms.is_some() || others.is_empty() {
            set_agreed(majority_ms, now_ms);
        }
        let date_ms = wall_ms();
        let offsets_ms = clocks_ms.iter().map(|clock_ms| clock_ms.wrapping_sub(date_ms).cast_signed());
        set_offsets(numbers.into_iter().zip(offsets_ms).collect());
        let nearest_ms = clocks_ms.into_iter().skip(1).min_by_key(|clock_ms| clock_ms.abs_diff(own_ms));
        troubles.set(Condition::ClockSkew, agreed_ms().or(nearest_ms).and_then(skew));
        let is_settled = others.is_empty() || agreed_ms().is_some();
        grey_node::rest::pause(if is_settled { COMPARE_INTERVAL } else { FIRST_COMPARE_INTERVAL }).await;
    }
}
