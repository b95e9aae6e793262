//! Prepares jobs from the files of this machine, submits them, and fetches their results.
//!
//! It prints nothing. A [`Reporter`] gets its notices and its progress.

pub mod clock;
pub mod connection;
pub mod environment;
pub mod error;
pub mod files;
pub mod identity_provider;
pub mod items;
mod notice;
pub mod outcome;
pub mod outside;
pub mod random;
mod reporter;
pub mod results;
pub mod submission;
pub mod system;
mod text;
pub mod units;

pub use notice::{Notice, NoticeKind, Severity};
pub use reporter::{Bar, Listener, Progress, Reporter};
pub use text::harmless;
