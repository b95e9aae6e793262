//! The choice between the 2 text formats of metrics.

use axum::body::Bytes;
use axum::http::{HeaderMap, header};

use super::exposition::plain;

const OPEN_METRICS: &str = "application/openmetrics-text";
const OPEN_METRICS_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
const PLAIN_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Whether a client asks for OpenMetrics, as Prometheus does. Others get the plain text that every tool reads.
fn takes_open_metrics(headers: &HeaderMap) -> bool {
    let given = headers.get_all(header::ACCEPT).iter().filter_map(|value| value.to_str().ok());
    let mut ranges = given.flat_map(|value| value.split(','));
    ranges.any(|range| {
        let mut parts = range.split(';').map(str::trim);
        let is_open_metrics = parts.next().is_some_and(|kind| kind.eq_ignore_ascii_case(OPEN_METRICS));
        let weight = parts.find_map(|part| part.strip_prefix("q="));
        is_open_metrics && weight.is_none_or(|weight| weight.parse::<f32>().is_ok_and(|weight| weight > 0.0))
    })
}

/// The media type and the text of metrics for a client with these headers.
pub fn encoded_for(headers: &HeaderMap, open_metrics: Bytes) -> (&'static str, Bytes) {
    if takes_open_metrics(headers) {
        return (OPEN_METRICS_TYPE, open_metrics);
    }
    (PLAIN_TYPE, plain(&String::from_utf8_lossy(&open_metrics)).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn open_metrics_are_sent_only_on_request() {
        for (accept, expected) in [
            (None, false),
            (Some("*/*"), false),
            (Some("text/plain;version=0.0.4"), false),
            (Some("application/openmetrics-text; version=1.0.0"), true),
            (Some("text/plain;q=0.3, application/openmetrics-text;version=1.0.0;q=0.5"), true),
            (Some("application/openmetrics-text;q=0"), false),
        ] {
            let value = accept.map(header::HeaderValue::from_static);
            let headers = value.map(|value| (header::ACCEPT, value)).into_iter().collect();
            assert_eq!(takes_open_metrics(&headers), expected, "{accept:?}");
        }
    }
}
