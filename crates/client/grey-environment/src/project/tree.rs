//! The copy of the project in which its backends run, and the watch on its stand-ins.

use std::collections::{BTreeSet, HashMap};
use std::fs::{self, File};
use std::io::{self, Read};
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::os::unix::fs::{OpenOptionsExt, symlink};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use grey_files::{Stamp, is_rebuildable};
use rustix::fs::inotify::{self, CreateFlags, ReadFlags, WatchFlags};
use rustix::io::Errno;

use super::order::{Item, Order, PACK_FILE, VersionFacts};
use super::sources::{C_SUFFIXES, is_among, suffix};
use crate::error::EnvironmentError;

/// The modification time of a file. A project may bring stale products of its build, such as the C file of a Cython
/// module, and tools make those again only if they are older than their sources.
fn time_of(path: &str, rank: Option<u32>) -> SystemTime {
    let is_product = is_among(suffix(path), "o a so") || path.split('/').any(|name| name == "build");
    let age_minutes = if is_product { 2 } else { u64::from(is_among(suffix(path), C_SUFFIXES)) };
    // A wheel cannot hold a time before 1980.
    let base = SystemTime::UNIX_EPOCH + Duration::from_secs(1_000_000_000);
    rank.map_or(base - Duration::from_secs(60 * age_minutes), |rank| base + Duration::from_secs(rank.into()))
}

fn create(place: &Path, time: SystemTime, executable: bool, mut content: impl Read) -> io::Result<()> {
    let mode = if executable { 0o755 } else { 0o644 };
    let mut file = File::options().write(true).create_new(true).mode(mode).open(place)?;
    io::copy(&mut content, &mut file)?;
    file.set_modified(time)
}

/// The paths of the files and symlinks in a directory, except for caches such as Cargo's `target`.
pub(super) fn files_in(top: &Path) -> Result<BTreeSet<String>, EnvironmentError> {
    let (mut files, mut waiting) = (BTreeSet::new(), vec![String::new()]);
    while let Some(start) = waiting.pop() {
        let directory = top.join(&start);
        for entry in fs::read_dir(&directory).map_err(EnvironmentError::io(&directory))? {
            let entry = entry.map_err(EnvironmentError::io(&directory))?;
            let path = format!("{start}{}", entry.file_name().to_string_lossy());
            if !entry.file_type().map_err(EnvironmentError::io(&directory))?.is_dir() {
                files.insert(path);
            } else if entry.file_name() != "__pycache__" && !is_rebuildable(&entry.path()) {
                waiting.push(path + "/");
            }
        }
    }
    Ok(files)
}

pub(super) struct Tree<'a> {
    repository: PathBuf,
    pub(super) root: PathBuf,
    order: &'a Order,
    given: HashMap<&'a str, Stamp>,
    /// Absent if the kernel has refused it.
    watch: Option<OwnedFd>,
    watched: HashMap<i32, &'a str>,
    /// The stand-ins that were opened, or that cannot be watched.
    needs: BTreeSet<&'a str>,
}

impl<'a> Tree<'a> {
    /// Creates the files of `order` from the task's `inputs`.
    pub(super) fn create(
        order: &'a Order,
        inputs: &Path,
        repository: &Path,
    ) -> Result<Self, EnvironmentError> {
        let mut tree = Tree {
            repository: repository.to_owned(),
            root: repository.join(&order.place).components().collect(),
            order,
            given: HashMap::new(),
            watch: inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK).ok(),
            watched: HashMap::new(),
            needs: BTreeSet::new(),
        };
        let pack = inputs.join(PACK_FILE);
        let pack = File::open(&pack).map_err(EnvironmentError::io(&pack))?;
        for (path, item) in &order.items {
            let added =
                tree.add(path, item, inputs, &pack).and_then(|()| tree.root.join(path).symlink_metadata());
            tree.given.insert(path, Stamp::of(&added.map_err(EnvironmentError::io(Path::new(path)))?));
        }
        Ok(tree)
    }

    fn add(&mut self, path: &'a str, item: &Item, inputs: &Path, pack: &File) -> io::Result<()> {
        let place = self.root.join(path);
        let time = time_of(path, self.order.ranks.get(path).copied());
        place.parent().map_or(Ok(()), fs::create_dir_all)?;
        match item {
            Item::Directory => fs::create_dir_all(place),
            Item::Link(target) => symlink(target, place),
            Item::Packed { executable, size_bytes } => {
                create(&place, time, *executable, pack.take(*size_bytes))
            }
            Item::Input { executable, name } => {
                create(&place, time, *executable, File::open(inputs.join(name))?)
            }
            Item::StandIn { executable } => {
                create(&place, time, *executable, io::empty())?;
                // A watch on the file, unlike one on its directory, follows it through links and renames.
                let flags = WatchFlags::OPEN | WatchFlags::ONESHOT;
                if let Some(Ok(id)) =
                    self.watch.as_ref().map(|watch| inotify::add_watch(watch, &place, flags))
                {
                    self.watched.insert(id, path);
                } else {
                    self.needs.insert(path);
                }
                Ok(())
            }
        }
    }

    /// Gives the next builds their version.
    pub(super) fn describe(&self, version: &VersionFacts) -> Result<(), EnvironmentError> {
        version.files.iter().try_for_each(|(name, text)| {
            let place = self.repository.join(name);
            // The project may have the template of this file.
            drop(fs::remove_file(&place));
            fs::write(&place, text).map_err(EnvironmentError::io(&place))
        })
    }

    /// The files that the backends have written or changed.
    pub(super) fn generated(&self) -> Result<BTreeSet<String>, EnvironmentError> {
        let is_given = |path: &String| {
            let now = self.root.join(path).symlink_metadata().map(|facts| Stamp::of(&facts));
            now.is_ok_and(|now| self.given.get(path.as_str()) == Some(&now))
        };
        let is_ours =
            |path: &String| self.order.packages.iter().any(|one| one.version.files.contains_key(path));
        let mut files = files_in(&self.root)?;
        files.retain(|path| !is_given(path) && !is_ours(path));
        Ok(files)
    }

    /// The stand-ins that any process may have opened so far.
    pub(super) fn needs(&mut self) -> &BTreeSet<&'a str> {
        if let Some(watch) = &self.watch {
            let mut buffer = [MaybeUninit::uninit(); 4096];
            let mut events = inotify::Reader::new(watch, &mut buffer);
            loop {
                match events.next().map(|event| (event.wd(), event.events())) {
                    Err(Errno::AGAIN) => break,
                    Ok((id, kind)) if kind.contains(ReadFlags::OPEN) => {
                        self.needs.extend(self.watched.get(&id))
                    }
                    Ok((_, kind)) if !kind.contains(ReadFlags::QUEUE_OVERFLOW) => {}
                    _ => {
                        self.needs.extend(self.watched.values());
                        break;
                    }
                }
            }
        }
        &self.needs
    }
}
