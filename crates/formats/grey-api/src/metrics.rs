//! Metrics: the numbers in the output files of a task. Servers and `grey verify` read them by these rules.

use std::collections::BTreeMap;
use std::path::Path;

use grey_document::syntax::{self, Format, Node, Value};
use grey_io::pattern::{Hidden, Pattern, PatternError};
use grey_io::text::{self, TextError};

use crate::Metric;

/// The name of the files that need no mention.
pub const DEFAULT_FILE: &str = "metrics.json";
/// The labels of a job with the patterns of its further files, separated by spaces.
pub const LABELS: [&str; 4] = ["grey.metrics", "grey.metrics.2", "grey.metrics.3", "grey.metrics.4"];
/// The most bytes of a file.
pub const MAX_FILE_BYTES: u64 = 1 << 20;
/// The most files of a task.
pub const MAX_FILES: usize = 16;
/// The most metrics of a task.
pub const MAX_METRICS: usize = 2_000;
const MAX_NAME_BYTES: usize = 256;

/// The reason why a file gives no metrics, as the rest of a sentence about it.
#[derive(Debug, thiserror::Error)]
pub enum MetricsError {
    /// It has this many bytes.
    #[error("has {0} bytes, and the limit is 1 MiB; write the final figures into a file of their own")]
    TooLarge(u64),
    /// It is no text.
    #[error("cannot be read: {0}")]
    Text(#[from] TextError),
    /// It is no document of its format.
    #[error("is invalid in line {line}: {message}")]
    Syntax {
        /// It counts from 1.
        line: usize,
        /// The words of the parser.
        message: String,
    },
    /// A few aliases can stand for millions of values.
    #[error("has a `*`, and aliases of YAML are not read; write JSON")]
    Alias,
    /// It has only texts and lists.
    #[error("has no numbers outside of lists; write an object such as {{\"loss\": 0.25}}")]
    NoNumbers,
    /// It is beyond a limit.
    #[error("has more than {MAX_METRICS} numbers, or a key of more than {MAX_NAME_BYTES} bytes")]
    TooMany,
    /// Its data is not available.
    #[error("{0}")]
    Unavailable(String),
}

/// The output files that have metrics.
#[derive(Debug, Default)]
pub struct MetricsFiles(Vec<Pattern>);

impl MetricsFiles {
    /// Adds the files whose paths end like a pattern.
    ///
    /// # Errors
    /// The pattern is invalid.
    pub fn add(&mut self, pattern: &str) -> Result<(), PatternError> {
        self.0.push(Pattern::new(pattern.trim_start_matches("./"))?);
        Ok(())
    }

    /// The files that the labels of a job name.
    pub fn of_labels<'a>(labels: impl IntoIterator<Item = (&'a String, &'a String)>) -> MetricsFiles {
        let mut files = MetricsFiles::default();
        for (key, value) in labels {
            if LABELS.contains(&key.as_str()) {
                // Anybody can set a label, and an invalid pattern matches nothing.
                value.split_whitespace().for_each(|pattern| drop(files.add(pattern)));
            }
        }
        files
    }

    /// Whether the output file at this path has metrics.
    pub fn has(&self, path: &str) -> bool {
        let name = path.rsplit('/').next().unwrap_or(path);
        if name.eq_ignore_ascii_case(DEFAULT_FILE) {
            return true;
        }
        let later = path.match_indices('/').filter_map(|(slash, _)| path.get(slash + 1..));
        let mut ends = [path].into_iter().chain(later);
        ends.any(|end| self.0.iter().any(|pattern| pattern.matches(end, Hidden::Matched)))
    }
}

/// The metrics of one task.
#[derive(Debug, Default)]
pub struct TaskMetrics {
    files: Vec<(String, Vec<Metric>)>,
    problems: Vec<String>,
    offered_files: usize,
}

impl TaskMetrics {
    /// Whether a file is within the limits, so that the caller should read it. If not, that is noted.
    pub fn wants(&mut self, path: &str, size_bytes: u64) -> bool {
        self.offered_files += 1;
        if self.offered_files == MAX_FILES + 1 {
            self.problems.push(format!("the task has more than {MAX_FILES} files of metrics"));
        }
        if self.offered_files > MAX_FILES {
            return false;
        }
        if size_bytes > MAX_FILE_BYTES {
            self.refuse(path, &MetricsError::TooLarge(size_bytes));
            return false;
        }
        true
    }

    /// Adds the numbers of a file.
    pub fn add(&mut self, path: &str, bytes: &[u8]) {
        let earlier: usize = self.files.iter().map(|(_, metrics)| metrics.len()).sum();
        match parse(path, bytes) {
            Ok(metrics) if earlier + metrics.len() > MAX_METRICS => self.refuse(path, &MetricsError::TooMany),
            Ok(metrics) => self.files.push((path.to_owned(), metrics)),
            Err(error) => self.refuse(path, &error),
        }
    }

