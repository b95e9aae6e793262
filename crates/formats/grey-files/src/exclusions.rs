//! The rules of `.greyignore` alone. Only they can leave out a file that Git tracks.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use crate::error::FilesError;
use crate::ignore::MAX_RULES_BYTES;
use crate::paths::{portable, read_optional};
use crate::selection::{GREY_IGNORE, Scope, Standing};

/// The rules for a project within the work tree at `top`.
pub struct Exclusions {
    top: PathBuf,
    scopes: BTreeMap<PathBuf, Scope>,
}

impl Exclusions {
    pub fn new(top: &Path) -> Exclusions {
        Exclusions { top: top.to_owned(), scopes: BTreeMap::new() }
    }

    fn scope(&mut self, directory: &Path) -> Result<Scope, FilesError> {
        if let Some(known) = self.scopes.get(directory) {
            return Ok(known.clone());
        }
        let mut scope = match directory.parent().zip(directory.file_name()).filter(|_| directory != self.top)
        {
            Some((above, name)) => self.scope(above)?.below(&portable(name.as_ref()), Standing::Shown),
            None => Scope::default(),
        };
        let rules = read_optional(&directory.join(GREY_IGNORE), MAX_RULES_BYTES)?;
        scope.grey.add(GREY_IGNORE, &rules.unwrap_or_default(), false);
        self.scopes.insert(directory.to_owned(), scope.clone());
        Ok(scope)
    }

    /// Whether they leave out an entry of a directory that is sent. The entry need not exist.
    ///
    /// # Errors
    /// A file with rules cannot be read.
    pub fn exclude(&mut self, directory: &Path, name: &[u8], is_directory: bool) -> Result<bool, FilesError> {
        Ok(matches!(self.scope(directory)?.standing_of(name, is_directory), Standing::Excluded(_)))
    }

    /// Whether a line `$NAME` in a directory's rules says that tasks do without a variable.
    ///
    /// # Errors
    /// A file with rules cannot be read.
    pub fn exclude_variable(&mut self, directory: &Path, name: &str) -> Result<bool, FilesError> {
        // A pattern such as `*` is about files alone.
        let rule = self.scope(directory)?.grey.rule_for(format!("${name}").as_bytes(), false);
        Ok(rule.is_some_and(|rule| !rule.includes && rule.name().starts_with('$')))
    }

    /// The files on which the answers have depended, also the absent ones.
    pub fn files(&self) -> impl Iterator<Item = PathBuf> {
        self.scopes.keys().map(|directory| directory.join(GREY_IGNORE))
    }
}
