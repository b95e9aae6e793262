//! Errors with the codes and details at which clients retry.

use bazel_remote_apis::google::protobuf::{Any, Duration};
use bazel_remote_apis::google::rpc;
use grey_api::{ClientError, ErrorCode, Problem};
use grey_directory::Blob;
use prost::Message;
use tonic::{Code, Status};

pub(crate) type Result<T> = std::result::Result<T, Status>;

/// `google.rpc.RetryInfo`. The crate of the API's messages lacks the details of errors.
#[derive(Clone, PartialEq, Message)]
struct RetryInfo {
    #[prost(message, optional, tag = "1")]
    retry_delay: Option<Duration>,
}

/// `google.rpc.PreconditionFailure`.
#[derive(Clone, PartialEq, Message)]
struct PreconditionFailure {
    #[prost(message, repeated, tag = "1")]
    violations: Vec<Violation>,
}

#[derive(Clone, PartialEq, Message)]
struct Violation {
    #[prost(string, tag = "1")]
    kind: String,
    #[prost(string, tag = "2")]
    subject: String,
}

/// The most missing blobs that an error names. They fit into a message of 4 MiB.
const MAX_VIOLATIONS: usize = 30_000;

/// Build tools do not read `GREY_TOKEN`, which the API's own hint names.
const SEND_TOKEN: &str = "send a token from `grey dev` or `grey token create` in a header, for Bazel with \
                          --remote_header='authorization=Bearer TOKEN'";

/// A message under the full name of its type.
pub(crate) fn any(name: &str, message: &impl Message) -> Any {
    Any { type_url: format!("type.googleapis.com/{name}"), value: message.encode_to_vec() }
}

fn with_detail(code: Code, message: String, detail: Any) -> Status {
    let whole = rpc::Status { code: code.into(), message: message.clone(), details: vec![detail] };
    Status::with_details(code, message, whole.encode_to_vec().into())
}

/// An error as a field of a message.
pub(crate) fn embedded(status: &Status) -> rpc::Status {
    let details = rpc::Status::decode(status.details()).unwrap_or_default().details;
    rpc::Status { code: status.code().into(), message: status.message().to_owned(), details }
}

/// The error after which a client uploads these blobs, and sends its action again.
pub(crate) fn missing(blobs: impl IntoIterator<Item = Blob>) -> Status {
    let violations: Vec<Violation> = blobs
        .into_iter()
        .take(MAX_VIOLATIONS)
        .map(|Blob { digest, size_bytes }| Violation {
            kind: "MISSING".to_owned(),
            subject: format!("blobs/{digest}/{size_bytes}"),
        })
        .collect();
    let message = format!("{} blob(s) of the action are missing; upload them", violations.len());
    with_detail(
        Code::FailedPrecondition,
        message,
        any("google.rpc.PreconditionFailure", &PreconditionFailure { violations }),
    )
}

pub(crate) fn of_error(error: ClientError) -> Status {
    of_problem(error.into_problem())
}

/// Whether a refusal of this field means that no worker can run the task.
fn is_need(field: &str) -> bool {
    matches!(field.strip_prefix("tasks[0]"), Some("" | ".cpu_millicores" | ".memory_bytes" | ".disk_bytes"))
}

pub(crate) fn of_problem(problem: Problem) -> Status {
    let code = match (problem.code, problem.status) {
        (ErrorCode::Overloaded | ErrorCode::QuotaExceeded, _) | (_, 429 | 507) => Code::ResourceExhausted,
        (ErrorCode::OutOfBounds, _) if problem.field.as_deref().is_some_and(is_need) => {
            Code::FailedPrecondition
        }
        // `NOT_FOUND` would pass for a cache miss.
        (ErrorCode::UnknownTenant, _) => Code::InvalidArgument,
        (ErrorCode::OutcomeUnknown, _) | (_, 408 | 503) => Code::Unavailable,
        (_, 401) => Code::Unauthenticated,
        (_, 403) => Code::PermissionDenied,
        (_, 404 | 410) => Code::NotFound,
        (_, 409) => Code::FailedPrecondition,
        (_, 400..500) => Code::InvalidArgument,
        _ => Code::Internal,
    };
    let hint = if code == Code::Unauthenticated { Some(SEND_TOKEN.to_owned()) } else { problem.hint };
    let message = [problem.detail].into_iter().chain(hint).collect::<Vec<_>>().join("; ");
    let Some(delay_ms) = problem.retry_after_ms else { return Status::new(code, message) };
    let delay = Duration { seconds: (delay_ms / 1_000) as i64, nanos: (delay_ms % 1_000 * 1_000_000) as i32 };
    with_detail(code, message, any("google.rpc.RetryInfo", &RetryInfo { retry_delay: Some(delay) }))
}

/// `None` instead of `NOT_FOUND`.
pub(crate) fn if_found<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(status) if status.code() == Code::NotFound => Ok(None),
        other => other.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overload_has_a_code_and_a_delay_for_the_retry() {
        for code in
            [ErrorCode::Overloaded, ErrorCode::QueueFull, ErrorCode::RateExceeded, ErrorCode::DiskFull]
        {
            let status = embedded(&of_problem(Problem::new(code, "later").retry_after_ms(1_500)));
            let info = RetryInfo::decode(status.details[0].value.as_slice()).unwrap();
            assert_eq!(status.code, Code::ResourceExhausted as i32, "{code}");
            assert_eq!(info.retry_delay, Some(Duration { seconds: 1, nanos: 500_000_000 }));
        }
    }
}
