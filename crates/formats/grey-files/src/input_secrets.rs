//! The secret files within an input directory. All else in it is sent, so its `.greyignore` counts only for these.

use std::path::Path;

use crate::error::FilesError;
use crate::git::{Tracked, is_work_tree};
use crate::ignore::MAX_RULES_BYTES;
use crate::paths::{names, portable, read_optional};
use crate::secret::is_secret;
use crate::selection::{GREY_IGNORE, Scope, Standing};
use crate::unsent::{Cause, Unsent, rule_for};

/// The reason why a file of an input directory is not sent.
pub enum HeldBack {
    Decided,
    Undecided(Unsent),
}

/// Whether Git tracks the file with this real path. Each call reads the index.
///
/// # Errors
/// Git's index cannot be read.
pub fn is_tracked(file: &Path) -> Result<bool, FilesError> {
    let Some(work_tree) = file.ancestors().skip(1).find(|above| is_work_tree(above)) else {
        return Ok(false);
    };
    Ok(Tracked::of(work_tree)?.has(&portable(file.strip_prefix(work_tree).unwrap_or(file))))
}

/// Judges the file at `path` below the directory whose real path is `top`. `rules` are further lines for its `.greyignore`.
///
/// # Errors
/// Git's index or the file with rules cannot be read.
pub fn held_back(top: &Path, path: &Path, rules: &[u8]) -> Result<Option<HeldBack>, FilesError> {
    let local = top.join(path);
    if !is_secret(&local) || is_tracked(&local)? {
        return Ok(None);
    }
    let mut scope = Scope::default();
    let own_rules = read_optional(&top.join(GREY_IGNORE), MAX_RULES_BYTES)?.unwrap_or_default();
    scope.grey.add(GREY_IGNORE, &own_rules, false);
    scope.grey.add(GREY_IGNORE, rules, false);
    let inner_path = portable(path);
    let mut names = names(&inner_path).peekable();
    while let Some(name) = names.next() {
        scope = scope.below(name, scope.standing_of(name, names.peek().is_some()));
    }
    Ok(match scope.standing {
        Standing::Included => None,
        Standing::Excluded(_) => Some(HeldBack::Decided),
        Standing::Shown | Standing::Ignored(_) => Some(HeldBack::Undecided(Unsent {
            shown: String::from_utf8_lossy(&inner_path).into_owned(),
            rule: rule_for(&inner_path),
            entries: vec![(path.to_owned(), local)],
            cause: Cause::Secret,
        })),
    })
}
