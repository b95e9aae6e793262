//! Shares large inputs between attempts without a copy.
//!
//! The attempt's directory is the upper layer of an overlay file system, which its guard mounts in the same place. A
//! shared input is a file without data there, whose attributes point to a hard link of its blob in the lower layer. The
//! kernel copies the data at the first write. The overlay covers the whole directory, so that a task can still rename
//! files between its working directory, `$GREY_OUT` and `$TMPDIR`.

use std::collections::BTreeMap;
use std::fs::{DirBuilder, File};
use std::io::{self, Read};
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use grey_agent::{Execution, InputStore};
use grey_core::AttemptId;
use grey_directory::Blob;
use grey_proof::Digest;
use parking_lot::{Mutex, MutexGuard};
use rustix::fs::{CWD, Mode, OFlags, XattrFlags};
use rustix::mount::{
    FsMountFlags, FsOpenFlags, MountAttrFlags, MountPropagationFlags, MoveMountFlags, fsconfig_create,
    fsconfig_set_flag, fsconfig_set_string, fsmount, fsopen,
};
use rustix::thread::UnshareFlags;

use crate::directory::{LAYERS_SUFFIX, OPEN_DIRECTORY};
use crate::os::system::{self, SingleThread};

const LOWER: &str = "lower";
/// The directory of the lower layer with the links. Only Grey's user can enter it.
const SHARED: &str = "shared";
/// The directory in which the kernel prepares copies.
const SCRATCH: &str = "scratch";
const METACOPY: &str = "trusted.overlay.metacopy";
const REDIRECT: &str = "trusted.overlay.redirect";

/// The other layers of an attempt's directory. They lie beside it, because layers must not contain each other.
pub(crate) struct Layers {
    upper: PathBuf,
    path: PathBuf,
}

struct Link {
    store: Arc<dyn InputStore>,
    digest: Digest,
    name: PathBuf,
}

/// The links in the lower layers of attempts. Each changes the stamp of its blob, so the store makes and removes them.
#[derive(Default)]
pub(super) struct Links(Mutex<BTreeMap<AttemptId, Vec<Link>>>);

impl Links {
    fn by_attempt(&self) -> MutexGuard<'_, BTreeMap<AttemptId, Vec<Link>>> {
        self.0.lock()
    }

    pub(super) fn add(&self, execution: &Execution, digest: Digest, name: &Path) -> io::Result<()> {
        let store = execution.store.clone().ok_or(io::ErrorKind::Unsupported)?;
        store.link(&digest, name)?;
        let link = Link { store, digest, name: name.to_owned() };
        self.by_attempt().entry(execution.attempt).or_default().push(link);
        Ok(())
    }

    pub(super) fn remove(&self, attempt: AttemptId) {
        let links = self.by_attempt().remove(&attempt);
        for Link { store, digest, name } in links.unwrap_or_default() {
            // Otherwise it goes with the layers.
            drop(store.unlink(&digest, &name));
        }
    }
}

