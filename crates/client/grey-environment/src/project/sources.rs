//! Decides for each file of a project whether its build gets the content, a stand-in, or nothing.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use grey_files::{Found, Purpose, Walk};
use grey_inputs::{digest_of_file, is_executable, line_endings};
use grey_proof::Digest;

use super::order::{Item, PACK_FILE};
use crate::error::EnvironmentError;
use crate::step::Content;

/// A larger file is an input of its own, whose digest the client remembers instead of reading it in every run.
const SMALL_FILE_BYTES: u64 = 64 << 10;
/// A task has at most 1,024 inputs.
const MAX_LARGE_FILES: usize = 900;
const MAX_PACK_BYTES: u64 = 1 << 30;

/// The files that tell a backend what to do.
const SCRIPTS: &str = "pyproject.toml setup.py setup.cfg MANIFEST.in hatch.toml hatch_build.py pdm_build.py \
                       CMakeLists.txt meson.build Cargo.toml build.rs";
/// Other files that backends usually read, in any directory.
const SETTINGS: &str = "uv.toml .python-version Cargo.lock meson.options meson_options.txt VERSION version.py \
                        _version.py __version__.py __about__.py";
/// The beginnings of the names that they read beside a `pyproject.toml`.
const DOCUMENTS: &str = "README LICENSE LICENCE COPYING NOTICE AUTHORS requirements .gitignore";
/// As in `os.path.getmtime`, `st_mtime` and `newer_group` of setuptools.
const TIME_WORDS: &str = "getmtime mtime newer";
pub(super) const C_SUFFIXES: &str = "c cc cpp cxx h hh hpp hxx";
const OTHER_COMPILED_SUFFIXES: &str = "pyx pxd pxi rs cu cuh f F f90 F90 pyf S i inc inl cmake";

pub(super) fn is_among(word: &str, words: &str) -> bool {
    words.split(' ').any(|known| known == word)
}

fn directory_and_name(path: &str) -> (&str, &str) {
    path.rsplit_once('/').unwrap_or(("", path))
}

pub(super) fn suffix(path: &str) -> &str {
    directory_and_name(path).1.rsplit_once('.').map_or("", |(_, suffix)| suffix)
}

/// The directories above a path, without the project itself.
fn above(path: &str) -> impl Iterator<Item = &str> {
    path.match_indices('/').filter_map(|(end, _)| path.get(..end))
}

