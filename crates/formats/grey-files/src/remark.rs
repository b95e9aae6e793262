//! The facts about a directory that its sender has to hear.

use std::fmt;
use std::path::PathBuf;

/// A way in which a task sees other files than its sender may expect. Paths are as the user would write them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Remark {
    /// A symlink to a directory elsewhere is sent as that directory.
    LinkFollowed {
        link: PathBuf,
        target: PathBuf,
        files: u64,
    },
    /// A symlink that leads elsewhere stays one, at the user's wish.
    LinkKept {
        link: PathBuf,
        target: PathBuf,
    },
    /// A symlink leads to a path elsewhere that this machine lacks.
    LinkDangling {
        link: PathBuf,
        target: PathBuf,
    },
    LinkLeftOut {
        link: PathBuf,
        reason: String,
    },
    /// A symlink is sent without its target.
    TargetLeftOut {
        link: PathBuf,
        target: PathBuf,
        reason: String,
    },
    /// All files of a directory are left out. This is the reason for the first one.
    NothingSent {
        directory: PathBuf,
        reason: String,
    },
    /// The repository around the project ignores it.
    IgnoredItself {
        directory: PathBuf,
        reason: String,
    },
    ResultsLeftOut {
        directory: PathBuf,
    },
}

impl Remark {
    /// Whether the task can reach files through it that no digest covers.
    pub fn leads_outside(&self) -> bool {
        matches!(self, Remark::LinkKept { .. } | Remark::LinkDangling { .. })
    }
}

impl fmt::Display for Remark {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Remark::LinkFollowed { link, target, files } => write!(
                to,
                "{} is a symlink to {}, so the task gets a copy of {files} file(s) from there; --keep-links \
                 sends the symlink instead",
                link.display(),
                target.display()
            ),
            Remark::LinkKept { link, target } => write!(
                to,
                "{} stays a symlink to {}, so the task reads and changes what the worker has there",
                link.display(),
                target.display()
            ),
            Remark::LinkDangling { link, target } => write!(
                to,
                "{} is a symlink to {}, which cannot be found here, so the task gets only the symlink; unless \
                 the workers have that path, send the data with --in or use --mount",
                link.display(),
                target.display()
            ),
            Remark::LinkLeftOut { link, reason } => {
                write!(to, "the symlink {} cannot be sent: {reason}", link.display())
            }
            Remark::TargetLeftOut { link, target, reason } => write!(
                to,
                "the symlink {} leads nowhere in the task, because {} is left out: {reason}; to send it, add its \
                 path to .greyignore with `!` in front",
                link.display(),
                target.display()
            ),
            Remark::NothingSent { directory, reason } => write!(
                to,
                "no file of {} is sent, because of {reason}; --dry-run lists the rules, and a line with `!` in \
                 .greyignore overrides them",
                directory.display()
            ),
            Remark::IgnoredItself { directory, reason } => write!(
                to,
                "Git ignores all of {} because of {reason}; you named it, so only the rules for the files in it apply",
                directory.display()
            ),
            Remark::ResultsLeftOut { directory } => {
                write!(
                    to,
                    "{} is the directory of --results, so its untracked files are not sent",
                    directory.display()
                )
            }
        }
    }
}