fn create(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

impl Layers {
    pub(crate) fn of(attempt: &Path) -> Layers {
        let mut path = attempt.as_os_str().to_owned();
        path.push(LAYERS_SUFFIX);
        Layers { upper: attempt.to_owned(), path: path.into() }
    }

    fn link_of(&self, digest: &Digest) -> PathBuf {
        self.path.join(LOWER).join(SHARED).join(digest.to_string())
    }

    /// Makes an empty file of the upper layer show a blob. Returns false if `link` cannot give the blob another name.
    pub(super) fn share(
        &self,
        blob: Blob,
        file: &File,
        link: impl FnOnce(&Path) -> io::Result<()>,
    ) -> io::Result<bool> {
        create(&self.path.join(LOWER).join(SHARED))?;
        create(&self.path.join(SCRATCH))?;
        match link(&self.link_of(&blob.digest)) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Ok(false),
            _ => {}
        }
        file.set_len(blob.size_bytes)?;
        let target = format!("/{SHARED}/{}", blob.digest);
        rustix::fs::fsetxattr(file, REDIRECT, target.as_bytes(), XattrFlags::empty())?;
        rustix::fs::fsetxattr(file, METACOPY, &[], XattrFlags::empty())?;
        Ok(true)
    }

    /// The blob that a file of the upper layer still shows, and its path. `None` if the file has data of its own.
    pub(crate) fn shown_by(&self, file: impl AsFd) -> io::Result<Option<(Digest, PathBuf)>> {
        let mut target = [0; 128];
        if rustix::fs::fgetxattr(&file, METACOPY, &mut target).is_err() {
            return Ok(None);
        }
        let length = rustix::fs::fgetxattr(&file, REDIRECT, &mut target)?;
        let name =
            target.get(..length).and_then(|target| core::str::from_utf8(target).ok()?.rsplit('/').next());
        let digest = name.and_then(|name| name.parse().ok()).ok_or(io::ErrorKind::InvalidData)?;
        Ok(Some((digest, self.link_of(&digest))))
    }

    /// An overlay that is attached nowhere.
    fn overlay(&self) -> io::Result<OwnedFd> {
        let context = fsopen(c"overlay", FsOpenFlags::FSOPEN_CLOEXEC)?;
        let places = [
            ("lowerdir", self.path.join(LOWER)),
            ("upperdir", self.upper.clone()),
            ("workdir", self.path.join(SCRATCH)),
        ];
        let mut layers = Vec::new();
        for (key, place) in places {
            // A path could be too long for an option, or contain its separators.
            let layer = rustix::fs::open(&place, OPEN_DIRECTORY, Mode::empty())?;
            fsconfig_set_string(&context, key, format!("/proc/self/fd/{}", layer.as_raw_fd()))?;
            layers.push(layer);
        }
        for (key, value) in [("metacopy", "on"), ("redirect_dir", "on"), ("index", "off")] {
            fsconfig_set_string(&context, key, value)?;
        }
        // Otherwise the end of each attempt would sync the whole disk.
        fsconfig_set_flag(&context, "volatile")?;
        fsconfig_create(&context)?;
        Ok(fsmount(&context, FsMountFlags::FSMOUNT_CLOEXEC, MountAttrFlags::empty())?)
    }

    /// Covers the attempt's directory with its overlay, if it has layers. Only this guard and its task see that.
    pub(crate) fn mount(&self, thread: &SingleThread, propagation: MountPropagationFlags) -> io::Result<()> {
        if !self.path.exists() {
            return Ok(());
        }
        system::unshare(thread, UnshareFlags::NEWNS)?;
        rustix::mount::mount_change("/", propagation | MountPropagationFlags::REC)?;
        Ok(rustix::mount::move_mount(
            self.overlay()?,
            "",
            CWD,
            &self.upper,
            MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH,
        )?)
    }
}

/// Shares a file in a scratch folder of an attempt's directory, and reads it back.
pub(super) fn probe(attempt: &Path) -> io::Result<()> {
    const CONTENT: &[u8] = b"shared";
    let folder = attempt.join("probe");
    let tried = (|| {
        let (layers, source) = (Layers::of(&folder.join("upper")), folder.join("source"));
        create(&layers.upper)?;
        std::fs::write(&source, CONTENT)?;
        let file = File::create(layers.upper.join("file"))?;
        layers.share(Blob::of(CONTENT), &file, |name| std::fs::hard_link(&source, name))?;
        drop(file);
        let (flags, mut found) = (OFlags::RDONLY | OFlags::CLOEXEC, Vec::new());
        File::from(rustix::fs::openat(layers.overlay()?, "file", flags, Mode::empty())?)
            .read_to_end(&mut found)?;
        if found == CONTENT { Ok(()) } else { Err(io::Error::other("a shared file has changed")) }
    })();
    // The folder goes with the attempt's directory otherwise.
    drop(std::fs::remove_dir_all(folder));
    tried
}
