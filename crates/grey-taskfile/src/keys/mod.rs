//! The keys of a task file, and everything that follows from them: the reader, advice, and the JSON Schema.

pub mod advice;
pub mod amounts;
pub mod reader;
pub mod schema;
pub mod shape;
pub mod tables;
