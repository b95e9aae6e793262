//! Packs the environment that is installed on this machine, so that workers need no network.
//!
//! The first layer has the environment with its Python. The second one has the files of editable packages that tasks do
//! not get with their project. These change often, and the first layer then stays as it is.

mod activation;
mod editables;
mod error;
mod layer;
mod listing;
mod prefix;
mod relocation;

use std::path::PathBuf;

pub use error::LocalError;
pub use layer::Layer;
pub(crate) use listing::name_of;

use prefix::Prefix;

#[derive(Debug, Clone, Default)]
pub struct Settings {
    /// Unless an environment is active, it is sought from this directory upwards.
    pub directory: PathBuf,
    /// The directory that tasks get as the root of their inputs.
    pub project: Option<PathBuf>,
    /// The directory that remembers digests between commands.
    pub records: Option<PathBuf>,
    /// Whether layers are packed although their digests are remembered.
    pub rehashes: bool,
}

/// An environment whose files are listed, but not read.
#[derive(Debug)]
pub struct Local {
    pub prefix: PathBuf,
    /// Such as `3.12`. Empty for a conda environment without Python.
    pub python_version: String,
    pub layers: Vec<Layer>,
    pub remarks: Vec<String>,
}

/// The active environment, or else that of the project.
///
/// # Errors
/// There is none, it cannot be read, or it would not work on a worker.
pub fn find(settings: &Settings) -> Result<Local, LocalError> {
    if !cfg!(target_os = "linux") {
        return Err(LocalError::Platform(std::env::consts::OS));
    }
    let prefix = Prefix::find(&settings.directory)?;
    let mut packages = prefix.contents()?;
    let (editable, remarks) = editables::redirect(&mut packages, &prefix.root, settings.project.as_deref())?;
    let layer = |name, contents| Layer::new(name, contents, settings.records.clone(), settings.rehashes);
    let mut layers = vec![layer("packages", packages)];
    if !editable.listing.entries.is_empty() {
        layers.push(layer("editable packages", editable));
    }
    Ok(Local { python_version: prefix.version, prefix: prefix.root, layers, remarks })
}
