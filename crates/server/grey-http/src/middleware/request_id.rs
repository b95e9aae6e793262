//! Request ids. They connect the log messages about a request on the server that received it and on the leader.

use std::sync::atomic::{AtomicU64, Ordering};

use axum::http::{HeaderMap, HeaderName, HeaderValue};

/// The header of requests and responses that has the request id.
pub(crate) const REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");
/// The longest id that is accepted from a client, in bytes.
const MAX_ID_BYTES: usize = 64;

static NEXT: AtomicU64 = AtomicU64::new(1);

/// The client's request id, if it has only plain characters. Otherwise a new one: server, time and a counter.
pub(crate) fn request_id(headers: &HeaderMap, server: u64, wall_ms: u64) -> HeaderValue {
    let plain = |given: &&HeaderValue| {
        let bytes = given.as_bytes();
        let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"-_.".contains(byte);
        (1..=MAX_ID_BYTES).contains(&bytes.len()) && bytes.iter().all(is_plain)
    };
    if let Some(given) = headers.get(REQUEST_ID).filter(plain) {
        return given.clone();
    }
    let number = NEXT.fetch_add(1, Ordering::Relaxed);
    let name = format!("{server:x}-{wall_ms:x}-{number:x}");
    HeaderValue::try_from(name).unwrap_or_else(|_| HeaderValue::from_static("unnamed"))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
    use super::*;

    fn named(given: Option<&str>) -> String {
        let mut headers = HeaderMap::new();
        if let Some(given) = given {
            headers.insert(REQUEST_ID, HeaderValue::from_str(given).unwrap());
        }
        request_id(&headers, 3, 0x1000).to_str().unwrap().to_owned()
    }

    #[test]
    fn valid_request_id_is_kept_and_invalid_one_is_replaced() {
        assert_eq!(named(Some("trace-1.A_b")), "trace-1.A_b");
        for wrong in ["", "a b", "a\"b", "a/b", &"x".repeat(65)] {
            assert!(named(Some(wrong)).starts_with("3-1000-"), "{wrong}");
        }
        assert_ne!(named(None), named(None));
    }
}
