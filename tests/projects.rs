//! Real projects: environments, defaults, terminals, and the views of a submitter.

mod commands;
mod defaults;
mod detached;
mod interactive;
mod layers;
mod local;
mod own_packages;
mod packages;
mod stopping;
