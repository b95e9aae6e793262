//! Keeps the hashes of `uv.lock` in force. With another index, uv locks again and trusts the hashes of that index.

use std::collections::BTreeMap;

use toml::{Table, Value};

use crate::hashes::locks::{field, files};
use crate::text;

/// A file of a package, with its hash.
struct Locked<'a> {
    name: &'a str,
    hash: &'a str,
}

fn file_name(file: &Value) -> &str {
    let location = ["url", "path", "filename"].iter().find_map(|key| field(file, key)).unwrap_or_default();
    location.split(['?', '#']).next().and_then(|path| path.rsplit('/').next()).unwrap_or_default()
}

fn is_from_index(package: &Value) -> bool {
    package.get("source").is_some_and(|source| source.get("registry").is_some())
}

/// Leaves each version in `new` only the files that `original` allows, and gives them their original hashes.
pub(super) fn enforce(original: &Table, new: &mut Table) {
    let mut allowed: BTreeMap<_, Vec<Locked<'_>>> = BTreeMap::new();
    let identity = |package: &Value| ["name", "version"].map(|key| field(package, key).map(str::to_owned));
    for package in text::items(original.get("package")).iter().filter(|package| is_from_index(package)) {
        for (file, hash) in files(package).filter_map(|file| Some((file, field(file, "hash")?))) {
            allowed.entry(identity(package)).or_default().push(Locked { name: file_name(file), hash });
        }
    }
    let packages = new.get_mut("package").and_then(Value::as_array_mut).into_iter().flatten();
    for package in packages.filter(|package| is_from_index(package)) {
        let Some(allowed) = allowed.get(&identity(package)) else { continue };
        let restrict = |file: &mut Value| {
            let same = allowed.iter().find(|locked| Some(locked.hash) == field(file, "hash"));
            let locked = same.or_else(|| allowed.iter().find(|locked| locked.name == file_name(file)));
            let Some((locked, file)) = locked.zip(file.as_table_mut()) else { return false };
            file.insert("hash".to_owned(), locked.hash.into());
            true
        };
        let Some(package) = package.as_table_mut() else { continue };
        package.retain(|key, file| key != "sdist" || restrict(file));
        if let Some(Value::Array(wheels)) = package.get_mut("wheels") {
            wheels.retain_mut(restrict);
        }
    }
}
