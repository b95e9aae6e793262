//! The filters of `grey job list`, as a URL holds them. Each link changes one filter and keeps the others.

use grey_api::{Call, JobList, calls, queries};
use grey_io::escapes::plain;

use crate::query::{Parameters, address};
use crate::session::filled;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Filters {
    pub(crate) search: String,
    pub(crate) state: String,
    pub(crate) tenant: String,
    /// The exact name, which may be empty.
    pub(crate) name: Option<String>,
    pub(crate) labels: Vec<String>,
}

/// A chosen filter that a click removes.
pub(crate) struct Tag {
    pub(crate) text: String,
    /// `search`, `name` or `label`.
    pub(crate) kind: &'static str,
    /// The list without it.
    pub(crate) address: String,
}

impl Filters {
    pub(crate) fn new(parameters: &Parameters) -> Filters {
        let text = |name| parameters.last(name).unwrap_or_default().trim().to_owned();
        Filters {
            search: text("search"),
            state: text("state"),
            tenant: text("tenant"),
            name: parameters.last("name").map(str::to_owned),
            labels: parameters.all("label"),
        }
    }

    /// The chosen filters. The URL, the API and the command line have the same names for them.
    pub(crate) fn parameters(&self) -> Vec<(&'static str, &str)> {
        let mut all = Vec::new();
        for (name, value) in [("search", &self.search), ("state", &self.state), ("tenant", &self.tenant)] {
            if !value.is_empty() {
                all.push((name, value.as_str()));
            }
        }
        all.extend(self.name.as_deref().map(|name| ("name", name)));
        all.extend(self.labels.iter().map(|label| ("label", label.as_str())));
        all
    }

    /// The filters that a form sends along with its own field.
    pub(crate) fn beside(&self, field: &str) -> Vec<(&'static str, String)> {
        let others = self.parameters().into_iter().filter(|(name, _)| *name != field);
        others.map(|(name, value)| (name, value.to_owned())).collect()
    }

    /// The request for the jobs that pass the filters.
    pub(crate) fn jobs(&self) -> Call<JobList, queries::Jobs> {
        let mut call = calls::list_jobs()
            .search(filled(&self.search))
            .state(filled(&self.state))
            .tenant(filled(&self.tenant))
            .name(self.name.as_deref());
        for label in &self.labels {
            call = call.label(label.as_str());
        }
        call
    }

    /// The filters as options of a command.
    pub(crate) fn options(&self) -> Vec<String> {
        let mut words = Vec::new();
        for (name, value) in self.parameters() {
            words.extend(option(name, value));
        }
        words
    }

    /// The URL of the list of jobs with these filters.
    pub(crate) fn address(&self) -> String {
        address("/ui", &self.parameters())
    }

    pub(crate) fn with_state(&self, state: &str) -> Filters {
        Filters { state: state.to_owned(), ..self.clone() }
    }

    pub(crate) fn with_label(&self, label: &str) -> Filters {
        let mut filters = self.clone();
        if !filters.labels.iter().any(|known| known == label) {
            filters.labels.push(label.to_owned());
        }
        filters
    }

    /// The filters that have no control of their own.
    pub(crate) fn tags(&self) -> Vec<Tag> {
        let mut tags = Vec::new();
        if !self.search.is_empty() {
            let address = Filters { search: String::new(), ..self.clone() }.address();
            tags.push(Tag { text: format!("“{}”", self.search), kind: "search", address });
        }
        if let Some(name) = &self.name {
            let text =
                if name.is_empty() { "without a name".to_owned() } else { format!("named {}", plain(name)) };
            tags.push(Tag { text, kind: "name", address: Filters { name: None, ..self.clone() }.address() });
        }
        for label in &self.labels {
            let mut without = self.clone();
            without.labels.retain(|other| other != label);
            tags.push(Tag { text: plain(label), kind: "label", address: without.address() });
        }
        tags
    }
}

/// An option of a command with its value.
pub(crate) fn option(name: &str, value: &str) -> Vec<String> {
    // As a word of its own, such a value would be read as another option.
    if value.starts_with('-') {
        return vec![format!("--{name}={value}")];
    }
    vec![format!("--{name}"), value.to_owned()]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn change_of_one_filter_keeps_the_others() {
        let given =
            [("search", " a&b "), ("state", "failed"), ("label", "x=1"), ("label", "-y"), ("label", "x=1")];
        let given = given.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let filters = Filters::new(&Parameters(given.to_vec()));
        assert_eq!(filters.with_state("").address(), "/ui?search=a%26b&label=x%3D1&label=-y");
        assert_eq!(filters.with_label("-y"), filters);
        assert_eq!(filters.tags()[1].address, "/ui?search=a%26b&state=failed&label=-y");
        assert_eq!(filters.options().join(" "), "--search a&b --state failed --label x=1 --label=-y");
    }
}
