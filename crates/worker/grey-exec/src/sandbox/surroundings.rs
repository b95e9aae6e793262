//! The parts of a private root file system that only some tasks have.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::iter::successors;
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use grey_agent::{SharedDirectory, ShownFile, Surroundings};
use rustix::fs::{CWD, Mode, OFlags, ResolveFlags};
use rustix::io::Errno;

use super::image_root;
use super::spec::{Confinement, Entry, EntryContent};
use crate::encoding::{path, take_byte, take_u64};
use grey_machine::distribution::SYSTEM;

/// The longest chain of links to a library.
const MAX_LINKS: usize = 8;

/// A directory of the machine. The guard refuses another one at the same path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Shared {
    pub(crate) source: PathBuf,
    pub(crate) device: u64,
    pub(crate) inode: u64,
    pub(crate) writable: bool,
}

impl Shared {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let Shared { source, device, inode, writable } = self;
        let numbers = device.to_le_bytes().into_iter().chain(inode.to_le_bytes());
        numbers.chain([u8::from(*writable)]).chain(source.as_os_str().as_bytes().iter().copied()).collect()
    }

    pub(crate) fn decode(mut rest: &[u8]) -> Option<Shared> {
        let (device, inode) = (take_u64(&mut rest)?, take_u64(&mut rest)?);
        let writable = match take_byte(&mut rest)? {
            0 => false,
            1 => true,
            _ => return None,
        };
        Some(Shared { source: path(rest), device, inode, writable })
    }

    /// Opens the directory in the mount namespace of this process.
    pub(crate) fn open(&self) -> io::Result<File> {
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let resolve = ResolveFlags::NO_SYMLINKS | ResolveFlags::NO_MAGICLINKS;
        let opened = rustix::fs::openat2(CWD, &self.source, flags, Mode::empty(), resolve).map_err(
            |error| match error {
                // As they are, these errors would count as faults of a task's archives.
                Errno::NOENT | Errno::NOTDIR | Errno::LOOP | Errno::ACCESS => Errno::STALE,
                error => error,
            },
        )?;
        let facts = rustix::fs::fstat(opened.as_fd())?;
        if (facts.st_dev, facts.st_ino) != (self.device, self.inode) {
            return Err(Errno::STALE.into());
        }
        Ok(opened.into())
    }
}

/// The parts that an attempt with this directory has beside those of all attempts. The error is a message for its user.
pub(crate) fn entries(surroundings: &Surroundings, directory: &Path) -> Result<Vec<Entry>, String> {
    let Surroundings { directories, trees, start, .. } = surroundings;
    let shared = directories.iter().map(|SharedDirectory { source, device, inode, place, writable }| {
        let shared = Shared { source: source.clone(), device: *device, inode: *inode, writable: *writable };
        Entry { path: place.clone(), content: EntryContent::Shared(shared) }
    });
    let trees = trees.iter().filter(|tree| tree.place != Path::new("/"));
    let trees =
        trees.map(|tree| Entry { path: tree.place.clone(), content: EntryContent::View(tree.files.clone()) });
    let mut entries: Vec<Entry> = shared.chain(trees).collect();
    let mut places = vec![directory];
    for Entry { path, .. } in &entries {
        check_way(path, places.iter().copied())?;
        places.push(path);
    }
    entries.extend(start.iter().map(|start| Entry { path: start.clone(), content: EntryContent::Start }));
    Ok(entries)
}

/// Refuses a path that a task has chosen, if it lies in one of the others or above one.
fn check_way<'a>(path: &Path, mut others: impl Iterator<Item = &'a Path>) -> Result<(), String> {
    let Some(other) = others.find(|other| path.starts_with(other) || other.starts_with(path)) else {
        return Ok(());
    };
    let (path, other) = (path.display(), other.display());
    Err(format!(
        "{path} cannot be shown to the task, because {other} is in its way; choose another path for it"
    ))
}

/// The nodes and driver files of an attempt's devices.
fn devices(surroundings: &Surroundings, has_image: bool) -> Result<Vec<Entry>, String> {
    let nodes = surroundings.devices.iter();
    let nodes = nodes
        .map(|node| Entry { path: node.place.clone(), content: EntryContent::Device(node.source.clone()) });
    let mut entries: Vec<Entry> = nodes.collect();
    for ShownFile { source, place } in &surroundings.files {
        // A mount of a link would show the link.
        let Ok(file) = source.canonicalize() else { continue };
        if !has_image && SYSTEM.iter().any(|system| place.starts_with(system)) {
            // The task sees the machine's own file.
            if source == place {
                continue;
            }
            let (source, place) = (source.display(), place.display());
            return Err(format!(
                "{source} of the task's device belongs at {place}, which is a directory of the worker; use an image"
            ));
        }
        if has_image {
            entries.extend(links_to(source, place));
        }
        entries.push(Entry { path: place.clone(), content: EntryContent::View(file) });
    }
    Ok(entries)
}

/// The links beside a library of the machine that lead to it. Programs know a library by such a name.
fn links_to(source: &Path, place: &Path) -> Vec<Entry> {
    let (Some(above), Some(name), Some(beside)) = (source.parent(), source.file_name(), place.parent())
    else {
        return Vec::new();
    };
    if !name.as_bytes().windows(3).any(|part| part == b".so") {
        return Vec::new();
    }
    let found = std::fs::read_dir(above).into_iter().flatten().flatten();
    let links: BTreeMap<_, _> = found
        .filter_map(|found| Some((found.file_name(), found.path().read_link().ok()?.into_os_string())))
        .collect();
    let own = place.file_name().unwrap_or(name);
    let leads_to_it = |link| {
        successors(Some(link), |link| links.get(*link)).skip(1).take(MAX_LINKS).any(|target| target == name)
    };
    let found = links.keys().filter(|link| *link != own && leads_to_it(*link));
    found.map(|link| Entry { path: beside.join(link), content: EntryContent::Link(own.into()) }).collect()
}

