//! The directories of a commit and of its submodules, by their paths on this machine. Each is read when it is needed.

use std::collections::HashMap;
use std::ffi::OsString;
use std::fs::File;
use std::path::Path;
use std::rc::Rc;

use grey_directory::{MAX_ENTRIES, MAX_PATH_BYTES};
use grey_files::{is_work_tree, portable};

use super::objects::{Entries, Id, Mode, Objects};
use super::{CommitError, git};

pub(super) struct Tree {
    pub(super) entries: Entries,
    /// The repository that has it.
    pub(super) repository: Rc<Path>,
    /// Whether it stands for a submodule whose commit the clone lacks. It then has no entries, as in a plain clone.
    pub(super) is_unfetched: bool,
}

pub(super) struct Trees {
    /// `None` for a path that is no directory of the commit.
    known: HashMap<OsString, Option<Rc<Tree>>>,
    /// The repository that was read last. A project can have more submodules than a process has descriptors.
    open: (Rc<Path>, Objects),
    entries: u64,
}

impl Trees {
    pub(super) fn new(top: &Path, objects: Objects, root: &Id) -> Result<Trees, CommitError> {
        let mut trees = Trees { known: HashMap::new(), open: (top.into(), objects), entries: 0 };
        let root = trees.read(top.into(), root)?;
        trees.known.insert(top.into(), Some(root));
        Ok(trees)
    }

    fn objects(&mut self, repository: &Path) -> Result<&mut Objects, CommitError> {
        if *self.open.0 != *repository {
            self.open = (repository.into(), Objects::open(repository)?);
        }
        Ok(&mut self.open.1)
    }

    fn read(&mut self, repository: Rc<Path>, id: &Id) -> Result<Rc<Tree>, CommitError> {
        let entries = self.objects(&repository)?.tree(id)?;
        self.entries += entries.len() as u64;
        if self.entries > MAX_ENTRIES {
            return Err(CommitError::Unreadable(format!("the commit has more than {MAX_ENTRIES} entries")));
        }
        Ok(Rc::new(Tree { entries, repository, is_unfetched: false }))
    }

    /// The top directory of a submodule. Later commits may have moved or removed it, so any repository that has its
    /// commit will do.
    fn submodule(&mut self, path: &Path, parent: &Path, id: &Id) -> Result<Rc<Tree>, CommitError> {
        let checked_out = is_work_tree(path).then(|| path.to_owned());
        let others = core::iter::once_with(|| git::fetched_submodules(parent)).flatten();
        for repository in checked_out.into_iter().chain(others) {
            // One damaged repository must not hide the others.
            if let Ok(Some((_, root))) = self.objects(&repository)?.commit(&id.text()) {
                return self.read(repository.into(), &root);
            }
        }
        Ok(Rc::new(Tree { entries: Entries::new(), repository: path.into(), is_unfetched: true }))
    }

    /// Writes a file of a directory, and returns its size.
    pub(super) fn copy(
        &mut self,
        tree: &Tree,
        id: &Id,
        file: &mut File,
        room_bytes: u64,
    ) -> Result<u64, CommitError> {
        self.objects(&tree.repository)?.copy(id, file, room_bytes)
    }

    /// The directory at a path without symlinks.
    pub(super) fn at(&mut self, path: &Path) -> Result<Option<Rc<Tree>>, CommitError> {
        if let Some(known) = self.known.get(path.as_os_str()) {
            return Ok(known.clone());
        }
        let Some(above) = path.parent().filter(|_| path.as_os_str().len() <= 2 * MAX_PATH_BYTES) else {
            return Ok(None);
        };
        let tree = match self.at(above)?.zip(self.entry(path)?) {
            Some((above, (Mode::Directory, id))) => Some(self.read(above.repository.clone(), &id)?),
            Some((above, (Mode::Submodule, id))) => Some(self.submodule(path, &above.repository, &id)?),
            _ => None,
        };
        self.known.insert(path.into(), tree.clone());
        Ok(tree)
    }

    /// The entry at a path whose directories are no symlinks.
    pub(super) fn entry(&mut self, path: &Path) -> Result<Option<(Mode, Id)>, CommitError> {
        let Some((above, name)) = path.parent().zip(path.file_name()) else { return Ok(None) };
        Ok(self.at(above)?.and_then(|tree| tree.entries.get(&portable(name.as_ref())).cloned()))
    }
}
