//! The commands of every build, by who uses them. `hosting` has those that run nodes.

pub mod access;
pub mod evidence;
pub mod operate;
pub mod work;
