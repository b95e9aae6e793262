//! Writes one fetched file. It gets its name only when it is complete.

use std::fs::{File, Metadata};
use std::io::{self, Write};
use std::path::Path;
use std::time::SystemTime;

use tempfile::TempPath;

use crate::system::{create_link, create_unnamed, give_name, make_file_private, set_permissions};

/// The size of the largest file that is searched for paths.
const MAX_SEARCHED_BYTES: usize = 1 << 20;
/// The part of an attempt's directory before the number of its task.
const ATTEMPT_DIRECTORY: &[u8] = b"/attempts/t";

/// Creates something under a name that is removed unless it is renamed.
fn with_temporary_name<T>(
    directory: &Path,
    create: impl FnMut(&Path) -> io::Result<T>,
) -> io::Result<(T, TempPath)> {
    Ok(tempfile::Builder::new().prefix(".grey-").suffix(".part").make_in(directory, create)?.into_parts())
}

/// A file while it is written. Where the file system allows, it has no name, so even `kill -9` leaves nothing.
pub struct Part {
    file: File,
    temporary: Option<TempPath>,
    /// Its time of modification.
    time: SystemTime,
    is_private: bool,
    /// Its content, as long as it will be searched.
    searched: Option<Vec<u8>>,
}

impl Part {
    pub fn create(directory: &Path, time: SystemTime, is_private: bool) -> io::Result<Part> {
        let (file, temporary) = match create_unnamed(directory) {
            Some(file) => (file, None),
            None => {
                let (file, temporary) = with_temporary_name(directory, |path| File::create_new(path))?;
                (file, Some(temporary))
            }
        };
        if is_private {
            make_file_private(&file)?;
        }
        Ok(Part { file, temporary, time, is_private, searched: Some(Vec::new()) })
    }

    pub fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.searched.take_if(|content| content.len() + bytes.len() > MAX_SEARCHED_BYTES);
        self.searched.iter_mut().for_each(|content| content.extend_from_slice(bytes));
        self.file.write_all(bytes)
    }

    /// Marks it as a log, whose paths nobody follows.
    pub fn skip_search(&mut self) {
        self.searched = None;
    }

    /// Whether it is small, and contains a path such as `/attempts/t12-e1`.
    pub fn names_attempt_directory(&self) -> bool {
        let content = self.searched.as_deref().unwrap_or_default();
        memchr::memmem::find_iter(content, ATTEMPT_DIRECTORY).any(|start| {
            let rest = content.get(start + ATTEMPT_DIRECTORY.len()..).unwrap_or_default();
            let digits = rest.iter().take_while(|byte| byte.is_ascii_digit()).count();
            matches!(rest.get(digits..), Some([b'-', b'e', b'0'..=b'9', ..]))
        })
    }

    /// Gives the file its name. Unless it is private, it takes over the permissions of the file that it replaces.
    pub fn finish(self, path: &Path, executable: bool, replaced: Option<&Metadata>) -> io::Result<()> {
        let Part { file, temporary, time, is_private, .. } = self;
        // Some network file systems refuse to set times, and some have no permissions.
        drop(file.set_modified(time));
        match replaced.filter(|replaced| replaced.is_file() && !is_private) {
            Some(replaced) => {
                set_permissions(&file, replaced, executable).or_else(|error| match executable {
                    true => Err(error),
                    false => Ok(()),
                })?
            }
            None if executable => set_permissions(&file, &file.metadata()?, true)?,
            None => {}
        }
        let temporary = match temporary {
            Some(temporary) => temporary,
            None => match give_name(&file, path) {
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                    with_temporary_name(directory_of(path), |temporary| give_name(&file, temporary))?.1
                }
                named => return named,
            },
        };
        drop(file);
        Ok(temporary.persist(path)?)
    }
}

pub fn directory_of(path: &Path) -> &Path {
    path.parent().unwrap_or(Path::new(""))
}

/// Creates or replaces a link.
pub fn write_link(path: &Path, target: &Path) -> io::Result<()> {
    let ((), link) = with_temporary_name(directory_of(path), |temporary| create_link(target, temporary))?;
    Ok(link.persist(path)?)
}
