//! Where a command writes the results of tasks: a directory, or a prefix of object storage.

use std::fmt;
use std::io::{Read, Write};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use futures_util::stream::{self, LocalBoxStream, StreamExt, TryStreamExt};
use grey_api::{Body, Call, Client, FileStatus, OutputDirectory, TaskResult, calls, queries};
use grey_taskfile::inputs::Location;

use super::local_files::{Part, create_directories};
use super::output_directory::unpack;
use crate::cli::connection::retry::BROKEN_RETRIES;
use crate::cli::error::{CliError, UNREACHABLE};
use crate::cli::files::atomic_file::write_one_of_many;
use crate::cli::files::cluster_bucket;
use crate::cli::files::object_storage::Bucket;

/// Objects that are written at the same time, and the bytes of each that are read at once.
const CONCURRENT_OBJECTS: usize = 16;
const PIECE_BYTES: u64 = 1 << 20;

/// A directory, or a prefix.
#[derive(Clone)]
pub enum Destination {
    Directory(PathBuf),
    Objects(Bucket, Location),
}

impl fmt::Display for Destination {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Destination::Directory(path) => write!(formatter, "{}", path.display()),
            Destination::Objects(_, prefix) => write!(formatter, "{prefix}"),
        }
    }
}

type Pieces<'a> = LocalBoxStream<'a, Result<Bytes, CliError>>;

fn pieces_of<'a>(body: Body) -> Pieces<'a> {
    stream::try_unfold(body, async |mut body| Ok(body.next().await?.map(|piece| (piece, body)))).boxed_local()
}

fn unwritable(path: &Path, error: &std::io::Error) -> CliError {
    CliError::io("write", path.display(), error)
}

/// Adds the command that saves the results later to an error.
pub fn with_way_to_results(error: CliError, job: &str) -> CliError {
    let later = format!(
        "the cluster keeps the results; `grey job result {job} --results DIRECTORY` saves all of them"
    );
    let hint = error.hint.as_ref().map_or_else(|| later.clone(), |hint| format!("{hint}; {later}"));
    error.hint(hint)
}

impl Destination {
    /// The destination that an option names. Writes nothing.
    pub fn of(path: &Path) -> Result<Destination, CliError> {
        Ok(match Location::of(path)? {
            Some(prefix) => Destination::Objects(Bucket::open(&prefix)?, prefix),
            None => Destination::Directory(path.to_path_buf()),
        })
    }

    /// Finds out whether the bucket exists or the directory can be created, so that a wrong name does not cost a run.
    pub async fn check(&self) -> Result<(), CliError> {
        match self {
            Destination::Directory(path) => match path.ancestors().find(|path| path.exists()) {
                Some(file) if !file.is_dir() => Err(CliError::usage(format!(
                    "the results cannot be written to {}: {} is a file",
                    path.display(),
                    file.display()
                ))),
                _ => Ok(()),
            },
            Destination::Objects(bucket, prefix) => bucket.check(prefix).await,
        }
    }

    /// A directory or prefix below this one.
    pub fn below(&self, name: &str) -> Destination {
        match self {
            Destination::Directory(path) => Destination::Directory(path.join(name)),
            Destination::Objects(bucket, prefix) => Destination::Objects(bucket.clone(), prefix.below(name)),
        }
    }

    /// Creates a directory at a relative path, which may be empty. Object storage has none.
    pub fn create(&self, path: &Path) -> Result<(), CliError> {
        match self {
            Destination::Directory(directory) => create_directories(directory, path),
            Destination::Objects(..) => Ok(()),
        }
    }

    fn object(prefix: &Location, path: &Path) -> Result<Location, CliError> {
        let name = path.to_str().filter(|name| !name.contains(|letter: char| letter.is_ascii_control()));
        let name = name.ok_or_else(|| {
            let reason = "a key must be UTF-8 text without control characters";
            CliError::failed(format!("cannot write {path:?} below {prefix}: {reason}"))
        })?;
        Ok(prefix.below(name))
    }

    /// Writes a small file as a whole.
    pub async fn write(&self, path: &str, content: Bytes) -> Result<(), CliError> {
        match self {
            Destination::Directory(directory) => write_one_of_many(&directory.join(path), &content),
            Destination::Objects(bucket, prefix) => {
                let mut upload = bucket.write(&prefix.below(path), content.len() as u64)?;
                upload.put(content).await?;
                upload.finish().await
            }
        }
    }

