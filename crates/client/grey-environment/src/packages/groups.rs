//! Sorts the entries of a prefix by the packages that have installed them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use grey_proof::Digest;
use serde_json::{Map, Value};

use super::files::{self, Entry, EntryKind};
use super::prefix::is_from_index;
use super::summary::SKELETON_MARK;
use crate::error::EnvironmentError;
use crate::text;
use crate::tools::{read_json, write};

/// A group has up to 3 parts, and a task has up to 1,024 outputs.
const MAX_GROUPS: usize = 335;
/// Beyond that number, packages share this many groups.
const SHARED_GROUPS: u16 = 300;
/// The start of the name of a group whose entries belong to no package. Their top directory follows.
pub(super) const UNOWNED: &str = "/";
/// The members of a record of conda that differ from build to build.
const MEMBERS_OF_BUILD: [&str; 3] = ["extracted_package_dir", "link", "package_tarball_full_path"];

#[derive(Default)]
pub(super) struct Groups {
    /// By the name of the `.dist-info` directory or of conda's record.
    pub entries: BTreeMap<String, Vec<Entry>>,
    /// The packages that have a file in common with another, each with such a file. It has the content of only one.
    pub overlapping: BTreeMap<String, String>,
    /// The packages of which the prefix has only the skeleton.
    pub skeletons: BTreeSet<String>,
}

/// The packages that list each path.
type Owners = BTreeMap<String, Vec<String>>;

pub(super) fn of_prefix(prefix: &Path) -> Result<Groups, EnvironmentError> {
    let site = files::site_packages(prefix)?.unwrap_or_else(|| prefix.join("site-packages"));
    let site_path = site.strip_prefix(prefix).unwrap_or(&site).display().to_string();
    let mut groups = Groups::default();
    let mut owners = Owners::new();
    for record in files::list(&site)?.iter().filter(|record| is_from_index(record)) {
        let name = files::name(record).to_owned();
        if record.join(SKELETON_MARK).exists() {
            groups.skeletons.insert(name.clone());
        }
        for line in text::read(&record.join("RECORD"))?.lines() {
            add_owner(&mut owners, path_in_record(&site_path, line), &name);
        }
    }
    add_conda_owners(prefix, &mut owners)?;
    let directories = sole_owners(&owners, &site_path);
    for entry in files::entries(prefix, files::is_no_cache)? {
        let names = match owners.get(&entry.path) {
            // Each package of a namespace has its empty `__init__.py`, so that any of them can go.
            Some(names) if entry.kind == EntryKind::EmptyFile || names.len() == 1 => names.clone(),
            Some(names) => {
                groups.overlapping.extend(names.iter().map(|name| (name.clone(), entry.path.clone())));
                names.iter().take(1).cloned().collect()
            }
            None => vec![group_of_unlisted(&entry.path, &directories)],
        };
        for name in names.into_iter().filter(|name| !groups.skeletons.contains(name)) {
            groups.entries.entry(name).or_default().push(entry.clone());
        }
    }
    if groups.entries.len() > MAX_GROUPS {
        groups.entries = merged(groups.entries);
    }
    Ok(groups)
}

fn add_owner(owners: &mut Owners, path: String, name: &str) {
    let names = owners.entry(path).or_default();
    if names.iter().all(|known| known != name) {
        names.push(name.to_owned());
    }
}

/// The path in the prefix of a line of `RECORD`, which is CSV with paths from `site-packages`.
fn path_in_record(site: &str, line: &str) -> String {
    let field = line.rsplitn(3, ',').last().unwrap_or(line);
    let quoted = field.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
    let path = quoted.map_or_else(|| field.to_owned(), |quoted| quoted.replace("\"\"", "\""));
    let mut names = Vec::from_iter(site.split('/'));
    for name in path.split('/') {
        match name {
            "" | "." => {}
            ".." => drop(names.pop()),
            _ => names.push(name),
        }
    }
    names.join("/")
}

/// Also removes the paths of this build from the records.
fn add_conda_owners(prefix: &Path, owners: &mut Owners) -> Result<(), EnvironmentError> {
    for file in files::list(&prefix.join("conda-meta"))? {
        let name = files::name(&file);
        if !name.ends_with(".json") {
            continue;
        }
        let mut record: Map<String, Value> = read_json(&file)?;
        record.retain(|member, _| !MEMBERS_OF_BUILD.contains(&member.as_str()));
        let paths = record.get_mut("paths_data").and_then(|data| data.get_mut("paths")?.as_array_mut());
        for path in paths.into_iter().flatten().filter_map(Value::as_object_mut) {
            path.remove("sha256_in_prefix");
        }
        write(&file, text::json(&record)?)?;
        add_owner(owners, format!("conda-meta/{name}"), name);
        let listed = record.get("files").and_then(Value::as_array);
        for path in listed.into_iter().flatten().filter_map(Value::as_str) {
            add_owner(owners, path.to_owned(), name);
        }
    }
    Ok(())
}

/// The directories below `site-packages`, each with the package that has all files below it, if one does.
fn sole_owners<'a>(owners: &'a Owners, site: &str) -> BTreeMap<&'a str, Option<&'a str>> {
    let mut directories = BTreeMap::new();
    for (path, names) in owners.iter().filter(|(path, _)| path.starts_with(site)) {
        let sole = if let [name] = &names[..] { Some(name.as_str()) } else { None };
        for directory in directories_above(path).filter(|directory| directory.len() > site.len()) {
            let known = directories.entry(directory).or_insert(sole);
            if *known != sole {
                *known = None;
            }
        }
    }
    directories
}

/// The nearest one comes first.
fn directories_above(path: &str) -> impl Iterator<Item = &str> {
    path.rmatch_indices('/').filter_map(|(position, _)| path.get(..position))
}

/// No record lists the empty directories of a package.
fn group_of_unlisted(path: &str, directories: &BTreeMap<&str, Option<&str>>) -> String {
    match directories_above(path).find_map(|directory| directories.get(directory)) {
        Some(Some(owner)) => (*owner).to_owned(),
        _ => format!("{UNOWNED}{}", path.split_once('/').map_or("", |(top, _)| top)),
    }
}

/// Packages share a group by their names, so that one more changes only one group.
fn merged(groups: BTreeMap<String, Vec<Entry>>) -> BTreeMap<String, Vec<Entry>> {
    let mut shared: BTreeMap<u16, (Vec<String>, Vec<Entry>)> = BTreeMap::new();
    let mut all = BTreeMap::new();
    for (name, entries) in groups {
        if name.starts_with(UNOWNED) {
            all.insert(name, entries);
            continue;
        }
        let [high, low, ..] = Digest::of(name.as_bytes()).0;
        let group = shared.entry(u16::from_be_bytes([high, low]) % SHARED_GROUPS).or_default();
        group.0.push(name);
        group.1.extend(entries);
    }
    all.extend(shared.into_values().map(|(names, entries)| (names.join(" "), entries)));
    all
}
