//! The reasons why a request to the bucket fails, in words that name the remedy. Tenants read them, so they have no
//! text of the store, which can name the operator's account or the copy of another tenant.

use core::error::Error;

use object_store::HeaderMap;
use object_store::client::{HttpError, HttpErrorKind};
use reqwest::StatusCode;

const CODES_OF_KEYS: [&str; 5] =
    ["ExpiredToken", "InvalidToken", "TokenRefreshRequired", "InvalidAccessKeyId", "SignatureDoesNotMatch"];
pub(super) const OBJECT_LOCK: &str =
    "it has Object Lock with a default retention, but Grey must delete objects; use a bucket without one";

/// The reason why a request to the bucket failed. It may succeed later.
#[derive(Debug, thiserror::Error)]
#[error("the cluster's bucket fails: {0}")]
pub struct BucketError(pub(crate) String);

/// An answer of the store with the status of an error.
#[derive(Debug, thiserror::Error)]
#[error("{reason}")]
pub(super) struct Refusal {
    pub(super) status: StatusCode,
    pub(super) code: String,
    reason: String,
}

fn causes<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    core::iter::successors(Some(error), |error| (*error).source())
}

/// The innermost cause. The outer ones have the request's URL.
pub(super) fn root_cause(error: &(dyn Error + 'static)) -> String {
    let text = causes(error).last().unwrap_or(error).to_string();
    text.chars().filter(|letter| !letter.is_control()).take(400).collect()
}

impl From<object_store::Error> for BucketError {
    fn from(error: object_store::Error) -> BucketError {
        if let Some(BucketError(reason)) = causes(&error).find_map(|cause| cause.downcast_ref()) {
            return BucketError(reason.clone());
        }
        let http = causes(&error).find_map(|cause| cause.downcast_ref::<HttpError>());
        BucketError(match http.map(HttpError::kind) {
            Some(HttpErrorKind::Connect) => {
                format!("no server answers at its URL ({})", root_cause(&error))
            }
            _ => root_cause(&error),
        })
    }
}

pub(super) fn store_error(source: impl Error + Send + Sync + 'static) -> object_store::Error {
    object_store::Error::Generic { store: "S3", source: Box::new(source) }
}

fn is_name(text: &&str) -> bool {
    (1..=64).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
}

/// The text of an XML element, if it is a plain name.
pub(super) fn element<'a>(body: &'a str, name: &str) -> Option<&'a str> {
    body.split_once(&format!("<{name}>"))?.1.split('<').next().filter(is_name)
}

impl Refusal {
    /// Reads the answer to a request that was signed for `own_region`.
    pub(super) fn new(status: StatusCode, headers: &HeaderMap, body: &str, own_region: &str) -> Refusal {
        let code = element(body, "Code").map_or_else(|| format!("status {}", status.as_u16()), str::to_owned);
        let region = headers.get("x-amz-bucket-region").and_then(|region| region.to_str().ok());
        let region = region.filter(is_name).or_else(|| element(body, "Region"));
        let region = region.filter(|region| *region != own_region && status.as_u16() <= 400);
        let reason = match (code.as_str(), region) {
            (_, Some(region)) => {
                format!("it is in the region {region}, not {own_region}; set AWS_REGION={region}")
            }
            _ if body.contains("Object Lock") || code == "MissingContentMD5" => OBJECT_LOCK.to_owned(),
            ("NoSuchBucket", _) => {
                format!("{code}; create it, or check `content.store` and AWS_ENDPOINT_URL")
            }
            ("RequestTimeTooSkewed", _) => format!("{code}; correct the clock of the server or of the store"),
            ("AccessDenied", _) => format!("{code}; check the rights of the server's keys"),
            (code, _) if CODES_OF_KEYS.contains(&code) => format!("{code}; give the server valid keys"),
            _ => code.clone(),
        };
        Refusal { status, code, reason }
    }

    pub(super) fn of(error: &object_store::Error) -> Option<&Refusal> {
        causes(error).find_map(|cause| cause.downcast_ref())
    }

    /// Whether the same request may succeed in a moment.
    pub(super) fn is_passing(&self) -> bool {
        matches!(self.status.as_u16(), 408 | 429 | 500 | 502..)
    }

    pub(super) fn is_of_keys(&self) -> bool {
        CODES_OF_KEYS.contains(&self.code.as_str())
    }

    pub(super) fn is_absence(&self) -> bool {
        self.status == StatusCode::NOT_FOUND && self.code != "NoSuchBucket"
    }

    /// Ceph answers so for a missing object, unless the keys may list the whole bucket.
    pub(super) fn may_hide_absence(&self) -> bool {
        self.status == StatusCode::FORBIDDEN && !self.is_of_keys()
    }
}
