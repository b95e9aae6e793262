//! Makes an unpacked layer of an environment work at its place. Its manifest is a tenant's input.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{File, Permissions};
use std::io::{self, Read};
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use grey_files::{Stamp, stamp_of_layer};
use grey_image_manifest::layer::{LayerManifest, MANIFEST};
use grey_proof::Digest;
use rustix::fs::{Mode, OFlags, ResolveFlags};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};

use crate::archive::plain_path;
use crate::error::TreeError;
use crate::prefix::{MAX_PREFIX_BYTES, MAX_TEXT_BYTES, Prefixes};

const MAX_MANIFEST_BYTES: usize = 8 << 20;
/// The names and values of a layer's variables together.
const MAX_VARIABLES_BYTES: usize = 64 << 10;
/// Characters that would end a path in `PATH`, or in the quotes of a script.
const SPECIAL: [char; 8] = [':', '\'', '"', '\\', '$', '`', '\n', '\t'];

/// The way in which tasks see a layer.
#[derive(Debug, Clone)]
pub struct LayerPlace {
    pub archive: Digest,
    pub path: PathBuf,
    /// The path of their first layer.
    pub base: PathBuf,
    /// Whether no read-only mount protects it from them.
    pub is_exposed: bool,
}

/// The facts about a layer that is ready.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct LayerSettings {
    /// As in its manifest, with its new path.
    pub variables: BTreeMap<String, String>,
    /// The same for lists, whose directories are joined by `:`.
    pub paths: BTreeMap<String, String>,
    /// The [`stamp_of_layer`] of an exposed layer.
    pub stamp: Option<[u8; 32]>,
    /// Unknown if an earlier release has unpacked it.
    pub archive: Option<Digest>,
    /// Its first task does not wait for the disk, so the files count only until the machine restarts.
    boot: String,
}

fn boot() -> io::Result<String> {
    std::fs::read_to_string("/proc/sys/kernel/random/boot_id")
}

impl LayerSettings {
    /// Whether a power cut may have damaged the layer.
    pub(crate) fn is_of_earlier_boot(&self) -> bool {
        boot().is_ok_and(|boot| boot != self.boot)
    }
}

fn shown(text: &str) -> String {
    text.escape_debug().take(200).collect()
}

/// Opens a file of the layer. An unpacked tree has only files, directories and symlinks.
fn open(root: &File, name: &str) -> Result<File, TreeError> {
    let (path, resolve) = (plain_path(name.as_bytes())?, ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS);
    match rustix::fs::openat2(root, path, OFlags::RDWR | OFlags::CLOEXEC, Mode::empty(), resolve) {
        Err(
            Errno::NOENT | Errno::NOTDIR | Errno::ISDIR | Errno::LOOP | Errno::INVAL | Errno::NAMETOOLONG,
        ) => Err(TreeError::Refused(format!(
            "the archive needs the file `{}`, with no symlink in its path",
            shown(name)
        ))),
        opened => opened.map(File::from).map_err(TreeError::io("open", shown(name))),
    }
}

fn too_large(name: &str, limit_bytes: usize) -> TreeError {
    TreeError::Refused(format!(
        "the text file `{name}` is larger than the limit of {} MiB",
        limit_bytes >> 20
    ))
}

fn read(file: &File, name: &str, limit_bytes: usize) -> Result<Vec<u8>, TreeError> {
    let mut bytes = Vec::new();
    file.take(limit_bytes as u64 + 1).read_to_end(&mut bytes).map_err(TreeError::io("read", name))?;
    if bytes.len() > limit_bytes { Err(too_large(name, limit_bytes)) } else { Ok(bytes) }
}

fn manifest(root: &File) -> Result<LayerManifest, TreeError> {
    let bytes = read(&open(root, MANIFEST)?, MANIFEST, MAX_MANIFEST_BYTES)?;
    let manifest: LayerManifest = serde_json::from_slice(&bytes).map_err(|error| {
        let error = shown(&error.to_string());
        TreeError::Refused(format!(
            "`{MANIFEST}` is not valid, or needs a later version of the worker: {error}"
        ))
    })?;
    let own = std::env::consts::ARCH;
    match manifest.architecture.as_deref().filter(|built| *built != own).map(shown) {
        None => Ok(manifest),
        Some(built) => Err(TreeError::Refused(format!(
            "it was built for {built}, but this worker is {own}; give the task the `architecture` {built}"
        ))),
    }
}

/// The files of the layer in `root` that [`install`] changes.
pub(crate) fn files_with_prefix(root: &Path) -> Result<BTreeSet<PathBuf>, TreeError> {
    let manifest = manifest(&File::open(root).map_err(TreeError::io("open", root.display()))?)?;
    manifest.text_files.iter().chain(&manifest.binary_files).map(|name| plain_path(name.as_bytes())).collect()
}

