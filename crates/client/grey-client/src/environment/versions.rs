//! Remembers the versions of unpinned requirements on the user's machine, as a virtual environment would. The cluster's
//! cache cannot: its keys change with isolation and quotas, and its results expire.

use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use grey_environment::Report;
use grey_environment::installed::Versions;
use grey_inputs::{read_bounded, remove_old_records};
use grey_io::atomic_file::write_cached;
use grey_proof::{Digest, DigestBuilder};
use serde::{Deserialize, Serialize};

use super::builder::{MAX_READ_BYTES, Mode};
use crate::clock::wall_ms;
use crate::system::cache_directory;

/// A file in the user's cache. Without it, the next command prints the versions that it gets, so errors are ignored.
pub(super) struct Record(Option<PathBuf>);

impl Record {
    pub(super) fn new(path: &Path, subject: &str) -> Record {
        let mut name = DigestBuilder::domain("grey/versions/v1");
        name.field(path.as_os_str().as_encoded_bytes());
        name.field(subject.as_bytes());
        Record(cache_directory().map(|cache| cache.join("versions").join(name.finish().to_string())))
    }

    pub(super) fn of_resolution(project: &Path, requirements: Digest) -> Record {
        Record::new(project, &requirements.to_string())
    }

    pub(super) fn of_python(source: &Path) -> Record {
        Record::new(source, "python")
    }

    pub(super) fn read(&self) -> Option<Vec<u8>> {
        let file = self.0.as_ref()?;
        // A record that is in use never expires.
        let now = UNIX_EPOCH + Duration::from_millis(wall_ms());
        drop(std::fs::File::options().write(true).open(file).and_then(|open| open.set_modified(now)));
        read_bounded(file, MAX_READ_BYTES).ok().filter(|bytes| !bytes.is_empty())
    }

    pub(super) fn write(&self, bytes: &[u8]) {
        let Some((file, folder)) = self.0.as_ref().and_then(|file| Some((file, file.parent()?))) else {
            return;
        };
        remove_old_records(folder);
        drop(std::fs::create_dir_all(folder).and_then(|()| write_cached(file, bytes)));
    }
}

/// The installed versions that a build prefers. They stay as they are until the user has another version of a package that
/// the build has resolved, so that installing an unrelated one builds nothing.
pub(super) struct Preferences {
    record: Record,
    pub(super) versions: Option<Versions>,
}

#[derive(Serialize, Deserialize)]
struct Preferred {
    versions: Option<Versions>,
    /// The packages that the build has resolved with them, as `name==version`.
    resolved: Vec<String>,
}

/// The name and the version in `name==version`. The commit of a repository can follow.
fn name_and_version(package: &str) -> (&str, &str) {
    package.split('@').next().and_then(|start| start.split_once("==")).unwrap_or_default()
}

impl Preferences {
    /// `installed` has the versions of the user's environment, if there is one.
    pub(super) fn choose(
        project: &Path,
        requirements: Digest,
        installed: Option<&Versions>,
        mode: Mode,
    ) -> Preferences {
        let record = Record::new(project, &format!("preferences {requirements}"));
        let earlier = record.read().and_then(|bytes| serde_json::from_slice::<Preferred>(&bytes).ok());
        let still_holds = |earlier: &Preferred| {
            earlier.resolved.iter().map(|package| name_and_version(package)).all(|(name, resolved)| {
                let preferred = earlier.versions.as_ref().and_then(|versions| versions.of(name));
                let own = installed.and_then(|installed| installed.of(name));
                own.is_none() || own == Some(resolved) || own == preferred
            })
        };
        let versions = match earlier {
            Some(earlier) if mode != Mode::Refresh && still_holds(&earlier) => earlier.versions,
            _ => installed.filter(|installed| **installed != Versions::default()).cloned(),
        };
        Preferences { record, versions }
    }

    pub(super) fn remember(&self, report: &Report) {
        let preferred = Preferred { versions: self.versions.clone(), resolved: report.resolved.clone() };
        let bytes = serde_json::to_vec(&preferred).unwrap_or_default();
        if (self.versions.is_some() || !report.resolved.is_empty())
            && self.record.read().as_ref() != Some(&bytes)
        {
            self.record.write(&bytes);
        }
    }

    /// Whether a package such as `six==1.17.0` has the preferred version.
    pub(super) fn has(&self, package: &str) -> bool {
        let (name, version) = name_and_version(package);
        self.versions.as_ref().is_some_and(|versions| versions.of(name) == Some(version))
    }
}

/// Records the versions that the user gets for a file of requirements, and returns whether the last ones differ.
pub(super) fn have_changed(file: &Path, versions: &[String]) -> bool {
    let (record, text) = (Record::new(file, "shown"), versions.join(" "));
    let is_new = record.read().unwrap_or_default() != text.as_bytes();
    if is_new {
        record.write(text.as_bytes());
    }
    is_new
}
