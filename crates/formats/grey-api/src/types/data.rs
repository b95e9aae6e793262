//! Data sets: files that a tenant keeps under a name.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{DirectoryRequest, InputRequest};

/// The files for the next version of a data set: exactly one of `directory`, `file` and `from`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DataRequest {
    /// The name of the data set.
    #[schema(pattern = "^[A-Za-z0-9][A-Za-z0-9_.-]{0,99}$")]
    pub name: String,
    /// A directory whose blobs were uploaded. Its `path` is empty.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub directory: Option<DirectoryRequest>,
    /// A file that was uploaded. Its `path` is its name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub file: Option<InputRequest>,
    /// The output files of a finished job, such as `j7`, or of one of its stages, such as `j7/download`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// With `from`: only this directory or file among the output files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
}

/// A version of a data set.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DataVersion {
    /// The name of the data set.
    pub name: String,
    /// The number of the version, from 1. It never stands for other files.
    pub version: u32,
    /// The digest that proofs have: that of `file` if there is one, and otherwise that of `directory`.
    #[schema(pattern = "^[0-9a-f]{64}$")]
    pub digest: String,
    /// Its files. For a task, set its `path`, and add it to `directories`.
    pub directory: DirectoryRequest,
    /// The file of a data set that is a single file. For a task, set its `path`, and add it to `inputs` instead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub file: Option<InputRequest>,
    /// The result that it names, such as `j7/download`. Absent for an upload.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// The name of the token that added it.
    pub added_by: String,
    /// The time at which it was added, in milliseconds since 1970.
    pub added_at_ms: u64,
}

/// The latest version of a data set, after a request to add one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DataAdded {
    /// The version that has the files.
    pub latest: DataVersion,
    /// False if it had them before the request.
    pub is_new: bool,
}

/// Versions of data sets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DataList {
    /// By name, and then oldest first.
    pub versions: Vec<DataVersion>,
}
