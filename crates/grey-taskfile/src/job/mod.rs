//! Jobs from task files, and tasks from the lines of a stream.

#[cfg(test)]
mod agreement;
mod builder;
#[cfg(test)]
mod check_tests;
mod empty;
mod file;
mod file_search;
mod flagged;
mod gather;
mod items;
mod line;
mod mapped;
mod places;
mod sweep;
#[cfg(test)]
mod tests;

pub use builder::{Prepared, ScheduleSettings};
pub use file::{MAX_FILE_BYTES, PipedFile, of_other_system, read, read_piped};
pub use flagged::FlaggedTask;
pub use line::{check_line, translated};
pub use mapped::map_lines;
