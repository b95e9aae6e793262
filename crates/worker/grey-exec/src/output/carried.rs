//! Adds a task's output files to its checkpoint, so that the next attempt starts with them.
//!
//! They lie beside `last`, in directories with the names of their places. The task runs meanwhile, so each file is copied
//! as it is at that moment, as a disk has it after a crash. No copy is older than the checkpoint.

use std::fs::File;
use std::io::Read;
use std::os::fd::AsFd;

use grey_agent::{Captured, CapturedFile};
use grey_core::TaskSpec;
use grey_directory::{LARGE_FILE_BYTES, MAX_ENTRIES, walk_order};
use rustix::fs::{FileType, Mode, OFlags};
use rustix::io::Errno;

use super::file::{Refusal, has_other_name, is_foreign, unreadable};
use super::packing::Packer;
use super::places::search;
use super::search::Search;
use crate::directory::{AttemptDirectory, OUT};
use crate::inputs::baseline::Baseline;
use crate::inputs::overlay::Layers;
use crate::reading::{open, read_link};

/// Adds all files that would be outputs if the attempt ended now, at most `left_bytes` together.
pub(super) fn add(
    packer: &mut Packer,
    directory: &AttemptDirectory,
    spec: &TaskSpec,
    mut left_bytes: u64,
) -> Result<(), Refusal> {
    let (baseline, layers) = (Baseline::read(directory), Layers::of(&directory.path));
    let places = search(directory, spec, &baseline, MAX_ENTRIES as usize)?;
    // Even without files, this directory tells the next attempt that none are missing.
    packer.directory(OUT.as_bytes())?;
    for place in &places {
        if !place.is_complete {
            return Err(Refusal::Refused("there are too many output files".to_owned()));
        }
        let Search { wanted, empty, .. } = &place.search;
        let files = wanted.iter().map(|one| (one.path.as_slice(), one.kind));
        let mut entries: Vec<_> =
            files.chain(empty.iter().map(|path| (&path[..], FileType::Directory))).collect();
        entries.sort_by(|left, right| walk_order(left.0, right.0));
        for (path, kind) in entries {
            // The next attempt gets its inputs anyway.
            if place.name != OUT && baseline.has(place.search.root.as_fd(), path, false) {
                continue;
            }
            let name = [place.name.as_bytes(), b"/", path].concat();
            match kind {
                FileType::Directory => packer.directory(&name)?,
                FileType::Symlink => {
                    if let Ok(target) = read_link(place.search.root.as_fd(), path) {
                        packer.link(&name, target.as_bytes())?;
                    }
                }
                FileType::RegularFile => {
                    add_file(packer, spec, (&place.search, &layers), (path, name), &mut left_bytes)?
                }
                // No result has pipes or devices.
                _ => {}
            }
        }
    }
    Ok(())
}

fn add_file(
    packer: &mut Packer,
    spec: &TaskSpec,
    (search, layers): (&Search<'_>, &Layers),
    (path, name): (&[u8], Vec<u8>),
    left_bytes: &mut u64,
) -> Result<(), Refusal> {
    let descriptor = match open(search.root.as_fd(), path, OFlags::empty()) {
        // The task has removed it after the checkpoint, and will do so again.
        Err(Errno::NOENT) => return Ok(()),
        opened => opened.map_err(|error| unreadable(path, error))?,
    };
    let stat = rustix::fs::fstat(&descriptor).map_err(|error| unreadable(path, error))?;
    let size_bytes = u64::try_from(stat.st_size).unwrap_or(u64::MAX);
    let is_own = FileType::from_raw_mode(stat.st_mode).is_file()
        && !has_other_name(&stat, &search.names, false)
        && !is_foreign(&stat, spec);
    let rest = left_bytes.checked_sub(size_bytes).filter(|_| is_own);
    *left_bytes = rest.ok_or_else(|| Refusal::Refused("an output file cannot be copied".to_owned()))?;
    let shared = layers.shown_by(&descriptor)?;
    let mut file = File::from(descriptor).take(size_bytes);
    let content = match shared {
        Some((digest, path)) => Captured::File { path, size_bytes, digest },
        None if size_bytes >= LARGE_FILE_BYTES => packer.copy(file)?,
        None => {
            let mut bytes = Vec::new();
            file.read_to_end(&mut bytes)?;
            Captured::Inline(bytes)
        }
    };
    let executable = Mode::from_raw_mode(stat.st_mode).contains(Mode::XUSR);
    packer.file(CapturedFile { path: name, executable, content })
}
