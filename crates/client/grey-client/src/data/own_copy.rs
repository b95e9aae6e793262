//! Refuses a job if the user's copy of one of the project's data sets has other files than the tasks would get.
//!
//! The same command in a shell would read that copy, and give another result.

use std::collections::BTreeSet;
use std::path::Path;

use grey_api::{Client, DataVersion, calls};
use grey_files::{Exclusions, portable};
use grey_inputs::DataCopy;
use grey_taskfile::{DEFAULTS_FILE, DataInput};

use super::{Resolved, copy_at, name_of};
use crate::error::{Error, REFUSED};
use crate::{Progress, Reporter, harmless};

/// Whether a rule in `.greyignore` says that tasks do without the user's files at this place of the project.
fn is_excluded(project: &Path, place: &str) -> Result<bool, Error> {
    let mut rules = Exclusions::new(project);
    let mut directory = project.to_owned();
    for name in Path::new(place) {
        let path = directory.join(name);
        if rules
            .exclude(&directory, &portable(name.as_ref()), path.is_dir())
            .map_err(grey_inputs::Error::from)?
        {
            return Ok(true);
        }
        directory = path;
    }
    Ok(false)
}

fn refusal(
    copy: &DataCopy,
    place: &str,
    wanted: &DataVersion,
    versions: &[DataVersion],
) -> Result<Error, Error> {
    let place = harmless(place);
    let name = name_of(wanted);
    let mut found = format!("differs from {name}");
    let mut remedy = format!(
        "store your files with `grey data add {} {place}`, and name that version in {DEFAULTS_FILE}",
        harmless(&wanted.name)
    );
    let digests = Vec::from_iter(versions.iter().map(|version| version.digest.as_str()));
    let digest = copy.digest_among(&digests)?;
    if let Some(own) = versions.iter().find(|version| Some(version.digest.as_str()) == digest) {
        found = format!("has {} instead of {name}", name_of(own));
        remedy = format!("name {} in {DEFAULTS_FILE}, or run `grey data get`", name_of(own));
    }
    let error = Error::failed(format!("{place} {found}, which the tasks would get"));
    let hint = format!("{remedy}; if your copy does not matter, add the line `/{place}` to .greyignore");
    Ok(Error { exit_status: REFUSED, ..error }.hint(hint))
}

/// Fails unless the user has no copy of each data set that the project names, or a copy of the version that it names.
pub(crate) async fn must_match(
    data: &[DataInput],
    resolved: &Resolved,
    tenant: Option<&str>,
    client: &Client,
    reporter: &dyn Reporter,
) -> Result<(), Error> {
    let mut seen = BTreeSet::new();
    for input in data {
        let Some(project) = &input.project else { continue };
        let Some(wanted) = resolved.get(&input.name) else { continue };
        if !seen.insert(&input.place) || is_excluded(project, &input.place)? {
            continue;
        }
        let copy = copy_at(&project.join(&input.place)).allowing_litter();
        let is_equal = || Ok::<_, Error>(copy.is_missing()? || copy.is_one_of(&[&wanted.digest])?);
        if !reporter.during_blocking("reading your copy of a data set", is_equal)? {
            let versions =
                client.call(calls::list_data_versions(&wanted.name).tenant(tenant)).await?.versions;
            return Err(refusal(&copy, &input.place, wanted, &versions)?);
        }
    }
    Ok(())
}