fn is_within(path: &str, top: &str) -> bool {
    top.is_empty() || path.strip_prefix(top).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

#[derive(Debug)]
struct Entry {
    local: PathBuf,
    found: Found,
    is_untracked: bool,
    /// Whether the build gets its content without asking.
    is_likely: bool,
    /// Whether the build sees it at all.
    is_shown: bool,
    /// For a reader: the content with the line endings that the author had, if those differ.
    converted: Option<Vec<u8>>,
}

/// The files of a project.
#[derive(Debug)]
pub(super) struct Sources {
    entries: BTreeMap<String, Entry>,
    is_in_repository: bool,
}

impl Sources {
    pub(super) fn list(root: &Path, walk: &Walk) -> Result<Sources, EnvironmentError> {
        let mut entries = Vec::new();
        let report = walk.run::<EnvironmentError>(root, Purpose::Project, &mut |entry| {
            let grey_files::Entry { local, path, found, is_untracked } = entry;
            // A wheel cannot have other names, and Python writes bytecode whenever the user runs the code.
            let path = String::from_utf8(path).ok().filter(|path| !path.contains("__pycache__"));
            let entry =
                Entry { local, found, is_untracked, is_likely: false, is_shown: false, converted: None };
            entries.extend(path.map(|path| (path, entry)));
            Ok(())
        })?;
        Ok(Sources { entries: entries.into_iter().collect(), is_in_repository: report.is_in_repository })
    }

    pub(super) fn has(&self, path: &str) -> bool {
        path.is_empty() || self.entries.contains_key(path)
    }

    fn entry(&self, directory: &str, name: &str) -> Option<&Entry> {
        self.entries.get(format!("{directory}/{name}").trim_start_matches('/'))
    }

    /// The text of a file, or nothing. The backend reports a file that it cannot read.
    pub(super) fn text(&self, directory: &str, name: &str) -> String {
        self.entry(directory, name)
            .and_then(|entry| crate::text::read_for_search(&entry.local).ok())
            .unwrap_or_default()
    }

    /// Marks the files that the builds of these packages probably read.
    pub(super) fn guess(&mut self, packages: &[&str]) {
        let compiles = |package: &&str| {
            let scripts = ["setup.py", "CMakeLists.txt", "meson.build", "Cargo.toml"];
            scripts.iter().any(|name| self.entry(package, name).is_some())
                || self.text(package, "pyproject.toml").contains("ext-modules")
        };
        let compiling: Vec<&str> = packages.iter().copied().filter(compiles).collect();
        let names: HashSet<&str> = SCRIPTS.split(' ').chain(SETTINGS.split(' ')).collect();
        let compiled: HashSet<&str> =
            C_SUFFIXES.split(' ').chain(OTHER_COMPILED_SUFFIXES.split(' ')).collect();
        for (path, entry) in &mut self.entries {
            let (directory, name) = directory_and_name(path);
            let is_document = packages.iter().any(|package| is_within(package, directory))
                && DOCUMENTS.split(' ').any(|start| name.starts_with(start));
            let is_compiled =
                compiling.iter().any(|top| is_within(path, top)) && compiled.contains(suffix(name));
            entry.is_likely =
                names.contains(name) || is_document || is_compiled || packages.contains(&path.as_str());
        }
    }

    /// Shows everything except for what looks like a result, because each new name means a new build. A result is not in
    /// Git, is no code, lies below no directory with code (apart from the top of a package), and is not named by a file
    /// that directs the build. The build cannot report that it has looked for a file in vain, hence this caution.
    pub(super) fn show_related(&mut self, packages: &[&str], needs: &BTreeSet<String>) {
        let (mut scripts, mut with_code) = (String::new(), HashSet::new());
        for (path, entry) in &mut self.entries {
            let (directory, name) = directory_and_name(path);
            let (is_python, is_needed) = (suffix(name) == "py", needs.contains(path));
            if (entry.is_likely && is_among(name, SCRIPTS)) || (is_python && is_needed) {
                scripts += &crate::text::read_for_search(&entry.local).unwrap_or_default();
                scripts.push('\n');
            }
            entry.is_shown = is_python || is_needed || entry.is_likely;
            if entry.is_shown && !with_code.contains(directory) && !packages.contains(&directory) {
                with_code.insert(directory.to_owned());
            }
        }
        let words: HashSet<&str> =
            scripts.split(|letter: char| !letter.is_alphanumeric() && !"._-".contains(letter)).collect();
        for (path, entry) in self.entries.iter_mut().filter(|(_, entry)| !entry.is_shown) {
            entry.is_shown = (self.is_in_repository && !entry.is_untracked)
                || above(path).any(|directory| with_code.contains(directory))
                || path.split('/').any(|name| words.contains(name))
                // As in `glob("*.proto")`.
                || path.rfind('.').and_then(|dot| path.get(dot..)).is_some_and(|end| words.contains(end));
        }
    }

    /// Leaves the entries that the author had, too, and shows only those that a build may depend on.
    /// Returns the paths that the author's build got beyond the likely ones.
    pub(super) fn follow_author(
        &mut self,
        packages: &[&str],
        signed: &BTreeMap<&String, &Item>,
    ) -> BTreeSet<String> {
        self.entries.retain(|path, entry| !entry.is_untracked || signed.contains_key(path));
        let is_needed = |(path, entry): &(&String, &Entry)| {
            !entry.is_likely && matches!(signed.get(path), Some(Item::Packed { .. } | Item::Input { .. }))
        };
        let needs = self.entries.iter().filter(is_needed).map(|(path, _)| path.clone()).collect();
        // A later commit may add any other file.
        self.is_in_repository = false;
        self.show_related(packages, &needs);
        for (path, entry) in &mut self.entries {
            entry.is_shown |= signed.contains_key(path);
        }
        needs
    }

    /// Gives text files the line endings with which they have the size or the digest that the author's build got.
    pub(super) fn follow_line_endings(
        &mut self,
        signed: &BTreeMap<&String, &Item>,
        digests: &BTreeMap<String, Digest>,
    ) {
        for (path, entry) in &mut self.entries {
            let Found::File(facts) = &entry.found else { continue };
            entry.converted = match signed.get(path) {
                Some(Item::Packed { size_bytes, .. }) if *size_bytes != facts.len() => {
                    line_endings::converted(&entry.local, |own, _| own == *size_bytes)
                }
                Some(Item::Input { name, .. })
                    if digest_of_file(&entry.local).ok().as_ref() != digests.get(name) =>
                {
                    line_endings::converted(&entry.local, |_, own| Some(&own) == digests.get(name))
                }
                _ => None,
            };
        }
    }

    pub(super) fn converted(&self) -> impl Iterator<Item = PathBuf> {
        self.entries.values().filter(|entry| entry.converted.is_some()).map(|entry| entry.local.clone())
    }

    /// The files whose content the build gets.
    pub(super) fn read(&self, needs: &BTreeSet<String>) -> Vec<PathBuf> {
        let read = self.entries.iter().filter(|(path, entry)| entry.is_likely || needs.contains(*path));
        read.filter(|(_, entry)| matches!(entry.found, Found::File(_)))
            .map(|(_, entry)| entry.local.clone())
            .collect()
    }

    /// Returns whether the build then sees another file.
    pub(super) fn show_all(&mut self) -> bool {
        let is_hidden = |entry: &Entry| !entry.is_shown && !matches!(entry.found, Found::Directory);
        let is_more = self.entries.values().any(is_hidden);
        self.entries.values_mut().for_each(|entry| entry.is_shown = true);
        is_more
    }

    pub(super) fn shown(&self) -> impl Iterator<Item = &String> {
        self.entries.iter().filter(|(_, entry)| entry.is_shown).map(|(path, _)| path)
    }

    /// The order of the files by time, if a script of the build seems to decide by it. Any edit can change that order,
    /// so other builds go without it.
    pub(super) fn ranks(&self, needs: &BTreeSet<String>) -> BTreeMap<String, u32> {
        let has_makefile = self.shown().any(|path| path.to_ascii_lowercase().ends_with("makefile"));
        let is_sign = |word: &str| is_among(word, TIME_WORDS) || (has_makefile && word == "make");
        let compares = self.entries.iter().any(|(path, entry)| {
            suffix(path) == "py"
                && (entry.is_likely || needs.contains(path))
                && crate::text::read_for_search(&entry.local)
                    .is_ok_and(|text| text.split(|letter: char| !letter.is_alphanumeric()).any(is_sign))
        });
        let mut by_time: BTreeMap<_, Vec<&String>> = BTreeMap::new();
        for (path, entry) in self.entries.iter().filter(|(_, entry)| compares && entry.is_shown) {
            if let Found::File(facts) = &entry.found {
                by_time.entry(facts.modified().ok()).or_default().push(path);
            }
        }
        by_time
            .into_values()
            .zip(0..)
            .flat_map(|(paths, rank)| paths.into_iter().map(move |path| (path.clone(), rank)))
            .collect()
    }

    pub(super) fn has_c_sources(&self) -> bool {
        let is_c = |path: &str| is_among(suffix(path), C_SUFFIXES) || suffix(path) == "pyx";
        self.entries.iter().any(|(path, entry)| entry.is_likely && is_c(path))
    }

    /// Lists the entries that the build sees, and adds their content to `inputs`.
    pub(super) fn items(
        &self,
        needs: &BTreeSet<String>,
        inputs: &mut BTreeMap<String, Content>,
    ) -> Result<Vec<(String, Item)>, EnvironmentError> {
        let (mut items, mut files) = (Vec::new(), Vec::new());
        for (path, entry) in self.entries.iter().filter(|(_, entry)| entry.is_shown) {
            let item = match &entry.found {
                Found::File(facts) if entry.is_likely || needs.contains(path) => {
                    let size_bytes = entry.converted.as_ref().map_or(facts.len(), |bytes| bytes.len() as u64);
                    files.push((path, entry, is_executable(facts), size_bytes));
                    continue;
                }
                Found::File(facts) => Item::StandIn { executable: is_executable(facts) },
                Found::Directory => Item::Directory,
                Found::Link(target) => Item::Link(String::from_utf8_lossy(target).into_owned()),
            };
            items.push((path.clone(), item));
        }
        files.sort_by_key(|(.., size_bytes)| Reverse(*size_bytes));
        let mut pack = Vec::new();
        for (index, (path, entry, executable, size_bytes)) in files.into_iter().enumerate() {
            let item = if index < MAX_LARGE_FILES && size_bytes > SMALL_FILE_BYTES {
                let name = format!("source-{index}");
                let content = entry
                    .converted
                    .clone()
                    .map_or_else(|| Content::File(entry.local.clone()), Content::Bytes);
                inputs.insert(name.clone(), content);
                Item::Input { executable, name }
            } else if let Some(bytes) = &entry.converted {
                pack.extend_from_slice(bytes);
                Item::Packed { executable, size_bytes }
            } else {
                Item::Packed { executable, size_bytes: append(&entry.local, &mut pack)? }
            };
            items.push((path.clone(), item));
        }
        inputs.insert(PACK_FILE.to_owned(), Content::Bytes(pack));
        Ok(items)
    }
}

fn append(path: &Path, pack: &mut Vec<u8>) -> Result<u64, EnvironmentError> {
    let room_bytes = MAX_PACK_BYTES.saturating_sub(pack.len() as u64);
    let read = File::open(path).and_then(|file| file.take(room_bytes + 1).read_to_end(pack));
    let size_bytes = read.map_err(EnvironmentError::io(path))? as u64;
    if size_bytes > room_bytes {
        let problem = format!(
            "with this file, the build of the project reads more than {} GiB besides its {MAX_LARGE_FILES} largest \
             files; list data in .greyignore, and send it as an input",
            MAX_PACK_BYTES >> 30
        );
        return Err(EnvironmentError::invalid(path, problem));
    }
    Ok(size_bytes)
}
