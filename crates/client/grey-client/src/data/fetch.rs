//! Fetches a version of a data set, so that a path has exactly its files. It replaces only files that the cluster has.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use grey_api::{Client, DataVersion, OutputDirectory, calls};
use grey_inputs::{DataCopy, PLACEHOLDERS, STAGING};
use grey_request::DataName;
use serde::Serialize;

use super::{copy_at, name_of};
use crate::connection::retry::BROKEN_RETRIES;
use crate::error::{Error, UNREACHABLE};
use crate::files::object_storage::must_be_local;
use crate::results::landing::Landing;
use crate::results::output_directory::unpack;
use crate::system::plain_path;
use crate::{Progress, Reporter};

/// A copy of a version on this machine.
#[derive(Serialize)]
pub struct Fetched {
    #[serde(flatten)]
    pub version: DataVersion,
    pub path: String,
    /// False if the path had these files before.
    pub is_new: bool,
}

fn failed<'a>(action: &'a str, path: &'a Path) -> impl Fn(io::Error) -> Error + 'a {
    move |error| Error::io(action, path.display(), &error)
}

fn remove(path: &Path) -> Result<(), Error> {
    let removed = match path.symlink_metadata() {
        Ok(facts) if facts.is_dir() => std::fs::remove_dir_all(path),
        Ok(_) => std::fs::remove_file(path),
        Err(_) => Ok(()),
    };
    removed.map_err(failed("remove", path))
}

fn entries(directory: &Path) -> Result<Vec<std::fs::DirEntry>, Error> {
    directory.read_dir().and_then(Iterator::collect).map_err(failed("read", directory))
}

/// Fails unless the path has nothing that would be lost.
fn must_be_replaceable(
    copy: &DataCopy,
    path: &Path,
    versions: &[DataVersion],
    name: &str,
) -> Result<(), Error> {
    let digests = Vec::from_iter(versions.iter().map(|version| version.digest.as_str()));
    if copy.is_missing()? || copy.is_one_of(&digests)? {
        return Ok(());
    }
    let shown = path.display();
    Err(Error::failed(format!("{shown} has files that are no version of {name}, so nothing was replaced"))
        .hint(format!(
            "move them away, name another path, or store them with `grey data add {name} {shown}`"
        )))
}

/// Copies a version to a path. It checks the files against their digest.
pub async fn fetch(
    client: &Client,
    tenant: Option<&str>,
    wanted: &DataName,
    path: &Path,
    reporter: &dyn Reporter,
) -> Result<Fetched, Error> {
    must_be_local(path)?;
    client.act_for(tenant);
    let version = client.call(calls::get_data_version(&wanted.to_string()).tenant(tenant)).await?;
    let mut path = path.to_owned();
    // As with `cp`, a file keeps its name in a directory.
    if let Some(file) = &version.file
        && path.is_dir()
    {
        path.push(file_name(&file.path)?);
    }
    let staging = staging_for(&path);
    // An interrupted fetch leaves it behind.
    remove(&staging)?;
    let copy = copy_at(&path);
    let is_current = reporter.during_blocking("reading your copy", || {
        Ok::<_, Error>(!copy.is_missing()? && copy.is_one_of(&[&version.digest])?)
    })?;
    if !is_current {
        let versions = client.call(calls::list_data_versions(&wanted.name).tenant(tenant)).await?.versions;
        let check = || must_be_replaceable(&copy, &path, &versions, &wanted.name);
        reporter.during_blocking("reading your copy", check)?;
        let what = format!("fetching {}", name_of(&version));
        let mut fetched = reporter.during(&what, download(client, tenant, &version, &staging)).await;
        // The user may have worked there meanwhile.
        fetched = fetched.and_then(|()| check()).and_then(|()| put_in_place(&version, &staging, &path));
        fetched.and(remove(&staging))?;
    }
    Ok(Fetched { version, path: path.display().to_string(), is_new: !is_current })
}

fn file_name(name: &str) -> Result<PathBuf, Error> {
    plain_path(name.as_bytes())
        .ok_or_else(|| Error::failed("the data set's file has a name that cannot be created here"))
}

/// The directory in which the files arrive before they are checked. It is on the file system of the path.
fn staging_for(path: &Path) -> PathBuf {
    if path.is_dir() {
        return path.join(STAGING);
    }
    // A symlink stays, and the files arrive behind it.
    let real = path.canonicalize().unwrap_or_else(|_| path.to_owned());
    let name = real.file_name().unwrap_or_default().to_string_lossy();
    real.with_file_name(format!(".{name}{STAGING}"))
}

async fn download(
    client: &Client,
    tenant: Option<&str>,
    version: &DataVersion,
    staging: &Path,
) -> Result<(), Error> {
    let directory = &version.directory;
    let expected = OutputDirectory {
        digest: directory.digest.clone(),
        files: directory.files,
        size_bytes: directory.size_bytes,
    };
    let source = calls::get_data_files(&format!("{}@{}", version.name, version.version)).tenant(tenant);
    let mut retries = 0..BROKEN_RETRIES;
    loop {
        let landing = Arc::new(Landing::temporary(staging));
        match unpack(client.open(source.clone()).await?, &expected, &landing, Path::new("")).await {
            Err(error) if error.exit_status == UNREACHABLE && retries.next().is_some() => remove(staging)?,
            other => return other.map(drop),
        }
    }
}

fn put_in_place(version: &DataVersion, staging: &Path, path: &Path) -> Result<(), Error> {
    let real = path.canonicalize().unwrap_or_else(|_| path.to_owned());
    if let Some(file) = &version.file {
        return std::fs::rename(staging.join(file_name(&file.path)?), &real).map_err(failed("write", path));
    }
    if !real.is_dir() {
        remove(&real)?;
        return std::fs::rename(staging, &real).map_err(failed("write", path));
    }
    // The directory itself stays, because a shell may be in it. So do the placeholders that Git tracks.
    for entry in entries(&real)? {
        if PLACEHOLDERS.iter().chain([&STAGING]).all(|name| entry.file_name() != *name) {
            remove(&entry.path())?;
        }
    }
    for entry in entries(staging)? {
        let place = real.join(entry.file_name());
        std::fs::rename(entry.path(), &place).map_err(failed("write", &place))?;
    }
    Ok(())
}
