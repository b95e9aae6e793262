//! Read-only trees: archives, container images and environments, unpacked once and shared by the tasks of a worker.
//!
//! An archive comes from a tenant, and the worker may run as root. So every path is resolved below the tree's own
//! directory, devices are left out, and the amounts of bytes and entries are limited while they are written.

mod allowance;
mod archive;
mod cache;
mod compression;
mod environment;
mod error;
mod image;
mod journal;
mod members;
mod parts;
mod pax;
mod prefix;
mod stamp;
mod unpack;
mod written;

pub use archive::{Layers, unpack_archive};
pub use cache::{Tree, TreeCache};
pub use environment::{LayerPlace, LayerSettings};
pub use error::TreeError;
pub use image::ImageSettings;
pub use parts::Parts;
