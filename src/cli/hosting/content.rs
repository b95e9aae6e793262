//! `grey cluster move-content`, and the keys with which a server reaches its bucket.

mod credential_process;

use std::path::Path;
use std::sync::Arc;

use grey_client::error::Error;
use grey_client::files::object_storage::Bucket;
use grey_client::files::object_storage::settings::{KeysFrom, Settings};
use grey_client::{NoticeKind, Reporter, outside, units};
use grey_hosting::BucketAccess;
use grey_node::blobs::{BucketKeys, KeySource};
use grey_node::config::ServerConfig;
use object_store::aws::AwsCredential;
use serde::Serialize;

use super::node_config::ServerArguments;
use crate::cli::output::Output;

/// Result of `grey cluster move-content`.
#[derive(Serialize)]
struct Moved {
    moved_blobs: u64,
    moved_bytes: u64,
    present_blobs: u64,
    damaged_blobs: u64,
}

/// The keys that the variables or the profile have now.
fn current_keys() -> Result<BucketKeys, String> {
    let settings = Settings::read(KeysFrom::ProfileOrProcess).map_err(|error| error.message)?;
    let credential = match (settings.credential, settings.process) {
        (Some(credential), _) => credential,
        (None, Some(command)) => return credential_process::run(&command),
        (None, None) => AwsCredential { key_id: String::new(), secret_key: String::new(), token: None },
    };
    Ok(BucketKeys { credential: Arc::new(credential), lifetime: None })
}

/// The way to the bucket of a server, if it has one.
pub(super) fn access(config: &ServerConfig) -> Result<Option<BucketAccess>, Error> {
    let Some(location) = &config.content_store else { return Ok(None) };
    let (settings, keys) = match config.content_credentials {
        None => (Settings::read(KeysFrom::ProfileOrProcess)?, KeySource::blocking(current_keys)),
        Some(provider) => {
            let settings = Settings::read(KeysFrom::Provider)?;
            let variable = |name: &str| {
                Some(std::env::var(name).ok()?.trim().to_owned()).filter(|value| !value.is_empty())
            };
            let keys =
                KeySource::of_provider(provider, settings.region.as_deref().unwrap_or("us-east-1"), variable);
            (settings, keys.map_err(Error::usage)?)
        }
    };
    let options = outside::object_storage().with_allow_http(settings.allow_http);
    Ok(Some(BucketAccess { place: Bucket::access(location, settings), options, keys }))
}

/// Moves the content of a stopped server into its bucket.
pub fn move_content(
    arguments: &ServerArguments,
    data_dir: Option<&Path>,
    output: &Output,
) -> Result<u8, Error> {
    let config = arguments.config(data_dir)?;
    let moved = grey_hosting::move_content(&config, access(&config)?)
        .map_err(|error| Error::failed(error.to_string()))?;
    if moved.damaged > 0 {
        output.notify(
            NoticeKind::DataLost,
            &format!("warning: {} damaged blob(s) were dropped; another server may have them", moved.damaged),
        );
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
