//! Export by OTLP over HTTP, with protobuf.
//!
//! The HTTP exporter of `opentelemetry-otlp` reports every failed connection as "network error", so that an operator
//! cannot tell a wrong name from a refused certificate. For TLS it also needs a second version of `reqwest`.

use core::fmt;
use std::time::Duration;

use axum::http::{HeaderMap, HeaderName, HeaderValue, Request, Uri, header};
use grey_api::{Trust, percent_decoded};
use grey_core::WebhookUrl;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::transform::common::tonic::ResourceAttributesWithSchema;
use opentelemetry_proto::transform::trace::tonic::group_spans_by_resource_and_scope;
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::{OTelSdkError, OTelSdkResult};
use opentelemetry_sdk::trace::{SpanData, SpanExporter};
use prost::Message;

use crate::outbound::Outbound;

/// Additional headers for the collector, such as `authorization=Bearer%20TOKEN`, for traces or for all signals.
const HEADERS: [&str; 2] = ["OTEL_EXPORTER_OTLP_TRACES_HEADERS", "OTEL_EXPORTER_OTLP_HEADERS"];
/// The most headers of the environment.
const MAX_HEADERS: usize = 32;
/// Time limit for a connection to the collector.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Bytes of an answer that are read, so that the collector sees no broken connection.
const ANSWER_BYTES: usize = 64 * 1024;

/// Sends batches of spans to a URL.
pub(super) struct HttpExporter {
    outbound: Outbound,
    url: WebhookUrl,
    headers: HeaderMap,
    resource: ResourceAttributesWithSchema,
}

impl fmt::Debug for HttpExporter {
    // The headers may have a secret.
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "HttpExporter({:?})", self.url)
    }
}

/// Reads `name=value,name=value`. Entries that are no headers are left out.
pub(super) fn headers(text: &str) -> HeaderMap {
    let pair = |entry: &str| {
        let (name, value) = entry.split_once('=')?;
        let mut value = HeaderValue::from_bytes(percent_decoded(value.trim()).as_ref()).ok()?;
        value.set_sensitive(true);
        Some((HeaderName::try_from(name.trim()).ok()?, value))
    };
    text.split(',').filter_map(pair).take(MAX_HEADERS).collect()
}

impl HttpExporter {
    /// An exporter for a checked URL.
    pub(super) fn new(url: &str, trust: Option<Trust>, resource: &Resource) -> Option<HttpExporter> {
        let uri: Uri = url.parse().ok()?;
        let is_https = uri.scheme_str() == Some("https");
        let host = uri.host()?.trim_start_matches('[').trim_end_matches(']').to_owned();
        let port = uri.port_u16().unwrap_or(if is_https { 443 } else { 80 });
        let url = WebhookUrl { is_https, host, port, path: uri.path_and_query()?.to_string() };
        let given = HEADERS.iter().find_map(|name| std::env::var(name).ok()).unwrap_or_default();
        let outbound = Outbound::direct(trust, CONNECT_TIMEOUT);
        Some(HttpExporter { outbound, url, headers: headers(&given), resource: resource.into() })
    }

    async fn send(&self, body: Vec<u8>) -> Result<(), String> {
        let request = Request::post("/").header(header::CONTENT_TYPE, "application/x-protobuf").body(body);
        let mut request = request.map_err(|error| error.to_string())?;
        request.headers_mut().extend(self.headers.clone());
        // The operator has chosen the collector, which is often on this machine.
        let (status, _) = self.outbound.send(&self.url, request, ANSWER_BYTES, &|_| true).await?;
        if status.is_success() { Ok(()) } else { Err(format!("the collector answered {status}")) }
    }
}

impl SpanExporter for HttpExporter {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        let resource_spans = group_spans_by_resource_and_scope(batch, &self.resource);
        let body = ExportTraceServiceRequest { resource_spans }.encode_to_vec();
        self.send(body).await.map_err(OTelSdkError::InternalFailure)
    }
}
