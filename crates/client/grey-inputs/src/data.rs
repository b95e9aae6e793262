//! The local files of data sets: those that become a version, and copies that are compared with one.

use std::path::{Path, PathBuf};

use grey_api::{DirectoryRequest, InputRequest};
use grey_files::{Found, Purpose, is_of_file_manager};
use grey_proof::provenance::ListedEntry;

use crate::comparison::{Comparison, compare};
use crate::content::Inputs;
use crate::directories::{blob_of, scan};
use crate::error::Error;
use crate::local::{Local, LocalSettings, Previewed};
use crate::part::ProjectPart;
use crate::reading::unreadable;
use crate::used::SentDirectory;

/// The files by which Git keeps a directory that is empty in a clone.
pub const PLACEHOLDERS: [&str; 2] = [".gitignore", ".gitkeep"];
/// The directory at the top of a copy in which the files of a fetch arrive. It is never a part of the copy.
pub const STAGING: &str = ".grey-part";

/// A directory without its staging directory, and without these other entries at its top.
fn without(top: &Path, purpose: Purpose, others: &[&str]) -> SentDirectory {
    let replaced = others.iter().chain([&STAGING]).map(|name| (*name).to_owned()).collect();
    SentDirectory { top: top.to_owned(), purpose, part: ProjectPart { replaced, ..ProjectPart::default() } }
}

/// The files of a new version.
pub enum DataFiles {
    Directory(DirectoryRequest),
    File(InputRequest),
}

impl Inputs {
    /// Reads a directory with its ignored files, or a single file, as a version of a data set.
    pub fn add_data(&mut self, path: &Path) -> Result<DataFiles, Error> {
        Inputs::must_exist(path)?;
        if !path.is_dir() {
            self.add(path, &Inputs::last_name(path)?)?;
            let file = self.files.pop().ok_or_else(|| Error::failed("a file has given no input"))?;
            return Ok(DataFiles::File(file));
        }
        self.add_directory(without(path, Purpose::Input, &[]), Path::new(""))?;
        let directory =
            self.directories.pop().ok_or_else(|| Error::failed("a directory has given no input"))?;
        let shown = path.display();
        if let Some(secret) = self.undecided_secrets().values().flatten().next() {
            let name = &secret.shown;
            return Err(Error::usage(format!(
                "`{name}` in {shown} looks like a secret, and the whole tenant could read it"
            ))
            .hint(format!(
                "move it away, or write `/{name}` into a .greyignore in {shown}; `!/{name}` there stores it"
            )));
        }
        let remarks = self.take_remarks();
        let lost = remarks.iter().find(|remark| {
            remark.leads_outside() || matches!(remark, grey_files::Remark::LinkLeftOut { .. })
        });
        if let Some(remark) = lost {
            return Err(Error::usage(remark.to_string())
                .hint("a data set must have all of its files; remove the symlink"));
        }
        if directory.files == 0 {
            return Err(Error::usage(format!("{shown} has no files")));
        }
        Ok(DataFiles::Directory(directory))
    }

    /// Lists a data set that a task would get at `place`, if this is a preview.
    pub fn preview_data(&self, place: &str, name: String) {
        self.local.note_preview(|| Previewed {
            target: Some(name),
            ..Previewed::new(Path::new(place), "data", None)
        });
    }
}

/// A path that may have a copy of a data set.
pub struct DataCopy {
    path: PathBuf,
    local: Local,
    allows_litter: bool,
}

impl DataCopy {
    /// Without a `digest_cache`, it reads every file.
    pub fn new(path: &Path, digest_cache: Option<PathBuf>) -> DataCopy {
        DataCopy {
            path: path.to_owned(),
            local: Local::new(LocalSettings { digest_cache, ..LocalSettings::default() }),
            allows_litter: false,
        }
    }

    /// Lets it have a version although tools have left caches and litter in it. Nothing may replace such a copy.
    pub fn allowing_litter(self) -> DataCopy {
        DataCopy { allows_litter: true, ..self }
    }

    /// Whether nothing is there, or a directory without files, as in a fresh clone.
    pub fn is_missing(&self) -> Result<bool, Error> {
        if !self.path.is_dir() {
            return Ok(self.path.symlink_metadata().is_err());
        }
        let mut has_files = false;
        let mut reading = without(&self.path, Purpose::Results, &PLACEHOLDERS);
        reading.part.lacks_litter = self.allows_litter;
        self.local.walk(&reading, |entry| {
            let name = entry.local.file_name().unwrap_or_default();
            has_files |=
                !matches!(entry.found, Found::Directory) && !is_of_file_manager(name.as_encoded_bytes());
            Ok(())
        })?;
        Ok(!has_files)
    }

    /// Whether it has one of these digests.
    pub fn is_one_of(&self, digests: &[&str]) -> Result<bool, Error> {
        Ok(self.digest_among(digests)?.is_some())
    }

    /// The one of these digests that it has. A symlink may count as itself or as its target, and placeholders may be extra.
    pub fn digest_among<'a>(&self, digests: &[&'a str]) -> Result<Option<&'a str>, Error> {
        let find = |own: String| digests.iter().copied().find(|digest| *digest == own);
        let facts = self.path.metadata().map_err(|error| unreadable(&self.path, &error))?;
        if facts.is_file() {
            let digest = blob_of(&self.path, &facts, &self.local.digest_cache)?.digest;
            return Ok(find(digest.to_string()));
        }
        if !facts.is_dir() {
            return Ok(None);
        }
        let mut readings = Vec::new();
        for purpose in [Purpose::Input, Purpose::Results] {
            readings.push(without(&self.path, purpose, &[]));
            if PLACEHOLDERS.iter().any(|name| self.path.join(name).exists()) {
                readings.push(without(&self.path, purpose, &PLACEHOLDERS));
            }
        }
        let litter_choices: &[bool] = if self.allows_litter { &[true, false] } else { &[false] };
        for mut reading in readings {
            for lacks_litter in litter_choices {
                reading.part.lacks_litter = *lacks_litter;
                let scanned = scan(&reading, Path::new(""), &self.local, &mut |_, _| {})?;
                if let Some(found) = find(scanned.merkle.finish().digest.to_string()) {
                    return Ok(Some(found));
                }
            }
        }
        Ok(None)
    }

    /// Compares a directory with the entries of a version.
    pub fn compare(&self, entries: &[ListedEntry]) -> Result<Comparison, Error> {
        compare(&without(&self.path, Purpose::Input, &PLACEHOLDERS), &self.local, entries)
    }
}
