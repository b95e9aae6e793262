//! The choices for an environment that its files do not make.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::recipe::Selection;

/// The user's choices for an environment.
#[derive(Clone, Debug, Default)]
pub struct Choices {
    /// The optional dependencies.
    pub selection: Selection,
    /// The version of Python.
    pub python: Option<String>,
    /// How uv chooses among indexes.
    pub index_strategy: Option<String>,
    /// The versions of the tools.
    pub tools: BTreeMap<String, String>,
    /// The Python of the last build.
    pub earlier: Option<EarlierPython>,
    /// The minor version of Python in the user's environment.
    pub installed_python: Option<String>,
}

/// The versions of Python that a build has asked for, and the one that it got.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct EarlierPython {
    /// As in [`crate::Plan::pythons`].
    pub asked: Vec<String>,
    /// As in the report.
    pub version: String,
}

impl EarlierPython {
    /// Whether it has the same requirement, and the minor version that is now preferred, if any.
    pub(crate) fn suits(&self, pythons: &[String]) -> bool {
        let minor = Vec::from_iter(self.version.split('.').take(2)).join(".");
        pythons.split_last().is_some_and(|(required, preferred)| {
            self.asked.last() == Some(required)
                && preferred.iter().all(|preferred| preferred.starts_with(&format!("=={minor}.*,")))
        })
    }
}
