//! The keys of a task file, and everything that follows from them: the reader, advice, the JSON Schema, the flags of
//! `grey run`, and the page of the manual.

pub mod advice;
pub mod amounts;
pub mod flags;
pub mod options;
pub mod reader;
#[cfg(test)]
mod reference;
pub mod rules;
pub mod schema;
pub mod shape;
pub mod tables;
