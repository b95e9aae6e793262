//! The standard variables of OpenTelemetry, which apply where Grey's own settings for traces have no value.

use std::path::PathBuf;

use grey_client::error::Error;
use grey_node::config::{Configuration, HTTP_PATH};

use super::node_flags::absolute;

/// The name of OTLP over HTTP with protobuf in `OTEL_EXPORTER_OTLP_PROTOCOL`.
const HTTP: &str = "http/protobuf";

/// Fills the gaps of a configuration that has all of Grey's own settings.
pub fn apply_otel_variables(
    configuration: &mut Configuration,
    environment: impl Fn(&str) -> Option<String>,
) -> Result<(), Error> {
    const CA_FILE: [&str; 2] = ["traces", "ca_file"];
    let shared_ca_file = standard("CERTIFICATE", &environment);
    if configuration.has(&["traces", "endpoint"]) {
        if !configuration.has(&CA_FILE)
            && let Some(path) = shared_ca_file
        {
            configuration.set(&CA_FILE, absolute(&path).map_err(Error::usage)?);
        }
    } else if let Some(endpoint) = standard_collector(&environment) {
        configuration.share_collector(endpoint, shared_ca_file.map(PathBuf::from));
    }
    Ok(())
}

/// Value of a standard OpenTelemetry variable, for traces or for all signals. `None` if the environment
/// disables traces, or selects an exporter or protocol other than OTLP with protobuf: that collector would not
/// understand Grey.
fn standard(variable: &str, environment: &impl Fn(&str) -> Option<String>) -> Option<String> {
    let of = |name: &str| {
        let said = |prefix: &str| environment(&format!("{prefix}_{name}")).filter(|said| !said.is_empty());
        said("OTEL_EXPORTER_OTLP_TRACES").or_else(|| said("OTEL_EXPORTER_OTLP"))
    };
    let is_off = environment("OTEL_SDK_DISABLED").is_some_and(|said| said.eq_ignore_ascii_case("true"));
    let exporters = environment("OTEL_TRACES_EXPORTER").filter(|said| !said.is_empty());
    let is_other = exporters.is_some_and(|said| said.split(',').all(|exporter| exporter.trim() != "otlp"));
    let is_known = of("PROTOCOL").is_none_or(|protocol| ["grpc", HTTP].contains(&protocol.as_str()));
    if is_off || is_other || !is_known { None } else { of(variable) }
}

/// The collector of the standard variables. HTTP is the default protocol, except at the port of gRPC. A URL for HTTP has
/// a path.
fn standard_collector(environment: &impl Fn(&str) -> Option<String>) -> Option<String> {
    let endpoint = standard("ENDPOINT", environment)?;
    let host = endpoint.trim_end_matches('/');
    let is_http = match standard("PROTOCOL", environment) {
        Some(protocol) => protocol == HTTP,
        None => !host.ends_with(":4317"),
    };
    let has_path = host.split_once("://").is_some_and(|(_, rest)| rest.contains('/'));
    let of_traces = environment("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT").is_some_and(|said| !said.is_empty());
    // The variable for traces has the whole URL, and the one for all signals its beginning.
    let is_whole = !is_http || (of_traces && has_path);
    Some(if is_whole { endpoint } else { format!("{host}{HTTP_PATH}") })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn otel_variables_apply_only_without_grey_traces_endpoint() {
        let told = |own: Option<&str>, environment: &[(&str, &str)]| {
            let mut configuration = Configuration::default();
            if let Some(endpoint) = own {
                configuration.set(&["traces", "endpoint"], endpoint);
            }
            let read = |name: &str| {
                let found = environment.iter().find(|(known, _)| *known == name);
                found.map(|(_, value)| (*value).to_owned())
            };
            apply_otel_variables(&mut configuration, read).unwrap();
            configuration.traces().unwrap().map(|traces| traces.endpoint)
        };
        let all = ("OTEL_EXPORTER_OTLP_ENDPOINT", "http://all:1");
        let traces = ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "http://traces:1/own");
        for (own, environment, expected) in [
            (None, &[][..], None),
            (None, &[all], Some("http://all:1/v1/traces")),
            (None, &[("OTEL_EXPORTER_OTLP_ENDPOINT", "http://all:4317")], Some("http://all:4317")),
            (None, &[all, traces], Some("http://traces:1/own")),
            (Some("http://own:1"), &[all, traces], Some("http://own:1")),
            (Some("none"), &[all], None),
            (None, &[("OTEL_EXPORTER_OTLP_ENDPOINT", "")], None),
            (None, &[all, ("OTEL_EXPORTER_OTLP_PROTOCOL", "http/json")], None),
            (None, &[all, ("OTEL_EXPORTER_OTLP_PROTOCOL", "grpc")], Some("http://all:1")),
            (None, &[all, ("OTEL_SDK_DISABLED", "True")], None),
            (None, &[all, ("OTEL_SDK_DISABLED", "false")], Some("http://all:1/v1/traces")),
            (None, &[all, ("OTEL_TRACES_EXPORTER", "none")], None),
            (None, &[all, ("OTEL_TRACES_EXPORTER", "console")], None),
            (None, &[all, ("OTEL_TRACES_EXPORTER", "console, otlp")], Some("http://all:1/v1/traces")),
            (Some("http://own:1"), &[all, ("OTEL_SDK_DISABLED", "true")], Some("http://own:1")),
            // A wrong endpoint for all programs is no startup error: the node logs it, because nobody chose
            // it for Grey.
            (None, &[("OTEL_EXPORTER_OTLP_ENDPOINT", "https://all:1")], Some("https://all:1/v1/traces")),
            (None, &[("OTEL_EXPORTER_OTLP_ENDPOINT", "all:1")], Some("all:1/v1/traces")),
        ] {
            assert_eq!(told(own, environment).as_deref(), expected, "{own:?} {environment:?}");
        }
    }
}
