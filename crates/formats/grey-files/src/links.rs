//! Where a symlink leads, seen from the directories that are sent.

use std::fs::Metadata;
use std::path::{Path, PathBuf};

use grey_directory::link_stays_inside;

use crate::git::GIT;
use crate::paths::{names, portable};

/// A directory whose files are sent: the top one, or the target of a symlink that leaves it.
pub(crate) struct Root {
    /// Its path on this machine, without symlinks.
    pub(crate) local: PathBuf,
    /// Its path among the files that are sent. It is empty, or ends with `/`.
    pub(crate) prefix: Vec<u8>,
}

pub(crate) enum Destination {
    /// The link needs nothing from outside, if it gets this target.
    Inside(Vec<u8>),
    File(Metadata),
    /// A directory elsewhere, by its path without symlinks.
    Directory(PathBuf),
    /// A directory around the files that are sent, and so around the link itself.
    Around,
    /// A path elsewhere that does not exist on this machine.
    Missing,
    /// A device, a pipe or a socket, such as `/dev/null`.
    Special,
}

/// The path among the files that are sent of a local path without symlinks.
pub(crate) fn path_inside(roots: &[Root], local: &Path) -> Option<Vec<u8>> {
    roots.iter().find_map(|root| {
        Some([root.prefix.clone(), portable(local.strip_prefix(&root.local).ok()?)].concat())
    })
}

/// Follows the symlink at `local`, whose path among the files that are sent is `path`. It lies below the last root. A
/// project lacks `.git`, so that counts as outside; git-annex keeps the content of files there.
pub(crate) fn destination(
    roots: &[Root],
    (local, path): (&Path, &[u8]),
    target: &[u8],
    is_project: bool,
) -> Destination {
    let is_sent = |path: &[u8]| !is_project || names(path).all(|name| name != GIT.as_bytes());
    let below_root = path.get(roots.last().map_or(0, |root| root.prefix.len())..).unwrap_or(path);
    let stays = link_stays_inside(below_root, target) && is_sent(target);
    if stays && is_project {
        return Destination::Inside(target.to_vec());
    }
    let facts = match local.metadata() {
        Ok(facts) if facts.is_file() => return Destination::File(facts),
        _ if stays => return Destination::Inside(target.to_vec()),
        Ok(facts) => facts,
        Err(_) => return Destination::Missing,
    };
    let Some(real) = local.canonicalize().ok().filter(|_| facts.is_dir()) else {
        return Destination::Special;
    };
    match path_inside(roots, &real).filter(|inside| is_sent(inside)) {
        Some(inside) => {
            let up = b"../".repeat(names(path).count() - 1);
            Destination::Inside([&up[..], if inside.is_empty() { b"." } else { &inside[..] }].concat())
        }
        None if roots.iter().any(|root| root.local.starts_with(&real)) => Destination::Around,
        None => Destination::Directory(real),
    }
}
