//! Settings for traces: the collector and the sampling ratio.

use std::path::PathBuf;

use grey_document::Section;

use super::directory;

/// All traces, in parts per million.
const ALL_PER_MILLION: u32 = 1_000_000;
/// The longest URL of a collector, in bytes.
const MAX_ENDPOINT_BYTES: usize = 1_024;
/// The value of `endpoint` that turns traces off, even if the environment names a collector.
const NOWHERE: &str = "none";

/// The path of traces at a collector that speaks OTLP over HTTP.
pub const HTTP_PATH: &str = "/v1/traces";
/// The standard port of such a collector. The one for gRPC is 4317.
const HTTP_PORT: u16 = 4318;

/// The export of a node's traces by OTLP.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TracesConfig {
    /// The collector: `http://127.0.0.1:4317` for gRPC, or with a path, such as `http://127.0.0.1:4318/v1/traces`, for
    /// HTTP with protobuf.
    pub endpoint: String,
    /// The collector's certificate authorities, in PEM. Required for https, and unused without it.
    pub ca_file: Option<PathBuf>,
    /// The sampling ratio of traces that begin here, in parts per million. Other traces keep their caller's decision.
    pub sampled_per_million: u32,
    /// Whether the collector comes from the environment of all programs. It is not validated then, and traces are off
    /// if it is not usable.
    pub is_shared: bool,
}

impl TracesConfig {
    /// Whether the collector speaks HTTP with protobuf, and not gRPC.
    pub(crate) fn is_http(&self) -> bool {
        let uri: Option<axum::http::Uri> = self.endpoint.parse().ok();
        uri.is_some_and(|uri| uri.path().len() > 1)
    }

    /// Checks that the collector is usable.
    ///
    /// # Errors
    /// The reason why it is not.
    pub(crate) fn check(&self) -> Result<(), String> {
        let endpoint = endpoint(&self.endpoint)?;
        if needs_ca_file(&endpoint) && self.ca_file.is_none() {
            return Err("an https collector needs a file with its root certificates".to_owned());
        }
        Ok(())
    }
}

fn needs_ca_file(endpoint: &str) -> bool {
    endpoint.starts_with("https:")
}

/// Reads the table `[traces]`. If it names no collector, that of the environment applies.
pub(super) fn traces(
    mut section: Section<'_>,
    shared: Option<&(String, Option<PathBuf>)>,
) -> Option<TracesConfig> {
    let shared = shared.filter(|_| !section.has("endpoint"));
    let endpoint = section.parsed("endpoint", endpoint);
    let ca_file = section.parsed("ca_file", directory);
    let sampled_per_million = section.ratio_per_million("ratio").unwrap_or(ALL_PER_MILLION);
    let endpoint = endpoint.filter(|endpoint| endpoint != NOWHERE);
    if endpoint.as_deref().is_some_and(needs_ca_file) && ca_file.is_none() && !section.has("ca_file") {
        let problem =
            "it is required for an https endpoint, such as ca_file = \"/etc/grey/collector-ca.pem\"";
        section.wrong("ca_file", problem);
    }
    section.end();
    let is_shared = shared.is_some();
    let (endpoint, ca_file) = match shared {
        None => (endpoint?, ca_file),
        Some((endpoint, shared_ca_file)) => (endpoint.clone(), ca_file.or_else(|| shared_ca_file.clone())),
    };
    Some(TracesConfig { endpoint, ca_file, sampled_per_million, is_shared })
}

fn endpoint(text: &str) -> Result<String, String> {
    let shown: String = text.chars().take(MAX_ENDPOINT_BYTES).collect();
    let wrong = |reason: &str| {
        format!(
            "`{shown}` is not a collector's URL: {reason}; examples: http://127.0.0.1:4317, http://127.0.0.1:4318, none"
        )
    };
    if text == NOWHERE {
        return Ok(text.to_owned());
    }
    if text.len() > MAX_ENDPOINT_BYTES {
        return Err(wrong("it is too long"));
    }
    let uri: axum::http::Uri = text.parse().map_err(|_| wrong("it is not a URL"))?;
    let is_known = uri.scheme_str().is_some_and(|scheme| ["http", "https"].contains(&scheme));
    match uri.authority() {
        Some(authority) if is_known && !authority.as_str().contains('@') => {
            let has_port = authority.as_str().len() > authority.host().len() + 1;
            if has_port && authority.port_u16().is_none() {
                return Err(wrong("its port is not a number up to 65535"));
            }
            let is_bare = uri.path().len() <= 1 && uri.query().is_none();
            let is_http = is_bare && authority.port_u16() == Some(HTTP_PORT);
            Ok(if is_http { format!("{}{HTTP_PATH}", text.trim_end_matches('/')) } else { text.to_owned() })
        }
        _ => Err(wrong("it must be http:// or https:// with a host and a port, without a user name")),
    }
}
