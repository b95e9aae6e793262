//! Attempts of tasks to reach what they were not granted, at the isolation level `full`.
//!
//! They run in tasks of the real binary: for Grey as root, and as an ordinary user. Each attempt has a name and an
//! expected outcome. Everything that they aim at belongs to the test.

mod attempts;
mod choice;
mod container;
mod damage;
mod devices;
mod download_cache;
mod files;
mod images;
pub(crate) mod machine;
mod mounts;
pub(crate) mod plain_copy;
mod resources;
mod shared_inputs;
mod users;