fn prefixes<'a>(manifest: &'a LayerManifest, place: &'a LayerPlace) -> Result<Prefixes<'a>, TreeError> {
    let own = Some(&manifest.prefix).filter(|prefix| !prefix.is_empty());
    let mut pairs = Vec::new();
    for (old, new) in
        own.zip(Some(&place.path)).into_iter().chain(manifest.base_prefix.iter().zip([&place.base]))
    {
        if !old.starts_with('/') || old.ends_with('/') || old.contains('\0') || old.len() > MAX_PREFIX_BYTES {
            return Err(TreeError::Refused(format!(
                "the prefix `{}` must be an absolute path of at most {MAX_PREFIX_BYTES} bytes, with no `/` at its end",
                shown(old)
            )));
        }
        let Some(new) = new.to_str().filter(|new| !new.contains(SPECIAL)) else {
            return Err(TreeError::Refused(format!(
                "scripts and PATH cannot name {}; give the worker a data directory without quotes, `:`, `$` and `\\`",
                new.display()
            )));
        };
        pairs.push((old.as_str(), new));
    }
    Ok(Prefixes::new(pairs))
}

/// Checks variables, and replaces the prefixes in them. `left_bytes` is the room for them and for further ones.
fn variables<'a>(
    listed: impl Iterator<Item = (&'a String, String)>,
    prefixes: &Prefixes<'_>,
    left_bytes: &mut usize,
) -> Result<BTreeMap<String, String>, TreeError> {
    let one = |(name, value): (&String, String)| {
        if name.is_empty() || name.contains(['=', '\0']) || value.contains('\0') {
            let name = shown(name);
            return Err(TreeError::Refused(format!(
                "the variable `{name}` needs a name without `=`, and no NUL"
            )));
        }
        let value =
            left_bytes.checked_sub(name.len()).and_then(|left| prefixes.replace(value.as_bytes(), left));
        let value = value.ok_or_else(|| {
            TreeError::Refused(format!(
                "its variables are larger than the limit of {} KiB",
                MAX_VARIABLES_BYTES >> 10
            ))
        })?;
        *left_bytes -= name.len() + value.len();
        Ok((name.clone(), String::from_utf8_lossy(&value).into_owned()))
    };
    listed.map(one).collect()
}

/// Prepares the layer in `root`, which no task has seen yet. `reserve` is called before a file grows.
pub(crate) fn install(
    root: &Path,
    place: &LayerPlace,
    reserve: &mut dyn FnMut(u64) -> Result<(), TreeError>,
) -> Result<LayerSettings, TreeError> {
    let directory = File::open(root).map_err(TreeError::io("open", root.display()))?;
    let manifest = manifest(&directory)?;
    let prefixes = prefixes(&manifest, place)?;
    let (texts, mut done) = (manifest.text_files.iter().map(|name| (name, true)), BTreeSet::new());
    for (name, is_text) in texts.chain(manifest.binary_files.iter().map(|name| (name, false))) {
        let (file, name) = (open(&directory, name)?, shown(name));
        let before = file.metadata().map_err(TreeError::io("read", &name))?;
        // A file can have several names.
        if !done.insert(before.ino()) {
            continue;
        }
        if is_text {
            let text = prefixes.replace_in_text(&read(&file, &name, MAX_TEXT_BYTES)?);
            let text = text.ok_or_else(|| too_large(&name, MAX_TEXT_BYTES))?;
            reserve((text.len() as u64).saturating_sub(before.len()))?;
            let written = file.write_all_at(&text, 0).and_then(|()| file.set_len(text.len() as u64));
            written.map_err(TreeError::io("write", &name))?;
        } else {
            prefixes.replace_in_binary(&file, &name)?;
        }
        before.modified().and_then(|time| file.set_modified(time)).map_err(TreeError::io("write", &name))?;
    }
    let plain = manifest.variables.iter().map(|(name, value)| (name, value.clone()));
    let lists =
        manifest.paths.iter().filter(|(_, list)| !list.is_empty()).map(|(name, list)| (name, list.join(":")));
    let mut left_bytes = MAX_VARIABLES_BYTES;
    Ok(LayerSettings {
        variables: variables(plain, &prefixes, &mut left_bytes)?,
        paths: variables(lists, &prefixes, &mut left_bytes)?,
        stamp: place.is_exposed.then(|| seal(root)).transpose().map_err(|error| match error.kind() {
            io::ErrorKind::InvalidFilename => {
                TreeError::Refused("a path in the archive is too long".to_owned())
            }
            _ => TreeError::io("protect", root.display())(error),
        })?,
        archive: Some(place.archive),
        boot: boot().map_err(TreeError::io("read", "the machine's boot id"))?,
    })
}

/// Changes the mode of each directory and file of a tree. Returns the last of them.
pub(crate) fn change_modes(root: &Path, change: impl Fn(u32) -> u32) -> io::Result<PathBuf> {
    let (mut open, mut last) = (vec![root.to_owned()], root.to_owned());
    while let Some(path) = open.pop() {
        let facts = path.symlink_metadata()?;
        if facts.is_symlink() {
            continue;
        }
        std::fs::set_permissions(&path, Permissions::from_mode(change(facts.mode())))?;
        if facts.is_dir() {
            for entry in path.read_dir()? {
                open.push(entry?.path());
            }
        }
        last = path;
    }
    Ok(last)
}

/// Takes away the permission to write, and returns the layer's stamp.
fn seal(root: &Path) -> io::Result<[u8; 32]> {
    let last = change_modes(root, |mode| mode & 0o555)?;
    let stamp = stamp_of_layer(root)?;
    // A write within the same tick could leave the stamp as it is.
    std::thread::sleep(Stamp::of(&last.metadata()?).rest_of_tick());
    Ok(stamp)
}
