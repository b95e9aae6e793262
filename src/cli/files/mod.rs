//! Files of this machine and objects in S3: reading, writing, and uploads to a cluster.

pub mod atomic_file;
pub mod object_storage;
pub mod reading;
pub mod root;
pub mod upload;
