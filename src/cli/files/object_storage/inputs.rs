//! Objects that become inputs of tasks. They are copied to a file, because a request needs their digests first.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{Seek, SeekFrom, Write};

use grey_proof::StreamDigest;
use grey_taskfile::Error;
use grey_taskfile::inputs::{Inputs, Location, ObjectCopy, Objects};
use tokio::runtime::Runtime;

use super::bucket::Bucket;
use crate::cli::error::CliError;
use crate::cli::system::home;
use crate::cli::system::runtime;
use std::path::PathBuf;

/// Empty inputs that can take objects.
pub fn with_objects() -> Inputs {
    let inputs = Inputs::with_objects(ObjectInputs::default());
    let given =
        std::env::var_os("XDG_CACHE_HOME").map(PathBuf::from).filter(|directory| directory.is_absolute());
    match given.or_else(|| Some(home()?.join(".cache"))) {
        Some(cache) => inputs.remembering_in(cache.join("grey/digests")),
        None => inputs,
    }
}

/// Objects that a command has read.
#[derive(Default)]
struct ObjectInputs {
    /// Connections to the storage belong to it, so all requests run in the same one.
    runtime: Option<Runtime>,
    buckets: BTreeMap<String, Bucket>,
    /// The copies of all objects, one behind the other.
    spool: Option<File>,
    spooled_bytes: u64,
    copies: BTreeMap<Location, ObjectCopy>,
}

impl Drop for ObjectInputs {
    fn drop(&mut self) {
        // An asynchronous task may drop the inputs, and must not wait for another runtime.
        self.runtime.take().into_iter().for_each(Runtime::shutdown_background);
    }
}

impl ObjectInputs {
    fn wait<T: Send>(
        &mut self,
        work: impl Future<Output = Result<T, CliError>> + Send,
    ) -> Result<T, CliError> {
        let runtime = self.runtime.take().map_or_else(runtime, Ok)?;
        // The caller may be an asynchronous task, whose thread cannot enter another runtime.
        let done = std::thread::scope(|scope| scope.spawn(|| runtime.block_on(work)).join());
        let done = done.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        self.runtime = Some(runtime);
        done
    }

    fn bucket(&mut self, location: &Location) -> Result<Bucket, CliError> {
        if let Some(bucket) = self.buckets.get(&location.bucket) {
            return Ok(bucket.clone());
        }
        let bucket = Bucket::open(location)?;
        self.buckets.insert(location.bucket.clone(), bucket.clone());
        Ok(bucket)
    }
}

impl Objects for ObjectInputs {
    fn list(&mut self, prefix: &Location, limit: usize) -> Result<Vec<(Location, String)>, Error> {
        let bucket = self.bucket(prefix)?;
        let keys = self.wait(bucket.list(prefix, limit))?;
        if keys.is_empty() {
            return Err(CliError::usage(format!("there are no objects below {prefix}")).into());
        }
        let relative = |key: &str| key.strip_prefix(&prefix.key).unwrap_or(key).to_owned();
        let located = |key: String| (Location { key: key.clone(), ..prefix.clone() }, relative(&key));
        Ok(keys.into_iter().map(located).collect())
    }

    fn find(&mut self, location: &Location) -> Result<(), Error> {
        let bucket = self.bucket(location)?;
        self.wait(bucket.find(location))?;
        Ok(())
    }

    fn copy(&mut self, location: &Location, spool: fn() -> Result<File, Error>) -> Result<ObjectCopy, Error> {
        if let Some(copy) = self.copies.get(location) {
            return Ok(copy.clone());
        }
        let bucket = self.bucket(location)?;
        let mut file = match self.spool.take() {
            Some(file) => file,
            None => spool()?,
        };
        let offset = self.spooled_bytes;
        let failed = |error: std::io::Error| {
            CliError::io("write a copy of an object to", std::env::temp_dir().display(), &error)
                .hint("TMPDIR names another directory")
        };
        let mut digest = StreamDigest::new();
        file.seek(SeekFrom::Start(offset)).map_err(failed)?;
        self.wait(bucket.read(location, |piece| {
            digest.update(piece);
            file.write_all(piece).map_err(failed)
        }))?;
        let (size_bytes, digest) = digest.finish();
        self.spool = Some(file);
        self.spooled_bytes += size_bytes;
        let copy = ObjectCopy { digest: digest.to_string(), size_bytes, offset };
        self.copies.insert(location.clone(), copy.clone());
        Ok(copy)
    }

    fn at(&self, offset: u64) -> std::io::Result<File> {
        let Some(spool) = &self.spool else { return Err(std::io::ErrorKind::NotFound.into()) };
        let mut file = spool.try_clone()?;
        file.seek(SeekFrom::Start(offset))?;
        Ok(file)
    }
}
