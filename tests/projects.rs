//! Real projects: local environments, defaults, terminals, and the views of a submitter.

mod defaults;
mod detached;
mod interactive;
mod like_shell;
mod local;
mod not_sent;
mod stopping;
