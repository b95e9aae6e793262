//! The patterns of outputs in a new job. The core accepts any text, because stored tasks have patterns that are refused
//! here.

use grey_api::Problem;
use grey_core::limits;
use grey_io::pattern::{Pattern, expand_braces};

use crate::parse::refuse;
use crate::submission::TaskGroup;

/// The most words that braces make in one job. A pattern of 9 bytes can make 1,000.
const MAX_JOB_WORDS: usize = 1 << 20;
/// The most bytes of those words.
const MAX_JOB_WORDS_BYTES: usize = 64 << 20;

/// Checks the patterns, and expands the braces of the optional ones.
///
/// For optional outputs, the words mean the same as their pattern. A worker of 0.5.0 knows no braces, and would keep
/// nothing without an error. Its results are in the cache under the key of the pattern, too.
pub(crate) fn prepare(groups: &mut [TaskGroup]) -> Result<(), Problem> {
    let mut expansion = Expansion::default();
    for TaskGroup { request, position, .. } in groups {
        let wrong = |name: &str, problem: String| {
            let field = format!("tasks[{position}].{name}");
            refuse(&field, format!("`{field}` {problem}"))
        };
        for pattern in &request.outputs {
            expansion.words(pattern, &request.columns).map_err(|problem| wrong("outputs", problem))?;
        }
        let mut optional = Vec::new();
        for pattern in &request.optional_outputs {
            let words = expansion.words(pattern, &request.columns);
            optional.extend(words.map_err(|problem| wrong("optional_outputs", problem))?);
        }
        if optional.len() > limits::OUTPUT_PATTERNS.max(request.optional_outputs.len()) {
            let problem =
                format!("has braces that make more than {} patterns; use `*`", limits::OUTPUT_PATTERNS);
            return Err(wrong("optional_outputs", problem));
        }
        request.optional_outputs = optional;
    }
    Ok(())
}

/// The words that braces have made so far.
#[derive(Default)]
struct Expansion {
    count: usize,
    size_bytes: usize,
}

impl Expansion {
    fn words(&mut self, pattern: &str, columns: &[String]) -> Result<Vec<String>, String> {
        let wrong = |error| format!("has `{pattern:.64}`: {error}");
        // The worker replaces a column such as `{a,b}` before it expands braces.
        let is_column =
            |inner: &str| inner.contains([',', '.']) && columns.iter().any(|column| column == inner);
        let has_column = pattern.split('{').skip(1).any(|rest| rest.split('}').next().is_some_and(is_column));
        let words =
            if has_column { vec![pattern.to_owned()] } else { expand_braces(pattern).map_err(wrong)? };
        if words.len() > 1 {
            self.count += words.len();
            self.size_bytes += words.iter().map(String::len).sum::<usize>();
        }
        if self.count > MAX_JOB_WORDS || self.size_bytes > MAX_JOB_WORDS_BYTES {
            return Err(format!(
                "has braces that make more than {MAX_JOB_WORDS} patterns or 64 MiB in the job; use `*`"
            ));
        }
        if pattern.contains('*') {
            Pattern::of_words(words.iter().cloned()).map_err(wrong)?;
        }
        Ok(words)
    }
}

#[cfg(test)]
mod tests {
    use grey_api::{JobRequest, TaskRequest};

    use crate::{checked, checked_as_released};

    fn job(outputs: &str, optional: &str) -> JobRequest {
        let task = TaskRequest {
            command: vec!["x".to_owned()],
            outputs: vec![outputs.to_owned()],
            optional_outputs: vec![optional.to_owned()],
            ..TaskRequest::default()
        };
        JobRequest { tasks: vec![task], ..JobRequest::default() }
    }

    #[test]
    fn wrong_pattern_is_refused_in_a_new_job_only() {
        for (outputs, optional, said) in [
            ("d/**.csv", "a", "`tasks[0].outputs` has `d/**.csv`: `**` must be a whole part"),
            ("a", "{**,b}.csv", "`tasks[0].optional_outputs` has"),
            ("{1..9999}", "a", "more than 1024 patterns"),
            ("a", "{1..65}", "more than 64 patterns"),
        ] {
            let detail = checked(job(outputs, optional)).unwrap_err().detail;
            assert!(detail.contains(said), "{detail}");
            checked_as_released(job(outputs, optional)).unwrap();
        }
    }

    #[test]
    fn only_the_braces_of_optional_outputs_are_expanded() {
        let spec = checked(job("*.{a,b}", "{x}/**/*.{a,b}")).unwrap().groups.remove(0).spec;
        assert_eq!(spec.outputs, ["*.{a,b}"]);
        assert_eq!(spec.options.optional_outputs.clone().unwrap(), ["{x}/**/*.a", "{x}/**/*.b"]);
    }
}
