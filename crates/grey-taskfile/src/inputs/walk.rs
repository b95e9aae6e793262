//! The entries of a local directory, in the order of its digest.

use std::fs::Metadata;
use std::path::{Path, PathBuf};

use grey_directory::{MAX_PATH_BYTES, link_stays_inside};
use ignore::gitignore::{Gitignore, GitignoreBuilder};

use super::platform::portable;
use super::reading::unreadable;
use crate::error::Error;

/// The files of a project that name what it leaves out. A later one takes precedence.
const IGNORE_FILES: [&str; 2] = [".gitignore", ".greyignore"];
const GIT: &str = ".git";

/// The kind of a local directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Purpose {
    /// An input: everything in it counts, and a link to a file counts as that file.
    Input,
    /// A project: ignored files are left out, and links within it stay links.
    Project,
    /// Fetched results: everything counts as it is.
    Results,
}

pub(super) enum Found {
    Directory,
    Link(Vec<u8>),
    File(Metadata),
}

/// Gets the path of an entry on this machine, and that from the top of the directory.
pub(super) type Visit<'a> = dyn FnMut(PathBuf, &[u8], Found) -> Result<(), Error> + 'a;

struct Walk<'a, 'v> {
    purpose: Purpose,
    /// The rules of the directories above, outermost first.
    rules: Vec<Gitignore>,
    visit: &'a mut Visit<'v>,
}

pub(super) fn walk(top: &Path, purpose: Purpose, visit: &mut Visit<'_>) -> Result<(), Error> {
    let top = top.canonicalize().map_err(|error| unreadable(top, &error))?;
    let mut walk = Walk { purpose, rules: Vec::new(), visit };
    // As for Git, the rules of a repository also hold for a project in one of its directories.
    if purpose == Purpose::Project
        && let Some(depth) = top.ancestors().position(|above| above.join(GIT).exists())
    {
        let above: Vec<&Path> = top.ancestors().take(depth + 1).skip(1).collect();
        walk.rules = above.into_iter().rev().map(rules_of).collect::<Result<_, _>>()?;
    }
    walk.below(&top, b"")
}

fn rules_of(directory: &Path) -> Result<Gitignore, Error> {
    let mut rules = GitignoreBuilder::new(directory);
    for path in IGNORE_FILES.map(|name| directory.join(name)).into_iter().filter(|path| path.is_file()) {
        let bytes = std::fs::read(&path).map_err(|error| unreadable(&path, &error))?;
        // The echo of PowerShell writes UTF-16, which would otherwise send files that the user has named here.
        let text = match bytes.strip_prefix(b"\xff\xfe") {
            Some(wide) => String::from_utf16_lossy(
                &wide.as_chunks().0.iter().map(|pair| u16::from_le_bytes(*pair)).collect::<Vec<_>>(),
            ),
            None => String::from_utf8_lossy(&bytes).into_owned(),
        };
        for line in text.trim_start_matches('\u{feff}').lines() {
            // As for Git, an invalid pattern matches nothing.
            drop(rules.add_line(None, line));
        }
    }
    rules
        .build()
        .map_err(|error| Error::failed(format!("the ignore files of {}: {error}", directory.display())))
}

impl Walk<'_, '_> {
    fn is_ignored(&self, path: &Path, is_directory: bool) -> bool {
        let verdicts = self.rules.iter().rev().map(|rules| rules.matched(path, is_directory));
        self.purpose == Purpose::Project
            && (path.ends_with(GIT)
                || verdicts
                    .into_iter()
                    .find(|verdict| !verdict.is_none())
                    .is_some_and(|verdict| verdict.is_ignore()))
    }

    fn below(&mut self, directory: &Path, prefix: &[u8]) -> Result<(), Error> {
        if prefix.len() > MAX_PATH_BYTES {
            return Err(Error::usage(format!(
                "{} has a path above {MAX_PATH_BYTES} bytes",
                directory.display()
            )));
        }
        let entries = std::fs::read_dir(directory).and_then(Iterator::collect::<std::io::Result<Vec<_>>>);
        let mut entries = entries.map_err(|error| unreadable(directory, &error))?;
        entries.sort_by_cached_key(|entry| entry.file_name().into_encoded_bytes());
        let depth = self.rules.len();
        if self.purpose == Purpose::Project {
            self.rules.push(rules_of(directory)?);
        }
        for entry in entries {
            let (path, name) = (entry.path(), [prefix, entry.file_name().as_encoded_bytes()].concat());
            let kind = entry.file_type().map_err(|error| unreadable(&path, &error))?;
            if self.is_ignored(&path, kind.is_dir()) {
                continue;
            }
            if kind.is_dir() {
                (self.visit)(path.clone(), &name, Found::Directory)?;
                self.below(&path, &[&name[..], b"/"].concat())?;
            } else if kind.is_symlink() {
                let found = self.link(&path, &name)?;
                (self.visit)(path, &name, found)?;
            } else if kind.is_file() {
                let facts = entry.metadata().map_err(|error| unreadable(&path, &error))?;
                (self.visit)(path, &name, Found::File(facts))?;
            }
            // Sockets, pipes and devices have no content.
        }
        self.rules.truncate(depth);
        Ok(())
    }

    fn link(&self, path: &Path, name: &[u8]) -> Result<Found, Error> {
        let target = portable(&path.read_link().map_err(|error| unreadable(path, &error))?);
        let stays_link = match self.purpose {
            Purpose::Input => false,
            Purpose::Project => link_stays_inside(name, &target),
            Purpose::Results => true,
        };
        Ok(match path.metadata() {
            Ok(facts) if facts.is_file() && !stays_link => Found::File(facts),
            _ => Found::Link(target),
        })
    }
}
