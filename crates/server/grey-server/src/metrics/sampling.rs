//! The state of the checks by sample, for metrics and for the cluster's status.

use std::collections::BTreeSet;

use grey_api::SamplingStatus;
use grey_core::{NodeStanding, Presence, State, Worker};
use grey_node::metrics::exposition::Exposition;
use grey_proof::Digest;

/// The owner of a result, and the 3 others that have to agree against it.
const OWNERS_TO_OUTVOTE: u64 = 4;

fn warning(owners: u64) -> Option<String> {
    match owners {
        0 | 1 => {
            Some(format!("nothing is checked: that takes workers of 2 owners, and the cluster has {owners}"))
        }
        OWNERS_TO_OUTVOTE.. => None,
        _ => Some(format!(
            "no worker can be outvoted: that takes workers of {OWNERS_TO_OUTVOTE} owners, and the cluster has {owners}"
        )),
    }
}

pub fn sampling_status(state: &State) -> SamplingStatus {
    let is_blocked =
        |node: &Digest| state.node(node).is_some_and(|row| row.standing == NodeStanding::Blocked);
    let present = state
        .workers()
        .values()
        .filter(|worker| worker.presence == Presence::Present && !is_blocked(&worker.node));
    let owners = present.map(Worker::party).collect::<BTreeSet<_>>().len() as u64;
    let suspected = state.reputations().filter(|(node, row)| row.is_suspected() && !is_blocked(node));
    let floor_ppm = state.sampling().map(|sampling| sampling.floor_ppm);
    SamplingStatus {
        on: floor_ppm.is_some(),
        floor_ppm,
        owners,
        suspected: suspected.count() as u64,
        warning: floor_ppm.and_then(|_| warning(owners)),
    }
}

pub(super) fn expose(status: &SamplingStatus, exposition: &mut Exposition) {
    exposition.gauge(
        "sampling_floor_ratio",
        "Lowest share of a worker's reproducible results that is checked; 0 while sampling is off",
        f64::from(status.floor_ppm.unwrap_or(0)) / 1e6,
    );
    exposition.gauge("sampling_owners", "Owners with a present worker", status.owners);
    exposition.gauge(
        "outvoted_workers",
        "Workers that other owners have outvoted, and that are neither cleared nor blocked",
        status.suspected,
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warning_says_what_too_few_owners_rule_out() {
        assert!(warning(1).unwrap().starts_with("nothing is checked"));
        assert!(
            [2, 3]
                .into_iter()
                .all(|owners| warning(owners).unwrap().starts_with("no worker can be outvoted"))
        );
        assert_eq!(warning(4), None);
    }
}
