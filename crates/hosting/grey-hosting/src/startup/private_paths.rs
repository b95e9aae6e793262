//! Tells the workers of this Unix account where a node keeps its files, so that they hide them from separated tasks.

use std::path::Path;

use grey_node::config::{BackupPlace, ServerConfig};

/// Registers a file or directory. A failure is no reason to stop, because most accounts run no worker for strangers.
pub fn keep_from_tasks(path: &Path) {
    if let Err(error) = grey_exec::register_private_path(path) {
        tracing::warn!(
            path = %path.display(),
            %error,
            "other workers of this Unix user are not told to hide this path from tasks; add it to their `hide`"
        );
    }
}

pub(crate) fn keep_server_from_tasks(config: &ServerConfig) {
    keep_from_tasks(&config.data_dir);
    if let Some(BackupPlace::Directory(directory)) = config.backup.as_ref().map(|backup| &backup.to) {
        keep_from_tasks(directory);
    }
    if let Some(file) = &config.secrets_key_file {
        keep_from_tasks(file);
    }
}
