//! Chooses the earlier build from which a build of packages takes those that have not changed.
//!
//! That build is an input like any other, and only the user's own machine remembers it. So nobody gets a package from a
//! build that they have not used themselves.

use std::path::Path;

use grey_api::{BlobQuery, TaskResult, calls};
use grey_directory::Index;
use grey_environment::{Content, LAYER_INDEX, PARTS_FILE, Step};
use grey_proof::Digest;
use serde::{Deserialize, Serialize};

use super::builder::{Builder, Mode, output_of, with_resolution};
use super::versions::Record;
use crate::error::Error;

/// An earlier build.
#[derive(Clone, Serialize, Deserialize)]
struct Earlier {
    /// The digest and the size of its [`PARTS_FILE`].
    summary: (Digest, u64),
    /// The parts that the cluster must still have.
    parts: Vec<String>,
}

impl Earlier {
    fn of(record: &Record) -> Option<Earlier> {
        serde_json::from_slice(&record.read()?).ok()
    }

    fn write(&self, record: &Record) {
        record.write(&serde_json::to_vec(self).unwrap_or_default());
    }

    fn content(&self) -> Content {
        Content::Stored(self.summary.0, self.summary.1)
    }

    /// Its parts expire, and `grey environment prune` deletes them.
    async fn is_stored(&self, builder: &Builder<'_>) -> Result<bool, Error> {
        let mut digests = self.parts.clone();
        digests.push(self.summary.0.to_string());
        let query = BlobQuery { digests };
        Ok(builder.site.client.call(calls::list_missing_blobs(&query)).await?.missing.is_empty())
    }
}

/// The build of the packages of one source.
pub(super) struct PackageBuild<'a> {
    step: &'a Step,
    /// The versions that it must choose.
    resolution: Option<&'a [u8]>,
    /// A verdict vouches only for a build that has installed everything itself, so declared work gets such a one.
    is_for_command: bool,
    /// The build that the user has had last.
    latest: Record,
    /// The one from which the build of these requirements has taken packages.
    taken_from: Record,
    earlier: Option<Earlier>,
}

impl<'a> PackageBuild<'a> {
    /// `requirements` identifies the inputs of `step`.
    pub(super) fn new(
        builder: &Builder<'_>,
        source: &Path,
        (step, requirements): (&'a Step, Digest),
        resolution: Option<&'a [u8]>,
        is_for_command: bool,
    ) -> PackageBuild<'a> {
        let placement = &builder.placement;
        let site = builder.site;
        // Packages that were built from their sources depend on these.
        let machine = serde_json::json!([site.target.is_local(), site.tenant, placement]);
        let latest = Record::new(source, &format!("latest parts {machine}"));
        let taken_from = Record::new(source, &format!("earlier parts {machine} {requirements}"));
        PackageBuild { step, resolution, is_for_command, latest, taken_from, earlier: None }
    }

    /// Whether the result has packages of an earlier build.
    pub(super) fn takes_earlier_parts(&self) -> bool {
        self.earlier.is_some()
    }

    /// The result of the step, which may be a failure.
    pub(super) async fn run(&mut self, builder: &mut Builder<'_>) -> Result<TaskResult, Error> {
        let takes_parts = builder.site.has_command_level;
        if builder.site.mode != Mode::Refresh {
            if let Some(result) = self.find(builder).await? {
                return Ok(result);
            }
            if takes_parts && self.is_for_command && builder.site.mode == Mode::Build {
                self.earlier = self.stored(&self.latest, builder).await?;
            }
        }
        let earlier = self.earlier.as_ref().map(Earlier::content);
        let step = if takes_parts { self.step.in_parts(earlier) } else { self.step.clone() };
        builder.run(&with_resolution(&step, self.resolution)).await
    }

    async fn find(&mut self, builder: &mut Builder<'_>) -> Result<Option<TaskResult>, Error> {
        if builder.site.has_command_level {
            if self.is_for_command
                && let Some(earlier) = self.stored(&self.taken_from, builder).await?
            {
                let step = self.step.in_parts(Some(earlier.content()));
                if let Some(result) = builder.find(&step, self.resolution).await? {
                    self.earlier = Some(earlier);
                    return Ok(Some(result));
                }
            }
            if let Some(result) = builder.find(&self.step.in_parts(None), self.resolution).await? {
                return Ok(Some(result));
            }
        }
        // The cached results of tasks depend on a whole layer that they have had.
        builder.find(self.step, self.resolution).await
    }

    async fn stored(&self, record: &Record, builder: &Builder<'_>) -> Result<Option<Earlier>, Error> {
        let Some(earlier) = Earlier::of(record) else { return Ok(None) };
        Ok(earlier.is_stored(builder).await?.then_some(earlier))
    }

    /// Lets later commands find a successful build, and take packages from it.
    pub(super) async fn remember(&self, builder: &Builder<'_>, result: &TaskResult) -> Result<(), Error> {
        let Some(file) = output_of(result, PARTS_FILE) else { return Ok(()) };
        let Ok(digest) = file.digest.parse() else { return Ok(()) };
        let summary = (digest, file.size_bytes);
        let parts = match Earlier::of(&self.latest) {
            Some(latest) if latest.summary == summary => latest.parts,
            _ => {
                let index = builder.read(result, LAYER_INDEX).await?.unwrap_or_default();
                let index = Index::decode(&index).map_err(|error| {
                    Error::failed(format!("`{LAYER_INDEX}` of {} is damaged: {error}", result.task))
                })?;
                let parts = Vec::from_iter(index.blobs().map(|part| part.digest.to_string()));
                Earlier { summary, parts: parts.clone() }.write(&self.latest);
                parts
            }
        };
        match &self.earlier {
            Some(earlier) if builder.builds > 0 => {
                Earlier { summary: earlier.summary, parts }.write(&self.taken_from);
            }
            None if builder.site.mode == Mode::Refresh => self.taken_from.write(&[]),
            _ => {}
        }
        Ok(())
    }
}
