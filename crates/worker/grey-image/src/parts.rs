//! Unpacks a layer that is stored in parts, also over the files of another one with which it shares most of them.
//!
//! Parts may not overlap, so the files do not depend on their order, or on the parts that were there before.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::path::Path;

use grey_proof::Digest;
use serde::{Deserialize, Serialize};

use crate::allowance::Allowance;
use crate::archive::Layers;
use crate::compression::decompressed;
use crate::environment::{LayerPlace, files_with_prefix};
use crate::error::TreeError;
use crate::journal::{Entries, Journal, Kind};
use crate::unpack::Target;

/// The file beside a tree with the entries of each of its parts.
const JOURNAL: &str = "parts.json";

/// A layer in parts.
#[derive(Debug, Clone)]
pub struct Parts {
    /// Only layers of one family take over each other's files.
    pub family: Digest,
    pub digests: BTreeSet<Digest>,
    pub place: LayerPlace,
}

/// The facts about the parts of an unpacked layer.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct UnpackedParts {
    family: Digest,
    parts: Vec<UnpackedPart>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct UnpackedPart {
    digest: Digest,
    size_bytes: u64,
    /// Whether the path of its tree was written into its files.
    has_prefix: bool,
}

impl UnpackedParts {
    /// The size of the parts that another layer has too, if these are at least 3/4 of this one.
    pub(crate) fn shared_bytes(&self, other: &Parts) -> Option<u64> {
        let shared = self.parts.iter().filter(|part| other.digests.contains(&part.digest));
        let shared_bytes: u64 = shared.map(|part| part.size_bytes).sum();
        let all_bytes: u64 = self.parts.iter().map(|part| part.size_bytes).sum();
        (self.family == other.family && shared_bytes / 3 >= all_bytes / 4).then_some(shared_bytes)
    }

    fn usable_for<'a>(&'a self, other: &'a Parts) -> impl Iterator<Item = &'a UnpackedPart> {
        self.parts.iter().filter(|part| !part.has_prefix && other.digests.contains(&part.digest))
    }

    /// The parts whose files can stay for another layer.
    pub(crate) fn usable_digests(&self, other: &Parts) -> BTreeSet<Digest> {
        self.usable_for(other).map(|part| part.digest).collect()
    }
}

/// Fills `root` with the files of a layer, and returns their size. `earlier` describes the files that it has already, and
/// `files` has the other parts. `directory` is the one above `root`.
pub(crate) fn unpack(
    (directory, root): (&Path, &Path),
    (parts, files): (&Parts, &Layers),
    earlier: Option<&UnpackedParts>,
    reserve: &mut dyn FnMut(u64) -> Result<(), TreeError>,
) -> Result<(u64, UnpackedParts), TreeError> {
    let journal_file = directory.join(JOURNAL);
    let mut all: Vec<UnpackedPart> = Vec::new();
    let mut entries: BTreeMap<Digest, Entries> = BTreeMap::new();
    if let Some(earlier) = earlier {
        all.extend(earlier.usable_for(parts).cloned());
        entries = read_journal(&journal_file).map_err(TreeError::io("read", journal_file.display()))?;
        let usable = earlier.usable_digests(parts);
        entries.retain(|digest, _| usable.contains(digest));
        let kept = entries.values().flatten().map(|(path, _)| path.as_str()).collect();
        remove_all_but(&kept, root, "").map_err(TreeError::io("clear", root.display()))?;
        reserve(all.iter().map(|part| part.size_bytes).sum())?;
    }

    let mut allowance = Allowance::new(reserve);
    let mut target = Target::new(root)?;
    for digest in &parts.digests {
        if entries.contains_key(digest) {
            continue;
        }
        let file = files.get(digest).ok_or(io::ErrorKind::NotFound.into()).and_then(File::open);
        let file = file.map_err(TreeError::io("open", format!("the part {digest}")))?;
        let before_bytes = allowance.used_bytes();
        target.journal.get_or_insert_with(Journal::default);
        target.unpack(decompressed(file)?, false, &mut allowance)?;
        let written = target.journal.as_mut().map(|journal| std::mem::take(&mut journal.entries));
        entries.insert(*digest, written.unwrap_or_default());
        let size_bytes = allowance.used_bytes().saturating_sub(before_bytes);
        all.push(UnpackedPart { digest: *digest, size_bytes, has_prefix: false });
    }
    check_overlaps(root, &entries)?;

    let with_prefix = files_with_prefix(root)?;
    for part in &mut all {
        let mut own = entries.get(&part.digest).into_iter().flatten();
        part.has_prefix = own.any(|(path, _)| with_prefix.contains(Path::new(path)));
    }
    let journal = serde_json::to_vec(&Vec::from_iter(entries)).map_err(io::Error::from);
    journal
        .and_then(|bytes| fs::write(&journal_file, bytes))
        .map_err(TreeError::io("write", journal_file.display()))?;
    let size_bytes = all.iter().map(|part| part.size_bytes).sum();
    Ok((size_bytes, UnpackedParts { family: parts.family, parts: all }))
}

fn read_journal(file: &Path) -> io::Result<BTreeMap<Digest, Entries>> {
    let parts: Vec<(Digest, Entries)> = serde_json::from_slice(&fs::read(file)?)?;
    Ok(parts.into_iter().collect())
}

/// The entries of the directory `above` in a tree, each with its path in the tree and whether it is a directory.
fn list(root: &Path, above: &str) -> io::Result<Vec<(fs::DirEntry, String, bool)>> {
    let mut listed = Vec::new();
    for entry in fs::read_dir(root.join(above))? {
        let entry = entry?;
        let path = Path::new(above).join(entry.file_name()).to_string_lossy().into_owned();
        let is_directory = entry.file_type()?.is_dir();
        listed.push((entry, path, is_directory));
    }
    Ok(listed)
}

/// Also removes the bytecode that tasks have written. Returns whether the directory `above` still has an entry.
fn remove_all_but(kept: &BTreeSet<&str>, root: &Path, above: &str) -> io::Result<bool> {
    let mut has_entry = false;
    for (entry, path, is_directory) in list(root, above)? {
        let has_content = is_directory && remove_all_but(kept, root, &path)?;
        if has_content || kept.contains(path.as_str()) {
            has_entry = true;
        } else if is_directory {
            fs::remove_dir(entry.path())?;
        } else {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(has_entry)
}

/// Refuses parts of which one has replaced an entry of another, or has written through a symlink.
fn check_overlaps(root: &Path, entries: &BTreeMap<Digest, Entries>) -> Result<(), TreeError> {
    let mut is_directory = BTreeMap::new();
    let mut open = vec![String::new()];
    while let Some(above) = open.pop() {
        for (_, path, is_one) in list(root, &above).map_err(TreeError::io("read", root.display()))? {
            if is_one {
                open.push(path.clone());
            }
            is_directory.insert(path, is_one);
        }
    }
    let mut seen = BTreeMap::new();
    for (path, kind) in entries.values().flatten() {
        let is_repeated = seen.insert(path, *kind).is_some_and(|other| other != *kind || other == Kind::Own);
        if is_repeated || is_directory.get(path) != Some(&(*kind == Kind::Directory)) {
            let shown: String = path.escape_debug().take(200).collect();
            return Err(TreeError::Refused(format!(
                "`{shown}` is in several of its parts, or lies below a symlink"
            )));
        }
    }
    Ok(())
}
