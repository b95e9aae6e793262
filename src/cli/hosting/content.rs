//! `grey cluster move-content`, and the keys with which a server reaches its bucket.

use std::path::Path;

use grey_node::BucketAccess;
use grey_node::config::ServerConfig;
use serde::Serialize;

use super::node_config::ServerArguments;
use crate::cli::error::CliError;
use crate::cli::files::object_storage::Bucket;
use crate::cli::output::Output;
use crate::cli::units;

/// Result of `grey cluster move-content`.
#[derive(Serialize)]
struct Moved {
    moved_blobs: u64,
    moved_bytes: u64,
    present_blobs: u64,
    damaged_blobs: u64,
}

/// The way to the bucket of a server, if it has one.
pub(super) fn access(config: &ServerConfig) -> Result<Option<BucketAccess>, CliError> {
    config.content_store.as_ref().map(Bucket::access).transpose()
}

/// Moves the content of a stopped server into its bucket.
pub fn move_content(
    arguments: &ServerArguments,
    data_dir: Option<&Path>,
    output: &Output,
) -> Result<u8, CliError> {
    let config = arguments.config(data_dir)?;
    let moved = grey_node::move_content(&config, access(&config)?)
        .map_err(|error| CliError::failed(error.to_string()))?;
    if moved.damaged > 0 {
        output.line_on_stderr(&format!(
            "warning: {} damaged blob(s) were dropped; another server may have them",
            moved.damaged
        ));
    }
    output.note("repeat this on every server before you start one");
    let result = Moved {
        moved_blobs: moved.blobs,
        moved_bytes: moved.bytes,
        present_blobs: moved.present,
        damaged_blobs: moved.damaged,
    };
    output.result(&result, || {
        format!(
            "moved {} blob(s), {}; the bucket had {} already\n",
            moved.blobs,
            units::shown_size(moved.bytes),
            moved.present
        )
    })?;
    Ok(0)
}
