//! The wishes of a run, kept on this machine until its results have arrived, so that `grey attach` can finish it.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use grey_api::{Client, JobCreated, calls};
use grey_inputs::{read_bounded, remove_old_records};
use grey_proof::Digest;
use serde::{Deserialize, Serialize};

use crate::error::Error;
use crate::inside::ports::Mapping;
use crate::results::destination::Destination;
use crate::results::landing::{Handover, Landing};
use crate::system::{cache_directory, create_private_directory};
use crate::{NoticeKind, Reporter};

/// Enough for a project of some million files.
const MAX_BYTES: u64 = 1 << 30;

/// The wishes of the user for a task that a command follows.
#[derive(Default)]
pub struct Wishes {
    pub results: Option<Destination>,
    pub proof: Option<PathBuf>,
    pub view: View,
}

/// The way in which a task is shown.
#[derive(Default, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct View {
    pub ports: Vec<Mapping>,
    pub is_buffered: bool,
    pub resumes: bool,
    pub stop_grace_ms: u64,
}

impl Wishes {
    /// Whether `grey attach` does the same without a record.
    pub fn are_plain(&self) -> bool {
        self.results.is_none() && self.proof.is_none() && self.view == View::default()
    }
}

#[derive(Serialize, Deserialize)]
struct Stored {
    /// An absolute path, or the URL of a prefix.
    results: Option<OsString>,
    landing: Option<Handover>,
    proof: Option<OsString>,
    view: View,
}

/// The file for one task.
pub struct Record(PathBuf);

fn absolute(path: &Path) -> Result<OsString, Error> {
    let found = path.canonicalize().or_else(|_| std::path::absolute(path));
    found.map(PathBuf::into_os_string).map_err(|error| Error::io("find", path.display(), &error))
}

impl Record {
    pub async fn of(client: &Client, job: &str, task: &str) -> Result<Record, Error> {
        // Every cluster has a t1, and can have several addresses. The time of the submission tells their tasks apart.
        let created_at_ms = client.call(calls::get_job(job)).await?.created_at_ms;
        let name = Digest::of(format!("{task} {created_at_ms}").as_bytes()).to_string();
        let cache =
            cache_directory().ok_or_else(|| Error::failed("neither HOME nor XDG_CACHE_HOME is set"))?;
        Ok(Record(cache.join("runs").join(name)))
    }

    pub fn write(&self, Wishes { results, proof, view }: &Wishes) -> Result<(), Error> {
        let (results, landing) = match results {
            Some(Destination::Directory(landing, _)) => {
                (Some(absolute(landing.top())?), Some(landing.handover()))
            }
            other => (other.as_ref().map(|prefix| prefix.to_string().into()), None),
        };
        let stored = Stored {
            results,
            landing,
            proof: proof.as_deref().map(absolute).transpose()?,
            view: view.clone(),
        };
        if let Some(folder) = self.0.parent() {
            create_private_directory(folder)
                .map_err(|error| Error::io("create", folder.display(), &error))?;
            remove_old_records(folder);
        }
        let bytes = serde_json::to_vec(&stored).map_err(|error| Error::failed(error.to_string()))?;
        // A part of a record counts as none, so no run has to wait for the disk.
        std::fs::write(&self.0, bytes).map_err(|error| Error::io("write", self.0.display(), &error))
    }

    /// Without a usable record, there are no wishes, and nothing is written.
    pub fn read(&self) -> Result<Wishes, Error> {
        let stored =
            read_bounded(&self.0, MAX_BYTES).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
        let Some(Stored { results, landing, proof, view }) = stored else { return Ok(Wishes::default()) };
        let results = results.map(PathBuf::from).map(|place| match landing {
            Some(handover) => {
                Ok(Destination::Directory(Arc::new(Landing::continued(&place, handover)), PathBuf::new()))
            }
            None => Destination::of(&place),
        });
        Ok(Wishes { results: results.transpose()?, proof: proof.map(PathBuf::from), view })
    }

    /// A second fetch would bring back files that the user has removed or reverted since the first.
    pub fn remove(&self) {
        drop(std::fs::remove_file(&self.0));
    }
}

/// Keeps the wishes for `grey attach`. Every run does so, because its terminal can be closed.
pub async fn remember(
    client: &Client,
    created: &JobCreated,
    wishes: &Wishes,
    is_needed: bool,
    reporter: &dyn Reporter,
) -> Option<Record> {
    if wishes.are_plain() {
        return None;
    }
    let record = Record::of(client, &created.job, &created.first_task).await;
    let written = record.and_then(|record| record.write(wishes).map(|()| record));
    if is_needed && let Err(error) = &written {
        reporter.notify(
            NoticeKind::Failure,
            &format!("{}; so give --results and --port to `grey attach`", error.message),
        );
    }
    written.ok()
}
