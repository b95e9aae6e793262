//! The stages of a pipeline that run from some stages on, or up to some. Submissions and reruns choose alike.

use std::collections::{BTreeMap, BTreeSet};

use grey_io::suggest::closest_match;

/// The most stages that an error lists.
const MAX_LISTED: usize = 20;

/// The reason why a range has no stages.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum StageRangeError {
    #[error("no stage has the name `{name}`; {advice}")]
    Unknown { name: String, advice: String },
    #[error("`{until}` does not depend on `{from}`, so no stage lies between them")]
    Empty { from: String, until: String },
}

/// Without names, an end of the range is open.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StageRange {
    pub from: Vec<String>,
    pub until: Vec<String>,
}

type Graph<'a> = BTreeMap<&'a String, Vec<&'a String>>;

/// These names, and all to which the graph leads from them.
fn reachable<'a>(starts: &'a [String], graph: &Graph<'a>) -> BTreeSet<&'a String> {
    let mut found = BTreeSet::new();
    let mut open = Vec::from_iter(starts);
    while let Some(name) = open.pop() {
        if found.insert(name) {
            open.extend(graph.get(name).into_iter().flatten());
        }
    }
    found
}

impl StageRange {
    pub fn is_everything(&self) -> bool {
        self.from.is_empty() && self.until.is_empty()
    }

    /// The names of its stages. `awaited` has each stage of the job with the names that it waits for.
    ///
    /// # Errors
    /// A name is unknown, or the range is empty.
    pub fn select(
        &self,
        awaited: &BTreeMap<String, BTreeSet<String>>,
    ) -> Result<BTreeSet<String>, StageRangeError> {
        if let Some(name) = self.from.iter().chain(&self.until).find(|name| !awaited.contains_key(*name)) {
            let known = awaited.keys().map(String::as_str).filter(|name| !name.is_empty());
            let listed = Vec::from_iter(known.clone().take(MAX_LISTED)).join(", ");
            let advice = match closest_match(name, known) {
                Some(near) => format!("did you mean `{near}`?"),
                None if listed.is_empty() => "the tasks have no names".to_owned(),
                None => format!("the stages are {listed}"),
            };
            return Err(StageRangeError::Unknown { name: name.clone(), advice });
        }
        let mut earlier = Graph::new();
        let mut later = Graph::new();
        for (name, others) in awaited {
            for other in others {
                earlier.entry(name).or_default().push(other);
                later.entry(other).or_default().push(name);
            }
        }
        let downstream = reachable(&self.from, &later);
        let upstream = reachable(&self.until, &earlier);
        let mut selected = BTreeSet::new();
        for name in awaited.keys() {
            let has_begun = self.from.is_empty() || downstream.contains(name);
            if has_begun && (self.until.is_empty() || upstream.contains(name)) {
                selected.insert(name.clone());
            }
        }
        if selected.is_empty() && !self.is_everything() {
            return Err(StageRangeError::Empty { from: self.from.join(", "), until: self.until.join(", ") });
        }
        Ok(selected)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn selected(from: &str, until: &str) -> String {
        let words = |text: &str| Vec::from_iter(text.split_whitespace().map(str::to_owned));
        let stages = [("data", ""), ("fit", "data"), ("plot", "data"), ("test", "fit j7/old")];
        let awaited = stages.map(|(name, others)| (name.to_owned(), BTreeSet::from_iter(words(others))));
        match (StageRange { from: words(from), until: words(until) }).select(&awaited.into()) {
            Ok(names) => Vec::from_iter(names).join(" "),
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn range_follows_dependencies_and_not_the_order_of_the_file() {
        assert_eq!(selected("", ""), "data fit plot test");
        assert_eq!(selected("fit", ""), "fit test");
        assert_eq!(selected("", "test"), "data fit test");
        assert_eq!(selected("fit", "fit"), "fit");
        assert_eq!(selected("fit plot", "test plot"), "fit plot test");
        assert_eq!(
            selected("plot", "test"),
            "`test` does not depend on `plot`, so no stage lies between them"
        );
        assert_eq!(selected("", "tests"), "no stage has the name `tests`; did you mean `test`?");
    }
}
