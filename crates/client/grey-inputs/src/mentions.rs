//! Searches the source files of a task for the names of variables.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::path::{Path, PathBuf};

use grey_directory::Blob;
use grey_proof::Digest;

use crate::digest_cache::{DigestCache, new_key};
use crate::directories::PackPlan;
use crate::reading::read_bounded;

/// Larger files are data or programs, and are not searched.
pub(crate) const MAX_SOURCE_BYTES: u64 = 4 << 20;
/// The extensions of source code and of settings, and the names of such files that have none.
const SOURCES: &str = "sh bash zsh ksh csh fish py pyx ipynb r rmd qmd jl pl pm rb js jsx mjs cjs ts tsx lua php awk tcl m do \
                       sas c cc cpp cu h hpp f90 go rs java kt scala mk cmake smk nf sbatch slurm makefile gnumakefile \
                       snakefile justfile yaml yml toml ini cfg conf config";
/// The same for names whose extension says nothing.
const SOURCE_NAMES: [&str; 2] = ["CMakeLists.txt", "package.json"];

/// Whether a program may take its instructions from this file.
pub fn is_source(path: &Path, executable: bool) -> bool {
    let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    let end = name.rsplit('.').next().unwrap_or(name);
    executable
        || SOURCE_NAMES.contains(&name)
        || SOURCES.split(' ').any(|known| known.eq_ignore_ascii_case(end))
}

/// Those of `names` that occur in a text as whole words.
pub fn in_text(text: &[u8], names: &BTreeSet<&str>) -> BTreeSet<String> {
    // Few words begin like a name, and the others need no lookup.
    let mut is_start = [false; 256];
    for first in names.iter().filter_map(|name| name.bytes().next()) {
        is_start[usize::from(first)] = true;
    }
    let mut found = BTreeSet::new();
    for word in text.split(|byte| !byte.is_ascii_alphanumeric() && *byte != b'_') {
        if word.first().is_some_and(|first| is_start[usize::from(*first)])
            && let Ok(word) = core::str::from_utf8(word)
            && names.contains(word)
        {
            found.insert(word.to_owned());
        }
    }
    // A hyphen ends a word, so such a name needs a search of its own.
    for name in names.iter().filter(|name| name.contains('-')) {
        if grey_io::text::for_search(text).contains(name) {
            found.insert((*name).to_owned());
        }
    }
    found
}

/// The same for a file. One that cannot be read fails its upload.
pub fn in_file(path: &Path, names: &BTreeSet<&str>) -> BTreeSet<String> {
    in_text(&read_bounded(path, MAX_SOURCE_BYTES).unwrap_or_default(), names)
}

/// The same for the sources of a pack, each name with one of its files. The answer is remembered.
pub(crate) fn in_pack(
    plan: &PackPlan,
    digest: &Digest,
    names: &BTreeSet<&str>,
    digest_cache: &DigestCache,
) -> BTreeMap<String, PathBuf> {
    let mut key = new_key();
    key.field(b"mentions");
    key.field(&digest.0);
    for name in names {
        key.field(name.as_bytes());
    }
    // The record has a line for each name, with the position of its file in the pack.
    let search = || {
        let mut record = String::new();
        let mut is_reliable = true;
        for (position, (path, executable, blob)) in plan.blobs().enumerate() {
            if blob.size_bytes > MAX_SOURCE_BYTES || !is_source(path, executable) {
                continue;
            }
            let bytes = read_bounded(path, MAX_SOURCE_BYTES).unwrap_or_default();
            is_reliable &= Blob::of(&bytes) == blob;
            for name in in_text(&bytes, names) {
                record.push_str(&format!("{name} {position}\n"));
            }
        }
        Ok::<_, Infallible>((record.into_bytes(), is_reliable))
    };
    let Ok(record) = digest_cache.recall(key, search);
    let paths = Vec::from_iter(plan.files().map(|(path, _)| path));
    let mut found = BTreeMap::new();
    for line in String::from_utf8_lossy(&record).lines() {
        if let Some((name, position)) = line.split_once(' ')
            && let Some(path) = position.parse().ok().and_then(|position: usize| paths.get(position))
        {
            found.entry(name.to_owned()).or_insert_with(|| path.to_path_buf());
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn in_text_finds_only_whole_words() {
        let names = BTreeSet::from(["LR", "SEED", "lr", "X"]);
        let text = b"os.environ['SEED'] ${LR:-1} MY_X X2 \xff lr_decay";
        assert_eq!(Vec::from_iter(in_text(text, &names)), ["LR", "SEED"]);
        assert_eq!(Vec::from_iter(in_text(b"open('a-b/c')", &BTreeSet::from(["a-b", "a-c"]))), ["a-b"]);
    }
}
