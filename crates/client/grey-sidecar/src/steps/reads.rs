//! Finds the paths on which a snapshot depends, beside the entries of its working directory.

use std::path::{Path, PathBuf};

use grey_client::environment::Built;
use grey_files::{GIT_IGNORE, GREY_IGNORE, PERSONAL_FILE};
use grey_inputs::{Inputs, OtherReads};
use grey_taskfile::DEFAULTS_FILE;

use crate::snapshot::Snapshot;

/// The files that decide about a project, in its directory or above it.
const RULES: [&str; 8] = [
    GIT_IGNORE,
    GREY_IGNORE,
    DEFAULTS_FILE,
    PERSONAL_FILE,
    ".git/HEAD",
    ".git/index",
    ".git/info",
    ".git/info/exclude",
];

pub(super) fn add(snapshot: &mut Snapshot, inputs: &Inputs, built: &[Built], here: &Path) {
    let OtherReads { files, packed, has_patterns } = inputs.other_reads();
    let mut others = [files, inputs.unsent_rules()].concat();
    others.extend(built.iter().map(|built| built.source.clone()).filter(|source| source.is_file()));
    others.extend(built.iter().flat_map(|built| built.evidence.files.clone()));
    for path in others {
        // A symlink can get another target, and its target other data.
        snapshot.files.extend(path.canonicalize());
        snapshot.files.push(here.join(path));
    }
    for directory in here.ancestors() {
        for name in RULES {
            let path = directory.join(name);
            if path.symlink_metadata().is_ok() {
                snapshot.files.push(path)
            } else {
                snapshot.absent.push(path)
            }
        }
    }
    snapshot.directories.clone_from(&snapshot.sent.projects);
    if has_patterns {
        let named = snapshot.sent.entries.iter().filter(|entry| !entry.is_of_project);
        let parents = named.filter_map(|entry| Some(entry.local.as_ref()?.parent()?.to_owned()));
        snapshot.directories.extend(parents);
    }
    let mut waiting: Vec<PathBuf> = packed.iter().flat_map(|top| top.canonicalize()).collect();
    while let Some(directory) = waiting.pop() {
        for entry in directory.read_dir().into_iter().flatten().flatten() {
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                waiting.push(entry.path());
            } else {
                snapshot.files.push(entry.path());
            }
        }
        snapshot.directories.push(directory);
    }
    snapshot.files.sort();
    snapshot.files.dedup();
}
