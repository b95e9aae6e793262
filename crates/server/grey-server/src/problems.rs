//! The client's errors for refusals of the core, of admission control and of the storage.

use grey_api::batch::BatchError;
use grey_api::{ErrorCode, Problem};
use grey_blob::BlobError;
use grey_core::EntryError;
use grey_disk::StoreError;
use grey_health::{LimitRefusal, RefusalCode};
use grey_node::blobs::BlobsError;
use grey_replica::ReplicaError;
use grey_request::rejected;

/// The hint of `outcome_unknown`. Only submissions take a key.
pub const AFTER_UNKNOWN_OUTCOME: &str =
    "repeat a submission with the same Idempotency-Key; before you repeat another request, check its effect";

/// The error while the node ends.
pub fn gone() -> Problem {
    Problem::new(ErrorCode::Unavailable, "the node is stopping")
        .hint("try again in a moment")
        .retry_after_ms(500)
}

pub(crate) fn not_leading(error: &ReplicaError) -> Problem {
    match error {
        ReplicaError::Entry(EntryError::TooLarge { limit_bytes, .. }) => {
            Problem::new(ErrorCode::TooLarge, error.to_string())
                .limit(*limit_bytes as u64)
                .hint("send it in parts; equal tasks are one task with a `count`")
        }
        ReplicaError::AdmissionControl(refused) => at_the_door(&refused.refusal),
        ReplicaError::Rejected(rejection) => rejected(rejection),
        ReplicaError::NotLeader { .. } => Problem::new(ErrorCode::Unavailable, error.to_string())
            .hint("try again in a moment; another server may answer")
            .retry_after_ms(200),
        ReplicaError::NotRaised { .. } => Problem::new(ErrorCode::Unavailable, error.to_string())
            .hint("`grey cluster status` says what it waits for")
            .retry_after_ms(200),
        ReplicaError::Overloaded => {
            Problem::new(ErrorCode::Overloaded, error.to_string()).retry_after_ms(200)
        }
        ReplicaError::NoSuccessor(_) => Problem::new(ErrorCode::Conflict, error.to_string()),
        _ => Problem::new(ErrorCode::Internal, error.to_string()),
    }
}

/// A refusal by admission control: 429 for a limit of the tenant, 503 for a limit of the node.
fn at_the_door(refusal: &LimitRefusal) -> Problem {
    let LimitRefusal { code, limit, usage, retry_after_ms } = *refusal;
    let overloaded = |load: String, unit: &str| {
        (
            ErrorCode::Overloaded,
            format!("{code}: {load}; the limit is {limit}{unit}"),
            "accepted work continues",
        )
    };
    let (error, detail, hint) = match code {
        RefusalCode::Burst => (
            ErrorCode::BurstExceeded,
            format!("the submission has {usage} tasks; the tenant may submit {limit} at once"),
            "send it in parts",
        ),
        RefusalCode::Rate => (
            ErrorCode::RateExceeded,
            format!("the tenant submits too fast: {usage} tasks of its burst of {limit} are used up"),
            "submit more slowly, or ask an operator to raise the rate",
        ),
        // A wait makes no room for a submission that alone exceeds the limit.
        RefusalCode::Queue if retry_after_ms.is_none() => (
            ErrorCode::QueueFull,
            format!("the submission has more tasks than may wait; the tenant's limit is {limit}"),
            if limit == 0 {
                "an operator can raise the limit: `grey tenant quota`"
            } else {
                "submit fewer tasks at once"
            },
        ),
        RefusalCode::Queue => (
            ErrorCode::QueueFull,
            format!(
                "the tenant already has {usage} waiting task(s), and the submission does not fit; the limit is {limit}"
            ),
            "wait until some of the tenant's tasks have finished",
        ),
        RefusalCode::Proposals => overloaded(format!("{usage} submissions are in flight"), ""),
        RefusalCode::ProposalBytes => {
            overloaded(format!("submissions in flight take {usage} bytes"), " bytes")
        }
        RefusalCode::Delay => overloaded(format!("submissions take {usage} ms to be stored"), " ms"),
        RefusalCode::Tenants => overloaded(format!("{usage} tenants are submitting at once"), ""),
        RefusalCode::Reads => overloaded(format!("{usage} reads are in flight"), ""),
    };
    let problem = Problem::new(error, detail).limit(limit).usage(usage).hint(hint);
    match retry_after_ms {
        Some(retry_after_ms) => problem.retry_after_ms(retry_after_ms),
        None => problem,
    }
}

/// The client's error for storage that could not be read.
pub fn unreadable(error: &StoreError) -> Problem {
    tracing::error!(%error, "history is not readable");
    crate::history_damage::note(error);
    Problem::new(ErrorCode::Internal, error.to_string()).hint("`grey doctor` says how to repair it")
}

pub fn blob_refused(error: &BlobError) -> Problem {
    let code = match error {
        BlobError::Full { .. } => ErrorCode::DiskFull,
        BlobError::Oversized { .. } => ErrorCode::TooLarge,
        // Only the client's body is received, so the client caused this error.
        BlobError::Io { action: "receive", source, .. } => match source.downcast_ref::<Problem>() {
            Some(problem) => return problem.clone(),
            None => ErrorCode::InvalidRequest,
        },
        _ => ErrorCode::Internal,
    };
    if code == ErrorCode::Internal {
        tracing::error!(%error, "storing a blob failed");
    }
    Problem::new(code, error.to_string())
}

/// The problem of a request that needs the cluster's content.
pub fn content_refused(error: impl Into<BlobsError>) -> Problem {
    match error.into() {
        BlobsError::Local(error) => blob_refused(&error),
        error => Problem::new(ErrorCode::Unavailable, error.to_string()).retry_after_ms(1_000),
    }
}

pub fn batch_refused(error: BatchError) -> Problem {
    let code = if error == BatchError::TooLarge { ErrorCode::TooLarge } else { ErrorCode::InvalidRequest };
    Problem::new(code, error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dropped_proposal_names_a_transfer_and_is_repeated() {
        let problem = not_leading(&ReplicaError::Overloaded);
        assert!(problem.detail.starts_with("leadership is moving") && problem.retry_after_ms.is_some());
    }

    #[test]
    fn submission_above_the_queue_limit_is_not_told_to_wait() {
        let refusal = |retry_after_ms| {
            at_the_door(&LimitRefusal { code: RefusalCode::Queue, limit: 20, usage: 0, retry_after_ms })
        };
        let too_large = refusal(None);
        assert_eq!(
            (too_large.retry_after_ms, too_large.hint.as_deref()),
            (None, Some("submit fewer tasks at once"))
        );
        assert!(too_large.detail.contains("more tasks than may wait"), "{}", too_large.detail);
        let closed = LimitRefusal { code: RefusalCode::Queue, limit: 0, usage: 0, retry_after_ms: None };
        assert!(at_the_door(&closed).hint.is_some_and(|hint| hint.contains("raise the limit")));
        assert!(refusal(Some(500)).hint.is_some_and(|hint| hint.contains("wait until some")));
    }
}
