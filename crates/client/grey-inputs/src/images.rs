//! The source of container images.

use std::fs::File;

use grey_api::BlobRequest;
use grey_request::image::{ImageName, ResolvedImage};

use crate::error::Error;

/// Reads images. The caller has the credentials and the connections.
pub trait Registries {
    /// The documents of the image that a name has now.
    fn resolve(&mut self, name: &ImageName) -> Result<ResolvedImage, Error>;
    /// Writes a layer to a file, and checks it.
    fn copy_layer(&mut self, name: &ImageName, layer: &BlobRequest, to: &mut File) -> Result<(), Error>;
}
