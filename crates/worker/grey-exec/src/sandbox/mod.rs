//! The isolation level `full`: a private root file system, a private network, and filters in the kernel.
//!
//! The worker [`prepare`]s a [`spec`], and the guard enters it with the other modules.

pub(crate) mod aliases;
pub(crate) mod control_groups;
mod copied_root;
pub(crate) mod image_root;
pub(crate) mod landlock;
pub(crate) mod network;
pub(crate) mod prepare;
mod prepared_root;
pub(crate) mod private_root;
pub(crate) mod privileges;
pub(crate) mod seccomp;
pub(crate) mod separation;
pub(crate) mod spec;
pub(crate) mod surroundings;
mod sysfs;
