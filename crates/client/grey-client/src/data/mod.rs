//! Data sets: storing a version, fetching one, and giving them to the tasks of a job.

mod fetch;
mod of_job;
pub(crate) mod own_copy;

use std::path::Path;

pub use fetch::{Fetched, fetch};
use grey_api::{Client, DataAdded, DataRequest, DataVersion, calls};
use grey_inputs::{DataCopy, DataFiles};
pub use grey_request::DataName;
pub use of_job::{Resolved, data_line, describe, resolve};

use crate::error::Error;
use crate::files::local_inputs::Reading;
use crate::files::object_storage::must_be_local;
use crate::files::upload;
use crate::system::cache_directory;
use crate::units::shown_size;
use crate::{Progress, Reporter};

/// The name of a version, such as `mnist@3`.
pub fn name_of(version: &DataVersion) -> String {
    crate::harmless(&format!("{}@{}", version.name, version.version))
}

/// The number and the size of a version's files.
pub fn size_of(version: &DataVersion) -> String {
    format!("{} file(s) with {}", version.directory.files, shown_size(version.directory.size_bytes))
}

/// The copy of a data set at a path of this machine.
fn copy_at(path: &Path) -> DataCopy {
    DataCopy::new(path, cache_directory().map(|cache| cache.join("digests")))
}

/// Stores a directory or a file of this machine as the next version of a data set. It uploads only what the cluster lacks.
pub async fn add(
    client: &Client,
    tenant: Option<&str>,
    name: &str,
    path: &Path,
    reading: Reading,
    reporter: &dyn Reporter,
) -> Result<DataAdded, Error> {
    must_be_local(path)
        .map_err(|error| error.hint("let a task download it, and name its result with --from"))?;
    let mut inputs = reading.inputs(None, reporter);
    let mut request = DataRequest { name: name.to_owned(), ..DataRequest::default() };
    match reporter.during_blocking("reading the files", || inputs.add_data(path))? {
        DataFiles::Directory(directory) => request.directory = Some(directory),
        DataFiles::File(file) => request.file = Some(file),
    }
    client.act_for(tenant);
    upload::send(&inputs, client, reporter).await?;
    let add = async || Ok(client.call(calls::add_data_version(&request).tenant(tenant)).await?);
    upload::resending(&inputs, client, reporter, add).await
}