    /// Saves the body at `source`. After a broken connection, the file is written again from its beginning.
    pub async fn download<Q>(
        &self,
        path: &Path,
        size_bytes: u64,
        executable: bool,
        client: &Client,
        source: Call<Bytes, Q>,
    ) -> Result<(), CliError> {
        let mut retries = 0..BROKEN_RETRIES;
        loop {
            match self.save(path, size_bytes, executable, pieces_of(client.open(source.clone()).await?)).await
            {
                Err(error) if error.exit_status == UNREACHABLE && retries.next().is_some() => {}
                other => return other,
            }
        }
    }

    /// Like [`Destination::download`], for an output file, which comes from the cluster's bucket if that works.
    pub async fn download_output(
        &self,
        path: &Path,
        client: &Client,
        result: &TaskResult,
        file: &FileStatus,
    ) -> Result<(), CliError> {
        if let Some(pieces) = cluster_bucket::download(client, result, file).await {
            match self.save(path, file.size_bytes, file.executable, pieces).await {
                Err(error) if error.exit_status == UNREACHABLE => {}
                other => return other,
            }
        }
        let source = calls::get_task_output(&result.task, file.number.into()).attempt(result.attempt);
        self.download(path, file.size_bytes, file.executable, client, source).await
    }

    /// Saves the output files in the archive at `source`. Object storage gets no links and no empty directories.
    pub async fn download_all(
        &self,
        directory: &OutputDirectory,
        client: &Client,
        source: Call<Bytes, queries::Attempt>,
    ) -> Result<(), CliError> {
        let unpacked = async |top: &Path| {
            let mut retries = 0..BROKEN_RETRIES;
            loop {
                match unpack(client.open(source.clone()).await?, directory, top).await {
                    Err(error) if error.exit_status == UNREACHABLE && retries.next().is_some() => {}
                    other => return other,
                }
            }
        };
        let (bucket, prefix) = match self {
            Destination::Directory(top) => return unpacked(top).await.map(drop),
            Destination::Objects(bucket, prefix) => (bucket, prefix),
        };
        let copy =
            tempfile::tempdir().map_err(|error| CliError::io("create", "a temporary directory", &error))?;
        let send = async |relative: PathBuf| {
            let path = copy.path().join(&relative);
            let unreadable = |error| CliError::io("read", path.display(), &error);
            let file = std::fs::File::open(&path).map_err(unreadable)?;
            let size_bytes = file.metadata().map_err(unreadable)?.len();
            let mut upload = bucket.write(&Destination::object(prefix, &relative)?, size_bytes)?;
            for _ in 0..size_bytes.div_ceil(PIECE_BYTES) {
                let mut piece = Vec::new();
                (&file).take(PIECE_BYTES).read_to_end(&mut piece).map_err(unreadable)?;
                upload.put(piece.into()).await?;
            }
            upload.finish().await
        };
        stream::iter(unpacked(copy.path()).await?)
            .map(Ok)
            .try_for_each_concurrent(CONCURRENT_OBJECTS, send)
            .await
    }

    /// Writes a log as it arrives.
    pub async fn receive(&self, path: &Path, body: Body) -> Result<(), CliError> {
        self.save(path, 0, false, pieces_of(body)).await
    }

    /// Writes content of about this size as it arrives. Objects are not executable.
    async fn save(
        &self,
        path: &Path,
        size_bytes: u64,
        executable: bool,
        mut body: Pieces<'_>,
    ) -> Result<(), CliError> {
        match self {
            Destination::Directory(directory) => {
                create_directories(directory, path.parent().unwrap_or(Path::new("")))?;
                let path = directory.join(path);
                let (part, mut file) = Part::create(&path)?;
                while let Some(piece) = body.try_next().await? {
                    file.write_all(&piece).map_err(|error| unwritable(&path, &error))?;
                }
                part.finish(file, executable)
            }
            Destination::Objects(bucket, prefix) => {
                let mut upload = bucket.write(&Destination::object(prefix, path)?, size_bytes)?;
                loop {
                    let passed_on = match body.try_next().await {
                        Ok(None) => return upload.finish().await,
                        Ok(Some(piece)) => upload.put(piece).await,
                        Err(error) => Err(error),
                    };
                    if let Err(error) = passed_on {
                        upload.abandon().await;
                        return Err(error);
                    }
                }
            }
        }
    }
}
