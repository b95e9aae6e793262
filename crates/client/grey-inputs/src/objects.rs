//! The source of objects in S3.

use std::fs::File;

use grey_document::Location;

use crate::error::Error;

/// Reads objects. The caller has the credentials and the connections.
pub trait Objects {
    /// The objects below a prefix, at most `limit`, with their paths from there.
    fn list(&mut self, prefix: &Location, limit: usize) -> Result<Vec<(Location, String)>, Error>;

    /// Checks that an object exists.
    fn find(&mut self, location: &Location) -> Result<(), Error>;

    /// Copies an object, unless that was done before. `spool` makes the file for all copies.
    fn copy(&mut self, location: &Location, spool: fn() -> Result<File, Error>) -> Result<ObjectCopy, Error>;

    /// The file with all copies, positioned at one of them.
    fn at(&self, offset: u64) -> std::io::Result<File>;
}

/// The copy of an object.
#[derive(Debug, Clone)]
pub struct ObjectCopy {
    pub digest: String,
    pub size_bytes: u64,
    /// Its place in the file with all copies.
    pub offset: u64,
}
