//! Rules for the folders of a crate: no cycle of imports passes through one, and each has few files.
//!
//! The *children* of a directory are its folders and its files. `foo.rs` with a folder `foo/` is one child. A `lib.rs` or
//! `mod.rs` stands for the directory itself and is none of its children, so it may use them and they may use it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fs;
use std::path::Path;

use super::imports::{Modules, Sources};

/// Modules that list every feature of their crate and that every feature names: the source directory, the module's path
/// below it, and the reason. Their imports of other modules do not count.
pub const REGISTRIES: &[(&str, &str, &str)] = &[
    ("crates/core/grey-core/src", "state", "it has the tables of all features, and all features read them"),
    ("crates/core/grey-core/src", "command", "it has the commands of all features in one encoded type"),
];

/// The source directories among whose children even a cycle of files is forbidden.
pub const WITHOUT_ANY_CYCLE: [&str; 3] =
    ["crates/node/grey-node/src", "crates/server/grey-server/src", "crates/hosting/grey-hosting/src"];

/// A folder should have about 20 files at most. Its `mod.rs` and files of tests do not count.
pub const MAX_FOLDER_FILES: usize = 22;

/// The most places that a report shows for one step of a cycle.
const SHOWN_PLACES: usize = 4;

/// For each child of a directory, the children that it imports, with the places.
type Graph<'a> = BTreeMap<&'a str, BTreeMap<&'a str, Vec<&'a str>>>;

/// The Rust files below a directory.
pub fn read_sources(directory: &Path) -> Sources {
    let mut sources = Sources::new();
    for entry in fs::read_dir(directory).unwrap().map(Result::unwrap) {
        let name = entry.file_name().into_string().unwrap();
        if entry.path().is_dir() {
            let below = read_sources(&entry.path()).into_iter();
            sources.extend(below.map(|(file, text)| (format!("{name}/{file}"), text)));
        } else if name.ends_with(".rs") {
            sources.insert(name, fs::read_to_string(entry.path()).unwrap());
        }
    }
    sources
}

/// The shortest cycle through a child, beginning with it.
fn shortest_cycle<'a>(graph: &Graph<'a>, start: &'a str) -> Option<Vec<&'a str>> {
    let (mut ways, mut seen) = (VecDeque::from([vec![start]]), BTreeSet::new());
    while let Some(way) = ways.pop_front() {
        for next in graph.get(way.last()?).into_iter().flat_map(BTreeMap::keys) {
            if *next == start {
                return Some(way);
            }
            if seen.insert(*next) {
                ways.push_back([&way[..], &[*next]].concat());
            }
        }
    }
    None
}

fn describe(graph: &Graph<'_>, directory: &[String], cycle: &[&str]) -> String {
    let closed = [cycle, &cycle[..1]].concat();
    let inside: String = directory.iter().map(|name| format!("{name}/")).collect();
    let mut text = format!("{inside}{}", closed.join(" -> "));
    for step in closed.windows(2) {
        let places = &graph[step[0]][step[1]];
        let shown = places[..places.len().min(SHOWN_PLACES)].join(", ");
        text += &format!("\n    {} -> {}, {} time(s): {shown}", step[0], step[1], places.len());
    }
    text
}

/// The forbidden cycles of a crate. The first line of each names its members, and the others the imports.
pub fn cycles(modules: &Modules, registries: &[&str], with_top_files: bool) -> Vec<String> {
    let imports = modules.imports();
    let is_in = |module: &[String], registry: &str| {
        module.starts_with(&registry.split('/').map(str::to_owned).collect::<Vec<_>>())
    };
    let mut graphs: BTreeMap<&[String], Graph<'_>> = BTreeMap::new();
    for import in &imports {
        let (from, to) = (&import.from, &import.to);
        let is_excepted = registries.iter().any(|registry| is_in(from, registry) && !is_in(to, registry));
        let shared = from.iter().zip(to).take_while(|(one, other)| one == other).count();
        if let (Some(user), Some(used), false) = (from.get(shared), to.get(shared), is_excepted) {
            let graph = graphs.entry(&from[..shared]).or_default();
            graph.entry(user).or_default().entry(used).or_default().push(&import.place);
        }
    }
    let mut found = Vec::new();
    for (directory, graph) in &graphs {
        let is_checked = |child: &str| {
            let folder: String =
                directory.iter().map(String::as_str).chain([child, ""]).collect::<Vec<_>>().join("/");
            (with_top_files && directory.is_empty())
                || modules.files.keys().any(|file| file.starts_with(&folder))
        };
        let mut reported = BTreeSet::new();
        for cycle in
            graph.keys().filter(|child| is_checked(child)).filter_map(|child| shortest_cycle(graph, child))
        {
            if reported.insert(cycle.iter().copied().collect::<BTreeSet<_>>()) {
                found.push(describe(graph, directory, &cycle));
            }
        }
    }
    found
}

/// The folders with more than [`MAX_FOLDER_FILES`] files, and their numbers of files.
pub fn crowded_folders(modules: &Modules) -> Vec<(String, usize)> {
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    for (folder, name) in modules.files.keys().map(|file| file.rsplit_once('/').unwrap_or((".", file))) {
        *counts.entry(folder.to_owned()).or_default() +=
            usize::from(!["lib.rs", "main.rs", "mod.rs"].contains(&name));
    }
    counts.into_iter().filter(|(_, files)| *files > MAX_FOLDER_FILES).collect()
}

/// The forbidden cycles of a source directory of the workspace, such as `crates/formats/grey-api/src`.
pub fn cycles_in(root: &Path, source: &str) -> Vec<String> {
    let modules = Modules::read(&read_sources(&root.join(source)));
    let registries: Vec<&str> =
        REGISTRIES.iter().filter(|(of, ..)| *of == source).map(|(_, module, _)| *module).collect();
    cycles(&modules, &registries, WITHOUT_ANY_CYCLE.contains(&source))
}
