//! The files that tasks name as their metrics. Labels of the job have them, so they are no part of any cache key.

use grey_api::metrics::LABELS;
use grey_inputs::ProjectPart;
use grey_request::limits::NAME_BYTES;
use serde_json::Value;

use super::super::project_files::declared;
use super::{Builder, Entry};
use crate::keys::options::Options;

impl Builder<'_> {
    /// Notes the files of a task, and makes sure that it keeps them.
    pub(super) fn add_metrics(&mut self, entry: &mut Entry, defaults: &Options) {
        let exact = entry.options.get("output_paths").or(defaults.get("output_paths"));
        let mut exact_paths = exact.and_then(Value::as_array).cloned();
        for file in core::mem::take(&mut entry.metrics) {
            let words =
                declared(&file, self.rules).map_or_else(|| vec!["*".to_owned()], |one| one.words().to_vec());
            // A label separates its patterns by spaces.
            self.prepared.metrics.extend(words.iter().map(|word| word.replace(char::is_whitespace, "?")));
            let named = entry.outputs.iter().chain(&entry.optional_outputs).map(String::as_str);
            let named = Vec::from_iter(named.chain(exact_paths.iter().flatten().filter_map(Value::as_str)));
            let outputs = Vec::from_iter(named.iter().filter_map(|output| declared(output, self.rules)));
            let kept = ProjectPart { outputs, ..ProjectPart::default() };
            // A task that names no outputs keeps everything.
            if named.is_empty() || kept.is_output(&file, false) {
                continue;
            }
            match &mut exact_paths {
                Some(paths) => {
                    paths.push(file.into());
                    entry.options.insert("output_paths".to_owned(), paths.clone().into());
                }
                None => entry.optional_outputs.push(file),
            }
        }
    }

    pub(super) fn label_metrics(&mut self) {
        let mut values: Vec<String> = Vec::new();
        for pattern in &self.prepared.metrics {
            match values.last_mut().filter(|value| value.len() + 1 + pattern.len() <= NAME_BYTES) {
                Some(value) => value.extend([" ", pattern]),
                None => values.push(pattern.clone()),
            }
        }
        if values.len() > LABELS.len() || values.iter().any(|value| value.len() > NAME_BYTES) {
            let limit = LABELS.len() * NAME_BYTES;
            let message = format!(
                "the paths in `metrics` may have {NAME_BYTES} bytes each, and about {limit} together; use a wildcard, \
                 or call the files metrics.json"
            );
            return self.problems.note(&["task".into()], message);
        }
        self.prepared.request.labels.extend(LABELS.map(str::to_owned).into_iter().zip(values));
    }
}
