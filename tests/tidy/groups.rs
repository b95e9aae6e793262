//! The folders below `crates/` are groups, and a crate imports only from its own group and from those below it.

use std::collections::BTreeSet;
use std::fs;

use super::root;

/// Each group, with the groups that it may import besides itself. ARCHITECTURE.md has the picture.
const GROUPS: [(&str, &[&str]); 10] = [
    ("base", &[]),
    ("formats", &["base"]),
    ("core", &["base", "formats"]),
    ("client", &["base", "formats", "core"]),
    ("adapters", &["base", "formats", "core", "client"]),
    ("node", &["base", "formats", "core"]),
    ("server", &["base", "formats", "core", "node", "adapters"]),
    ("worker", &["base", "formats", "core", "node"]),
    ("hosting", &["base", "formats", "core", "client", "node", "server", "worker", "adapters"]),
    ("testing", &["base", "formats", "core", "client", "node", "server", "worker", "adapters"]),
];

/// A crate of the workspace.
pub struct Member {
    group: String,
    /// Its name without `grey-`.
    name: String,
}

impl Member {
    /// Its directory, below the root of the repository.
    pub fn path(&self) -> String {
        format!("crates/{}/grey-{}", self.group, self.name)
    }

    pub fn manifest(&self) -> toml::Table {
        fs::read_to_string(root().join(self.path()).join("Cargo.toml")).unwrap().parse().unwrap()
    }

    /// The crates of the workspace that it imports on any system. Those that only its tests need do not count.
    fn imports(&self) -> Vec<Member> {
        let manifest = self.manifest();
        let mut sections = vec![manifest.get("dependencies")];
        if let Some(targets) = manifest.get("target") {
            sections.extend(targets.as_table().unwrap().values().map(|target| target.get("dependencies")));
        }
        let names = sections.into_iter().flatten().flat_map(|section| section.as_table().unwrap().keys());
        names.filter_map(|name| name.strip_prefix("grey-")).map(member).collect()
    }

    /// The names of the crates that it imports, also through others.
    fn reached(&self) -> BTreeSet<String> {
        let mut reached = BTreeSet::new();
        let mut open = self.imports();
        while let Some(import) = open.pop() {
            if reached.insert(import.name.clone()) {
                open.extend(import.imports());
            }
        }
        reached
    }
}

fn names_in(directory: &str) -> Vec<String> {
    let entries = fs::read_dir(root().join(directory)).unwrap();
    entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
}

pub fn crates() -> Vec<Member> {
    let mut members = Vec::new();
    for group in names_in("crates") {
        for folder in names_in(&format!("crates/{group}")) {
            let name = folder.strip_prefix("grey-").unwrap().to_owned();
            members.push(Member { group: group.clone(), name });
        }
    }
    members
}

pub fn member(name: &str) -> Member {
    crates().into_iter().find(|member| member.name == name).unwrap()
}

#[test]
fn crates_import_only_their_own_group_and_those_below_it() {
    let mut wrong = Vec::new();
    for member in crates() {
        let Some((_, allowed)) = GROUPS.iter().find(|(group, _)| *group == member.group) else {
            panic!("{} is in no known group", member.path());
        };
        for import in member.imports() {
            if import.group != member.group && !allowed.contains(&import.group.as_str()) {
                wrong.push(format!("{} imports {}", member.path(), import.path()));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn programs_do_not_reach_the_insides_of_each_other() {
    let forbidden: [(&str, &[&str]); 7] = [
        ("worker", &["replica", "store", "server", "taskfile"]),
        ("http", &["exec", "worker", "client", "taskfile"]),
        ("hosting", &["client", "taskfile"]),
        ("node", &["replica", "exec", "environment"]),
        // The core is pure, and so is all that it imports.
        ("core", &["io", "api", "files"]),
        // A verifier needs nothing of the cluster that it checks.
        ("proof", &["io", "api", "core"]),
        ("document", &["api", "core", "request"]),
    ];
    for (name, others) in forbidden {
        let reached = member(name).reached();
        for other in others {
            assert!(!reached.contains(&member(other).name), "grey-{name} reaches grey-{other}");
        }
    }
    assert!(member("http").reached().contains("sha256"), "imports through other crates are not followed");
}
