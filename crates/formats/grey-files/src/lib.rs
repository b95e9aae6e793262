//! The two questions about local files: which ones belong to a directory that is sent, and whether one has changed.
//!
//! [`Walk`] answers the first, and [`Stamp`] the second. `clients/python/tests/test_git_oracle.py` compares the
//! first with Git.

mod error;
mod exclusions;
mod git;
mod ignore;
mod input_secrets;
#[cfg(windows)]
mod journal;
mod layer_stamp;
mod links;
mod paths;
mod remark;
mod secret;
mod selection;
mod stamp;
mod unsent;
mod walk;
#[cfg(any(windows, test))]
mod windows_names;

pub use error::FilesError;
pub use exclusions::Exclusions;
pub use git::{Tracked, is_work_tree, write_repository};
pub use ignore::{MAX_RULES_BYTES, Rule, text_of_rules};
pub use input_secrets::{HeldBack, held_back, is_tracked};
pub use layer_stamp::stamp_of_layer;
pub use paths::{PROJECT_MARK, folded, local as local_path, portable, sent_path};
pub use remark::Remark;
pub use secret::is_env_file;
pub use selection::{
    GIT_IGNORE, GREY_IGNORE, KEPT, KEPT_HOME, KEPT_OUTSIDE, LEAVE, PERSONAL_FILE, REBUILDABLE_MARKS,
    SWEEP_RESULTS, has_needless_name, is_ignored, is_of_file_manager, is_of_tool, is_rebuildable,
};
#[cfg(target_os = "linux")]
pub use stamp::records_every_change;
pub use stamp::{FileSystem, Stamp, has_writer, read_stamped};
pub use unsent::{Cause, Unsent, unsent};
pub use walk::{Decided, Entry, Found, LeftOut, LinkUse, Purpose, Report, Walk};
