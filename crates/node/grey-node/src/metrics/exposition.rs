//! Metrics in the text format of a scrape.

use std::sync::atomic::AtomicU64;

use prometheus_client::encoding::EncodeGaugeValue;
use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::{ConstCounter, Counter};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::{Metric, Registry, Unit};

/// The prefix of all metric names.
const PREFIX: &str = "grey";

/// Labels of one value of a family, by name.
pub type Labels = Vec<(&'static str, String)>;

/// The metrics of one scrape.
pub struct Exposition(Registry);

impl Default for Exposition {
    fn default() -> Exposition {
        Exposition(Registry::with_prefix(PREFIX))
    }
}

impl Exposition {
    /// Adds a metric that is kept elsewhere.
    pub(crate) fn metric(&mut self, name: &str, help: &str, metric: impl Metric) {
        self.0.register(name, help, metric);
    }

    /// The version that runs.
    pub(crate) fn info(&mut self, version: &'static str) {
        self.metric("build", "Version of Grey that the node runs", Info::new([("version", version)]));
    }

    /// A number that may go up and down.
    pub fn gauge<N>(&mut self, name: &str, help: &str, value: N)
    where
        N: EncodeGaugeValue + core::fmt::Debug + Send + Sync + 'static,
    {
        self.metric(name, help, ConstGauge::new(value));
    }

    /// A number of bytes; its name ends in the unit.
    pub fn bytes(&mut self, name: &str, help: &str, bytes: u64) {
        self.0.register_with_unit(name, help, Unit::Bytes, ConstGauge::new(bytes));
    }

    /// A time; its name ends in the unit.
    pub(crate) fn seconds(&mut self, name: &str, help: &str, seconds: f64) {
        self.0.register_with_unit(name, help, Unit::Seconds, ConstGauge::new(seconds));
    }

    /// How long something took, each time; the name ends in the unit.
    pub(crate) fn durations(&mut self, name: &str, help: &str, durations: Histogram) {
        self.0.register_with_unit(name, help, Unit::Seconds, durations);
    }

    /// How long something took, each time, counted elsewhere; the name ends in the unit.
    pub fn times(&mut self, name: &str, help: &str, times: impl Metric) {
        self.0.register_with_unit(name, help, Unit::Seconds, times);
    }

    /// A number that only grows. Its name gets the suffix `_total`.
    pub fn total(&mut self, name: &str, help: &str, count: u64) {
        self.metric(name, help, ConstCounter::new(count));
    }

    /// A time that only grows. Its name gets the unit and `_total`.
    pub(crate) fn total_seconds(&mut self, name: &str, help: &str, seconds: f64) {
        self.0.register_with_unit(name, help, Unit::Seconds, ConstCounter::new(seconds));
    }

    /// Numbers that may go up and down, by their labels.
    pub fn gauges(&mut self, name: &str, help: &str, values: impl IntoIterator<Item = (Labels, u64)>) {
        let family = Family::<Labels, Gauge<u64, AtomicU64>>::default();
        for (labels, value) in values {
            family.get_or_create(&labels).set(value);
        }
        self.metric(name, help, family);
    }

    /// Parts of a whole, by their labels; the name ends in the unit.
    pub fn ratios(&mut self, name: &str, help: &str, values: impl IntoIterator<Item = (Labels, f64)>) {
        let family = Family::<Labels, Gauge<f64, AtomicU64>>::default();
        for (labels, value) in values {
            family.get_or_create(&labels).set(value);
        }
        self.0.register_with_unit(name, help, Unit::Other("ratio".to_owned()), family);
    }

    /// Numbers that only grow, by their labels.
    pub fn totals(&mut self, name: &str, help: &str, values: impl IntoIterator<Item = (Labels, u64)>) {
        let family = Family::<Labels, Counter>::default();
        for (labels, value) in values {
            family.get_or_create(&labels).inc_by(value);
        }
        self.metric(name, help, family);
    }

    /// All metrics as text.
    pub fn text(&self) -> String {
        let mut text = String::new();
        // Writing to a string fails only if a metric cannot be encoded, and all of these can.
        let _ = encode(&mut text, &self.0);
        text
    }
}

/// Converts metrics from OpenMetrics to the text format of Prometheus (0.0.4), which all its tools read. A family there
/// has the name of its samples, and there is neither a type `info` nor a unit.
pub(crate) fn plain(open_metrics: &str) -> String {
    let (mut text, mut help) = (String::with_capacity(open_metrics.len()), None);
    for line in open_metrics.lines() {
        if let Some(about) = line.strip_prefix("# HELP ") {
            help = about.split_once(' ');
        } else if let Some((name, kind)) =
            line.strip_prefix("# TYPE ").and_then(|typed| typed.split_once(' '))
        {
            let (suffix, kind) = match kind {
                "counter" => ("_total", kind),
                "info" => ("_info", "gauge"),
                "unknown" => ("", "untyped"),
                _ => ("", kind),
            };
            if let Some((_, help)) = help.take() {
                text.push_str(&format!("# HELP {name}{suffix} {help}\n"));
            }
            text.push_str(&format!("# TYPE {name}{suffix} {kind}\n"));
        } else if !line.starts_with('#') {
            text.push_str(line);
            text.push('\n');
        }
    }
    text
}

/// The labels of a value with one label.
pub fn label(name: &'static str, value: impl Into<String>) -> Labels {
    vec![(name, value.into())]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_text_names_families_after_their_samples() {
        let mut exposition = Exposition::default();
        exposition.info("1");
        exposition.total("restarts", "How often", 3);
        exposition.bytes("disk_free", "Free space", 5);
        let plain = plain(&exposition.text());
        let expected = "# HELP grey_build_info Version of Grey that the node runs.\n# TYPE grey_build_info gauge\n\
                        grey_build_info{version=\"1\"} 1\n\
                        # HELP grey_restarts_total How often.\n# TYPE grey_restarts_total counter\n\
                        grey_restarts_total 3\n\
                        # HELP grey_disk_free_bytes Free space.\n# TYPE grey_disk_free_bytes gauge\n\
                        grey_disk_free_bytes 5\n";
        assert_eq!(plain, expected);
    }
}