/// The parts that other attempts may have as well, for a root file system that the worker prepares; `None` if there are
/// others.
pub(crate) fn common(surroundings: &Surroundings, directory: &Path) -> Option<Vec<Entry>> {
    let Surroundings { directories, trees, devices, files, .. } = surroundings;
    let has_own_parts = !(directories.is_empty() && devices.is_empty() && files.is_empty());
    let has_image = trees.iter().any(|tree| tree.place == Path::new("/"));
    // The guard covers the parent of the attempt's directory.
    let beside = directory.parent()?;
    let entries = entries(surroundings, directory).ok()?;
    let is_covered = entries.iter().any(|entry| entry.path.starts_with(beside));
    (!has_own_parts && !has_image && !is_covered).then_some(entries)
}

/// Adds these parts to the surroundings of an attempt.
pub(crate) fn add(surroundings: &Surroundings, directory: &Path, to: &mut Confinement) -> Result<(), String> {
    let own = entries(surroundings, directory)?;
    if let Some(image) = surroundings.trees.iter().find(|tree| tree.place == Path::new("/")) {
        let adapted = image_root::adapted(std::mem::take(&mut to.entries), &image.files);
        to.entries = adapted.map_err(|error| format!("the files of the image cannot be read: {error}"))?;
    }
    let has_image = to.image().is_some();
    let mut devices = devices(surroundings, has_image)?;
    // Several files can have the same link.
    devices.sort_by(|left, right| left.path.cmp(&right.path));
    devices.dedup_by(|left, right| left.path == right.path);
    let mut chosen = own.iter().filter(|entry| entry.content != EntryContent::Start);
    chosen
        .try_for_each(|entry| check_way(&entry.path, devices.iter().map(|device| device.path.as_path())))?;
    to.entries.extend(own.into_iter().chain(devices));
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{MetadataExt, symlink};

    use grey_agent::ShownTree;

    use super::*;

    fn directory(place: &str) -> SharedDirectory {
        SharedDirectory { source: "/s".into(), device: 1, inode: 2, place: place.into(), writable: true }
    }

    #[test]
    fn shared_directory_is_opened_only_if_it_is_the_same_one() {
        let root = tempfile::tempdir().unwrap();
        let root = root.path().canonicalize().unwrap();
        let facts = root.metadata().unwrap();
        let shared =
            Shared { source: root.clone(), device: facts.dev(), inode: facts.ino(), writable: false };
        assert!(shared.open().is_ok());
        let gone = Shared { source: root.join("gone"), ..shared.clone() }.open().unwrap_err();
        assert_eq!(Errno::from_io_error(&gone), Some(Errno::STALE));
        let error = Shared { inode: facts.ino() + 1, ..shared.clone() }.open().unwrap_err();
        assert_eq!(Errno::from_io_error(&error), Some(Errno::STALE));
        symlink(&root, root.join("link")).unwrap();
        assert!(Shared { source: root.join("link"), ..shared }.open().is_err(), "it followed a link");
    }

    #[test]
    fn library_of_a_device_has_its_chains_of_links_and_may_be_a_link() {
        let root = tempfile::tempdir().unwrap();
        let root = root.path().canonicalize().unwrap();
        std::fs::write(root.join("real"), "").unwrap();
        for (link, target) in
            [("a.so", "a.so.1"), ("a.so.1", "a.so.1.2"), ("a.so.1.2", "real"), ("loop", "loop")]
        {
            symlink(target, root.join(link)).unwrap();
        }
        let files = vec![ShownFile { source: root.join("a.so.1.2"), place: "/lib/a.so.1.2".into() }];
        let entry = |path: &str, content| Entry { path: path.into(), content };
        let link = |path| entry(path, EntryContent::Link("a.so.1.2".into()));
        let expected = vec![
            link("/lib/a.so"),
            link("/lib/a.so.1"),
            entry("/lib/a.so.1.2", EntryContent::View(root.join("real"))),
        ];
        assert_eq!(devices(&Surroundings { files, ..Surroundings::default() }, true), Ok(expected));
    }

    #[test]
    fn only_archives_are_common_parts() {
        let own = Path::new("/var/grey/t1-e1");
        let tree = |place: &str| ShownTree { files: "/trees/1".into(), place: place.into() };
        let shown = |place: &str| Surroundings { trees: vec![tree(place)], ..Surroundings::default() };
        assert_eq!(common(&Surroundings::default(), own), Some(Vec::new()));
        assert_eq!(common(&shown("/opt/env"), own).map(|entries| entries.len()), Some(1));
        assert_eq!(common(&shown("/"), own), None);
        assert_eq!(common(&shown("/var/grey/other"), own), None);
        let shared = Surroundings { directories: vec![directory("/data")], ..Surroundings::default() };
        assert_eq!(common(&shared, own), None);
    }

    #[test]
    fn directories_in_each_others_way_are_refused() {
        let shown = |places: &[&str]| {
            let directories = places.iter().map(|place| directory(place)).collect();
            entries(&Surroundings { directories, ..Surroundings::default() }, Path::new("/var/grey/t1-e1"))
                .map(|entries| entries.len())
        };
        assert_eq!(shown(&["/data", "/dat", "/var/data"]), Ok(3));
        for places in [&["/var"][..], &["/var/grey/t1-e1/out"], &["/a", "/a/b"], &["/a", "/a"]] {
            assert!(shown(places).unwrap_err().contains("in its way"), "{places:?}");
        }
    }
}
