//! Environments that uv builds, and their layers on the workers of a cluster.

mod commands;
mod layers;
mod own_packages;
mod packages;
mod parts;
mod setup;
mod sources;
