//! Images from a real registry.

mod names;
mod proxy;
mod pulls;
