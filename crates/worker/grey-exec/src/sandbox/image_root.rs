//! The root file system of a task with a container image.
//!
//! The image's files lie in a directory that other tasks see, too, so nothing can be added there. An overlay shows them
//! below the private root, which has the places for mounts, and files such as `/etc/passwd`.

use std::borrow::Cow;
use std::io::{self, Read};
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, Mode, OFlags, ResolveFlags};
use rustix::io::Errno;
use rustix::mount::MountAttrFlags;

use super::private_root::{
    DEVICE_FILES, PROCESSES, TEMPORARY_FILES, attach, below, copy, new_mount, open_in,
};
use super::spec::{Entry, EntryContent};
use super::sysfs::has_interfaces;
use crate::os::system;

/// The most bytes of a file with accounts.
const ACCOUNTS_BYTES: u64 = 256 * 1024;
/// The entries of every private root that a task with an image has, too: its accounts, names of hosts, resolvers, and
/// the topology of the machine. The image has everything else, except for the network interfaces.
const KEPT: [&str; 5] =
    ["/etc/passwd", "/etc/group", "/etc/hosts", "/etc/resolv.conf", "/sys/devices/system"];

/// The files of an image.
pub(crate) struct ImageRoot {
    files: OwnedFd,
    /// Their directory, without links.
    path: PathBuf,
}

fn path_of(directory: &OwnedFd) -> io::Result<PathBuf> {
    std::fs::read_link(format!("/proc/self/fd/{}", directory.as_raw_fd()))
}

impl ImageRoot {
    /// Opens the directory in the mount namespace of this process.
    pub(crate) fn open(path: &Path) -> io::Result<ImageRoot> {
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let files = rustix::fs::open(path, flags, Mode::empty())?;
        let path = path_of(&files)?;
        Ok(ImageRoot { files, path })
    }

    /// Opens something in the image. Links lead to places in it, whatever their targets are.
    fn find(&self, path: &Path, flags: OFlags) -> rustix::io::Result<OwnedFd> {
        open_in(&self.files, path, flags, ResolveFlags::NO_MAGICLINKS)
    }

    pub(crate) fn has_directory(&self, path: &Path) -> bool {
        self.find(path, OFlags::PATH | OFlags::DIRECTORY).is_ok()
    }

    pub(crate) fn has_empty_directory(&self, path: &Path) -> bool {
        let entries = self.find(path, OFlags::RDONLY | OFlags::DIRECTORY).and_then(rustix::fs::Dir::new);
        // The first two are `.` and `..`.
        entries.is_ok_and(|mut entries| entries.nth(2).is_none())
    }

