//! The offline checks of proofs, bundles and bills against the reader's root, files and requirements.
//!
//! `grey-proof` checks signatures. This crate checks that the signed facts are those that the reader expects.

pub mod bundle;
mod pipe;
pub mod proof;
pub mod publication;
mod saved_files;
mod statements;
pub mod usage;
mod verdict;

pub use pipe::PipeCopy;
pub use statements::Requirements;
pub use verdict::{Gap, Report, Strictness};
