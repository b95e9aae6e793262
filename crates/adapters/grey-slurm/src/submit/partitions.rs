//! The partitions in which a job may run, and its time limit there.

use grey_api::{Capacity, PartitionTerms};
use grey_request::limits;
use grey_sbatch::{JobOptions, values};

use crate::error::{Result, refuse};
use crate::text::time::long;

pub(crate) fn max_seconds(terms: &PartitionTerms) -> u64 {
    terms.max_timeout_ms.unwrap_or(limits::TIMEOUT_MS).div_ceil(1_000)
}

/// The time limit of a job in a partition; 0 for none.
pub(super) fn minutes(options: &JobOptions, terms: &PartitionTerms) -> u64 {
    let usual_ms = terms.default_timeout_ms.or(terms.max_timeout_ms).unwrap_or(0);
    options.seconds.map_or(usual_ms.div_ceil(60_000), |seconds| seconds.div_ceil(60))
}

/// Those of the job's partitions that allow its time. There is at least 1.
pub(super) fn allowed(options: &JobOptions, capacity: &Capacity) -> Result<Vec<PartitionTerms>> {
    let mut named = Vec::new();
    for name in values::list(options.text("partition").unwrap_or_default()) {
        named.push(match capacity.partition(Some(name)) {
            Some(terms) => terms.clone(),
            None => {
                let known: Vec<&str> = capacity.partitions.iter().map(|terms| terms.name.as_str()).collect();
                return refuse(format!(
                    "invalid partition specified: {name}; the partitions are {}\n\
                     Batch job submission failed: Invalid partition name specified",
                    known.join(", ")
                ));
            }
        });
    }
    if named.is_empty() {
        named.extend(capacity.partition(None).cloned());
    }
    let (allowed, others): (Vec<_>, Vec<_>) = named.into_iter().partition(|terms| match options.seconds {
        Some(0) => terms.max_timeout_ms.is_none(),
        seconds => seconds <= Some(max_seconds(terms)),
    });
    if allowed.is_empty() {
        let limit = |terms: &PartitionTerms| {
            format!("the partition {} allows {}", terms.name, long(max_seconds(terms)))
        };
        return refuse(format!(
            "Batch job submission failed: Requested time limit is invalid (missing or exceeds some limit): {}; \
             lower --time, or choose another --partition",
            others.iter().map(limit).collect::<Vec<_>>().join(", ")
        ));
    }
    Ok(allowed)
}
