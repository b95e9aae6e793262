//! The verdict of `grey verify`, and everything that has to be signed for it.

mod clones;
mod commit;
mod entering;
mod exports;
mod hashes;
mod impostors;
mod mutations;
mod partial;
mod publication;
mod reproduced;
mod rules;
mod study;

/// Exports the latest job.
const EXPORT: &str = "grey cluster root > root.json; grey job proof --bundle job.bundle --commands";