    /// Notes a file that gives no metrics.
    pub fn refuse(&mut self, path: &str, error: &MetricsError) {
        self.problems.push(format!("{path} {error}"));
    }

    /// The metrics and the problems. A name that several files have becomes `PATH:NAME`.
    pub fn finish(self) -> (Vec<Metric>, Vec<String>) {
        let mut counts = BTreeMap::<String, usize>::new();
        if self.files.len() > 1 {
            for metric in self.files.iter().flat_map(|(_, metrics)| metrics) {
                *counts.entry(metric.name.clone()).or_default() += 1;
            }
        }
        let mut all = Vec::new();
        for (path, metrics) in self.files {
            for mut metric in metrics {
                if counts.get(&metric.name).is_some_and(|count| *count > 1) {
                    metric.name = format!("{path}:{}", metric.name);
                }
                all.push(metric);
            }
        }
        (all, self.problems)
    }
}

fn parse(path: &str, bytes: &[u8]) -> Result<Vec<Metric>, MetricsError> {
    let path = Path::new(path);
    let extension = path.extension().unwrap_or_default().to_string_lossy();
    // YAML also reads `loss: 0.25` and a single number, as scripts write them into `score.txt`.
    let format = Format::of(&extension).unwrap_or(Format::Yaml);
    let mut text = text::decode(bytes)?;
    match format {
        Format::Json => text = with_quoted_constants(&text),
        Format::Yaml if text.contains('*') => return Err(MetricsError::Alias),
        Format::Yaml | Format::Toml => {}
    }
    let document = syntax::parse(format, &text).map_err(|problems| {
        let first = problems.into_iter().next();
        let before = first.as_ref().and_then(|problem| text.get(..problem.at)).unwrap_or_default();
        let message = first.map(|problem| problem.message).unwrap_or_default();
        MetricsError::Syntax { line: before.matches('\n').count() + 1, message }
    })?;
    let name = match document.value {
        Value::Table(_) => String::new(),
        _ => path.file_stem().unwrap_or_default().to_string_lossy().into_owned(),
    };
    let mut numbers = Numbers::default();
    numbers.add(&document, name)?;
    if numbers.metrics.is_empty() {
        return Err(MetricsError::NoNumbers);
    }
    Ok(numbers.metrics)
}

/// Puts `NaN` and `Infinity` into quotes. Python writes them without, although JSON has no such words.
fn with_quoted_constants(json: &str) -> String {
    let mut quoted = String::with_capacity(json.len());
    let mut is_in_text = false;
    let mut is_escaped = false;
    let mut rest = json;
    while let Some(letter) = rest.chars().next() {
        if !is_in_text
            && let Some(word) = ["NaN", "Infinity", "-Infinity"].iter().find(|word| rest.starts_with(**word))
        {
            quoted.extend(["\"", word, "\""]);
            rest = rest.get(word.len()..).unwrap_or_default();
            continue;
        }
        if letter == '"' && !is_escaped {
            is_in_text = !is_in_text;
        }
        is_escaped = letter == '\\' && !is_escaped;
        quoted.push(letter);
        rest = rest.get(letter.len_utf8()..).unwrap_or_default();
    }
    quoted
}

/// The numbers of a document, in its order.
#[derive(Default)]
struct Numbers {
    metrics: Vec<Metric>,
    places: BTreeMap<String, usize>,
}

impl Numbers {
    fn add(&mut self, node: &Node<'_>, name: String) -> Result<(), MetricsError> {
        if name.len() > MAX_NAME_BYTES || self.metrics.len() > MAX_METRICS {
            return Err(MetricsError::TooMany);
        }
        let value = match &node.value {
            Value::Table(entries) => {
                for (key, inner) in entries {
                    let dot = if name.is_empty() { "" } else { "." };
                    self.add(inner, format!("{name}{dot}{}", key.name))?;
                }
                return Ok(());
            }
            // TOML allows `1_000`.
            Value::Bare(text) => number(&text.replace('_', "")),
            // A hash such as "12e999" is no number.
            Value::Text(text) if text.contains(['e', 'E']) && text.parse().is_ok_and(f64::is_infinite) => {
                None
            }
            // Scripts round with a format string, and some libraries write NaN as a text.
            Value::Text(text) => number(text.trim()),
            Value::Null(_) | Value::List(_) => None,
        };
        let Some(value) = value else { return Ok(()) };
        // As in Python, the last value of a repeated key counts.
        match self.places.get(&name).and_then(|place| self.metrics.get_mut(*place)) {
            Some(earlier) => earlier.value = value,
            None => {
                self.places.insert(name.clone(), self.metrics.len());
                self.metrics.push(Metric { name, value });
            }
        }
        Ok(())
    }
}

