//! Attempts of tasks to reach what they were not granted, at the isolation level `full`.
//!
//! They run in tasks of the real binary: for Grey as root, and as an ordinary user. Each attempt has a name and an
//! expected outcome. Everything that they aim at belongs to the test.

mod attempts;
mod choice;
mod container;
mod devices;
mod files;
pub(crate) mod images;
pub(crate) mod machine;
mod mounts;
pub(crate) mod plain_copy;
mod pulls;
mod registries;
mod registry_proxy;
mod resources;
mod rights;
mod shared_inputs;
mod users;