    /// The place of a path after the image's links to directories. Without this, a directory of the private root would
    /// hide a link such as `/lib`, with everything behind it.
    pub(crate) fn place(&self, path: &Path) -> io::Result<PathBuf> {
        // The task's own directories hide links of these names.
        let is_own =
            |path: &Path| [TEMPORARY_FILES, DEVICE_FILES, PROCESSES].iter().any(|own| path.starts_with(own));
        if is_own(path) {
            return Ok(path.to_owned());
        }
        for above in path.ancestors().skip(1) {
            match self.find(above, OFlags::PATH | OFlags::DIRECTORY) {
                Ok(found) => {
                    let found = path_of(&found)?;
                    let found = found.strip_prefix(&self.path).map_err(io::Error::other)?;
                    let rest = path.strip_prefix(above).map_err(io::Error::other)?;
                    let place = Path::new("/").join(found).join(rest);
                    // The guard trusts the content of these directories.
                    return if is_own(&place) { Err(Errno::EXIST.into()) } else { Ok(place) };
                }
                Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(path.to_owned())
    }

    /// Puts the image below a private root, and returns the mount of both.
    pub(crate) fn put_below(self, root: &OwnedFd) -> io::Result<OwnedFd> {
        // The option has a short limit, and paths can have characters that separate directories there.
        let layers = format!("/proc/self/fd/{}:/proc/self/fd/{}", root.as_raw_fd(), self.files.as_raw_fd());
        let plain = MountAttrFlags::MOUNT_ATTR_NOSUID | MountAttrFlags::MOUNT_ATTR_NODEV;
        let both = new_mount(c"overlay", &[("lowerdir", &layers)], plain)?;
        attach(&both, CWD, Path::new("/"))?;
        // Device nodes do not work through the overlay.
        let place = below(Path::new(DEVICE_FILES));
        let devices = copy(root.as_fd(), place)?;
        let read_only = MountAttrFlags::MOUNT_ATTR_NOSUID | MountAttrFlags::MOUNT_ATTR_RDONLY;
        system::set_mount_attributes(devices.as_fd(), read_only.bits().into(), false)?;
        attach(&devices, both.as_fd(), place)?;
        Ok(both)
    }

    /// A small file of the image; empty if it cannot be read.
    fn read(&self, path: &Path) -> Vec<u8> {
        let mut content = Vec::new();
        let opened = self.find(path, OFlags::RDONLY | OFlags::NONBLOCK).map(std::fs::File::from);
        let read = opened
            .map_err(io::Error::from)
            .and_then(|file| file.take(ACCOUNTS_BYTES).read_to_end(&mut content));
        if read.is_ok() { content } else { Vec::new() }
    }
}

/// The entries of a private root for a task with an image, from those without one.
pub(crate) fn adapted(entries: Vec<Entry>, files: &Path) -> io::Result<Vec<Entry>> {
    let image = ImageRoot::open(files)?;
    let kept = entries
        .into_iter()
        .filter(|entry| has_interfaces(&entry.path) || KEPT.iter().any(|path| entry.path == Path::new(path)));
    let mut adapted: Vec<Entry> = kept
        .map(|entry| match entry.content {
            // Programs look for accounts of the image, such as that of a web server.
            EntryContent::File(own) if entry.path.ends_with("passwd") || entry.path.ends_with("group") => {
                let content = [own, image.read(&entry.path)].concat();
                Entry { path: entry.path, content: EntryContent::File(content) }
            }
            content => Entry { path: entry.path, content },
        })
        .collect();
    adapted.push(Entry { path: PathBuf::from("/"), content: EntryContent::Image(files.to_owned()) });
    Ok(adapted)
}

/// A path, after the links of an image if there is one.
pub(crate) fn placed<'a>(image: Option<&ImageRoot>, path: &'a Path) -> io::Result<Cow<'a, Path>> {
    image.map_or(Ok(Cow::Borrowed(path)), |image| image.place(path).map(Cow::Owned))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn places_follow_the_links_of_the_image_and_stay_in_it() {
        let root = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(root.path().join("usr/lib")).unwrap();
        for (target, link) in
            [("usr/lib", "lib"), ("/usr", "all"), ("/nowhere", "gone"), ("../../..", "up"), ("usr", "tmp")]
        {
            symlink(target, root.path().join(link)).unwrap();
        }
        let image = ImageRoot::open(root.path()).unwrap();
        for (path, place) in [
            ("/lib/a.so", "/usr/lib/a.so"),
            ("/all/lib/x/y", "/usr/lib/x/y"),
            ("/gone/x", "/gone/x"),
            ("/up/usr/x", "/usr/x"),
            ("/var/lib/x", "/var/lib/x"),
            ("/lib", "/lib"),
            ("/tmp/data", "/tmp/data"),
        ] {
            assert_eq!(image.place(Path::new(path)).unwrap(), Path::new(place), "{path}");
        }
        assert!(image.place(Path::new("/up/dev")).is_err());
    }

    #[test]
    fn accounts_of_the_image_follow_the_tasks_own() {
        let root = tempfile::tempdir().unwrap();
        std::fs::create_dir(root.path().join("etc")).unwrap();
        std::fs::write(root.path().join("etc/passwd"), "www:x:33:33::/:\n").unwrap();
        let entry = |path: &str, content| Entry { path: path.into(), content };
        let own = |text: &str| EntryContent::File(text.as_bytes().to_vec());
        let entries = vec![
            entry("/usr", EntryContent::View("/usr".into())),
            entry("/etc/passwd", own("task:x:7:7::/:\n")),
            entry("/etc/hosts", own("127.0.0.1 localhost\n")),
        ];
        let adapted = adapted(entries, root.path()).unwrap();
        let expected = [
            entry("/etc/passwd", own("task:x:7:7::/:\nwww:x:33:33::/:\n")),
            entry("/etc/hosts", own("127.0.0.1 localhost\n")),
            entry("/", EntryContent::Image(root.path().to_owned())),
        ];
        assert_eq!(adapted, expected);
    }
}
