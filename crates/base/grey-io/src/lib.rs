//! Plumbing that every part of Grey may need. Each module is a thin layer over a library, and knows nothing of tasks.

pub mod atomic_file;
pub mod backoff;
pub mod escapes;
pub mod pattern;
pub mod shell;
pub mod suggest;
pub mod text;
pub mod units;
