//! Tasks with the facts by which experiments are compared.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::TaskStatus;

/// The jobs whose tasks a client compares.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RunsRequest {
    /// Jobs such as `j7`.
    #[schema(min_items = 1, max_items = 1_000)]
    pub jobs: Vec<String>,
    /// Patterns of further output files with metrics. Each matches the end of a path.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(max_items = 16)]
    pub metrics: Vec<String>,
    /// The `next` of the previous page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cursor: Option<String>,
}

impl RunsRequest {
    /// The most jobs of a request.
    pub const MAX_JOBS: usize = 1_000;
}

/// A page of runs, lowest task first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RunList {
    /// The runs.
    pub runs: Vec<Run>,
    /// Give it as `cursor` to see the next page; absent on the last one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

/// A task with its metrics. They are read from its output files, which its worker has signed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Run {
    /// The task.
    pub task: TaskStatus,
    /// The commit that its job has recorded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit: Option<String>,
    /// Whether the files of its job differed from that commit.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub differs_from_commit: bool,
    /// Its variables, without credentials and those that describe a machine. A caller who may not submit gets none.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub variables: BTreeMap<String, String>,
    /// The versions of its job's data sets, by their names.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub data: BTreeMap<String, String>,
    /// Its metrics, in the order of their files.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub metrics: Vec<Metric>,
    /// A sentence for each file of metrics that could not be read.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<String>,
    /// For a task without metrics: the last line of its standard output. It begins with `…` if there was more.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub output: Option<String>,
}

/// A number that a task has written.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Metric {
    /// Its keys, joined by dots.
    pub name: String,
    /// A number as JSON spells it, or `NaN`, `Infinity` or `-Infinity`.
    pub value: String,
}
