//! The data sets of a job: their files in its request, and their names in its labels.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use grey_api::{Client, DataVersion, DirectoryRequest, InputRequest, JobRequest, calls};
use grey_request::{DATA_LABEL_PREFIX, DATA_PREFIX, DataName};
use grey_taskfile::{DataInput, Prepared};

use super::{name_of, size_of};
use crate::connection::session::{Target, connect};
use crate::error::Error;
use crate::files::commit::MAX_OTHER_LABELS;
use crate::system::block_on;
use crate::{NoticeKind, Reporter};

/// The version that each name has stood for.
pub type Resolved = BTreeMap<DataName, DataVersion>;

/// Asks for each name once, so that all tasks get the same version.
async fn look_up(data: &[DataInput], tenant: Option<&str>, client: &Client) -> Result<Resolved, Error> {
    let mut resolved = Resolved::new();
    for name in BTreeSet::from_iter(data.iter().map(|input| &input.name)) {
        let version = match client.call(calls::get_data_version(&name.to_string()).tenant(tenant)).await {
            Ok(version) => version,
            Err(error) if Path::new(&format!("{DATA_PREFIX}{name}")).exists() => {
                return Err(
                    Error::from(error).hint(format!("the file of that name is `./{DATA_PREFIX}{name}`"))
                );
            }
            Err(error) => return Err(error.into()),
        };
        resolved.insert(name.clone(), version);
    }
    Ok(resolved)
}

/// Gives the tasks of a job the files of their data sets, and labels it with the versions.
pub async fn resolve(
    data: &[DataInput],
    job: &mut JobRequest,
    client: &Client,
    reporter: &dyn Reporter,
) -> Result<Resolved, Error> {
    let resolved = look_up(data, job.tenant.as_deref(), client).await?;
    for input in data {
        let Some(task) = job.tasks.get_mut(input.task) else { continue };
        let Some(version) = resolved.get(&input.name) else { continue };
        // They come last and have no times. The user's own copy then has no part in the cache key.
        let path = input.place.clone();
        match version.file.clone() {
            Some(file) => task.inputs.push(InputRequest { path, ..file }),
            None => task.directories.push(DirectoryRequest { path, ..version.directory.clone() }),
        }
    }
    let mut numbers: BTreeMap<&str, BTreeSet<u32>> = BTreeMap::new();
    for (name, version) in &resolved {
        numbers.entry(&name.name).or_default().insert(version.version);
        if name.version.is_none() {
            reporter.note(&format!("{DATA_PREFIX}{name} is {}", name_of(version)));
        }
    }
    for (name, numbers) in numbers {
        let value = Vec::from_iter(numbers.iter().map(u32::to_string)).join(" ");
        if job.labels.len() < MAX_OTHER_LABELS && value.len() <= grey_request::limits::NAME_BYTES {
            job.labels.insert(format!("{DATA_LABEL_PREFIX}{name}"), value);
        } else {
            let text = format!("the job has no room for a label with its version of the data set {name}");
            reporter.notify(NoticeKind::WeakEvidence, &text);
        }
    }
    Ok(resolved)
}

/// Tells the versions that a job would get. It asks the cluster only if the job has data sets.
pub fn describe(prepared: &Prepared, target: &Target, reporter: &dyn Reporter) -> Result<(), Error> {
    if prepared.data.is_empty() {
        return Ok(());
    }
    let tenant = prepared.request.tenant.clone().or_else(|| target.tenant());
    let resolved = block_on(async {
        let client = connect(target, reporter).await?;
        client.act_for(tenant.as_deref());
        look_up(&prepared.data, tenant.as_deref(), &client).await
    })?;
    for (name, version) in &resolved {
        let text = format!(
            "{DATA_PREFIX}{name} is {}: {}, which the cluster has",
            name_of(version),
            size_of(version)
        );
        reporter.note(&text);
    }
    Ok(())
}

/// The line about the data sets in a job's status; empty without any.
pub fn data_line(labels: &BTreeMap<String, String>) -> String {
    let names = Vec::from_iter(DataName::of_labels(labels).iter().map(DataName::to_string));
    match &names[..] {
        [] => String::new(),
        [one] => format!("its data set is {one}\n"),
        several => format!("its data sets are {}\n", several.join(", ")),
    }
}