/// The spelling of a number in a [`Metric`]. It is that of the file if JSON allows it, so no digit changes.
fn number(text: &str) -> Option<String> {
    // YAML writes `.nan` and `-.inf`.
    let constant = match text.to_ascii_lowercase().replace('.', "").trim_start_matches('+') {
        "nan" | "-nan" => Some("NaN"),
        "inf" | "infinity" => Some("Infinity"),
        "-inf" | "-infinity" => Some("-Infinity"),
        _ => None,
    };
    if let Some(constant) = constant {
        return Some(constant.to_owned());
    }
    let value = text.parse::<f64>().ok()?;
    // Python reads `1e999` so, too.
    if value.is_infinite() {
        return Some(if value > 0.0 { "Infinity" } else { "-Infinity" }.to_owned());
    }
    Some(if is_json_number(text) { text.to_owned() } else { format!("{value:?}") })
}

/// Whether JSON has a number with this spelling. `007` is none.
pub(crate) fn is_json_number(text: &str) -> bool {
    text.parse::<serde_json::Number>().is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(files: &[(&str, &[u8])]) -> String {
        let mut found = TaskMetrics::default();
        for (path, bytes) in files {
            if found.wants(path, bytes.len() as u64) {
                found.add(path, bytes);
            }
        }
        let (metrics, problems) = found.finish();
        let metrics = metrics.iter().map(|metric| format!("{}={}", metric.name, metric.value));
        Vec::from_iter(metrics.chain(problems)).join(" ")
    }

    #[test]
    fn metrics_are_the_numbers_of_any_format_in_their_order() {
        for (path, text, expected) in [
            (
                "metrics.json",
                r#"{"z": 1, "a": {"b": 0.1234567890123456789, "c": -2e-7}}"#,
                "z=1 a.b=0.1234567890123456789 a.c=-2e-7",
            ),
            (
                "metrics.json",
                r#"{"a": NaN, "b": -Infinity, "NaN\"": Infinity, "t": "a NaN"}"#,
                "a=NaN b=-Infinity NaN\"=Infinity",
            ),
            (
                "metrics.json",
                r#"{"a": "0.930", "b": "nan", "c": true, "d": null, "e": [1], "id": "12e4567"}"#,
                "a=0.930 b=NaN",
            ),
            ("metrics.json", "\u{feff}{\r\n\"a\": 1,\r\n\"a\": 2}\r\n", "a=2"),
            (
                "m.yaml",
                "loss: .nan\ntest:\n  acc: .5\n  low: -.inf\n",
                "loss=NaN test.acc=0.5 test.low=-Infinity",
            ),
            (
                "m.toml",
                "steps = 1_000\nday = 2027-01-08\n[test]\nacc = +inf\n",
                "steps=1000 test.acc=Infinity",
            ),
            ("metrics.json", r#"{"loss": -1e999}"#, "loss=-Infinity"),
            ("out/score.txt", "0.75\n", "score=0.75"),
        ] {
            assert_eq!(read(&[(path, text.as_bytes())]), expected);
        }
    }

    #[test]
    fn file_without_metrics_is_a_problem_that_names_its_cause() {
        let many =
            format!("{{{}}}", Vec::from_iter((0..=MAX_METRICS).map(|n| format!("\"{n}\":1"))).join(","));
        let large = " ".repeat(MAX_FILE_BYTES as usize + 1);
        for (path, text, expected) in [
            ("metrics.json", "{\"a\": 1}\n{\"a\": 2}\n", "metrics.json is invalid in line 2"),
            ("metrics.json", "", "metrics.json is invalid in line 1"),
            ("metrics.json", "[{\"a\": 1}]", "metrics.json has no numbers"),
            ("metrics.json", &many, "metrics.json has more than 2000 numbers"),
            ("metrics.json", &large, "metrics.json has 1048577 bytes"),
            ("m.yaml", "a: &x 1\nb: *x\n", "m.yaml has a `*`"),
        ] {
            let said = read(&[(path, text.as_bytes())]);
            assert!(said.starts_with(expected), "{said}");
        }
        let said = read(&[("metrics.json", &b"1"[..]); MAX_FILES + 2]);
        assert_eq!(said.matches("more than 16 files").count(), 1);
    }

    #[test]
    fn name_in_several_files_gets_their_paths() {
        let files = [("a/metrics.json", &br#"{"x":1,"y":2}"#[..]), ("b/metrics.json", br#"{"x":3}"#)];
        assert_eq!(read(&files), "a/metrics.json:x=1 y=2 b/metrics.json:x=3");
    }

    #[test]
    fn named_files_match_at_the_end_of_a_path() {
        let labels = BTreeMap::from([(LABELS[0].to_owned(), "eval/*.json score.txt".to_owned())]);
        let files = MetricsFiles::of_labels(&labels);
        for path in ["metrics.json", "a/b/Metrics.json", "eval/x.json", "sub/eval/x.json", "sub/score.txt"] {
            assert!(files.has(path), "{path}");
        }
        for path in ["x.json", "myeval/x.json", "old-metrics.json", "score.txt/x"] {
            assert!(!files.has(path), "{path}");
        }
    }
}
