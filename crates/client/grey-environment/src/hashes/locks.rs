//! The hashes in `uv.lock`, `poetry.lock` and `pylock.toml`. Uv checks only the file that it installs, and is content
//! if any one of that file's hashes fits.

use toml::{Table, Value};

use super::{is_same_version, is_strong};
use crate::text;

/// The keys of a package that have its files.
pub(crate) const FILE_KEYS: [&str; 4] = ["sdist", "wheels", "archive", "files"];

pub(crate) fn field<'a>(value: &'a Value, key: &str) -> Option<&'a str> {
    value.get(key)?.as_str()
}

fn packages(lock: &Table) -> impl Iterator<Item = &Value> {
    ["package", "packages"].into_iter().flat_map(|key| text::items(lock.get(key)))
}

pub(crate) fn files(package: &Value) -> impl Iterator<Item = &Value> {
    FILE_KEYS.into_iter().flat_map(|key| text::items(package.get(key)))
}

/// Each hash of a file, as `ALGORITHM:DIGITS`.
pub(crate) fn hashes(file: &Value) -> Vec<String> {
    let listed = text::entries(file.get("hashes"));
    let listed =
        listed.map(|(algorithm, digits)| format!("{algorithm}:{}", digits.as_str().unwrap_or_default()));
    listed.chain(field(file, "hash").map(str::to_owned)).collect()
}

/// Whether uv checks a file with these hashes, and none of them is too weak.
fn is_enforced(hashes: &[String]) -> bool {
    hashes.iter().any(|hash| is_strong(hash)) && !hashes.iter().any(|hash| hash.starts_with("md5:"))
}

/// The hashes of each file of a version. An entry without files, as for a repository, counts as a file without any.
fn hashes_of(lock: &Table, name: &str, version: &str) -> Vec<Vec<String>> {
    let mut found = Vec::new();
    for package in packages(lock) {
        let Some(written) = field(package, "name").filter(|written| text::package_name(written) == name)
        else {
            continue;
        };
        if field(package, "version").is_some_and(|locked| !is_same_version(locked, version)) {
            continue;
        }
        // Poetry's first format lists them apart.
        let apart = text::get(lock, "metadata.files").and_then(|all| all.get(written).or(all.get(name)));
        let own = Vec::from_iter(files(package).chain(text::items(apart)).map(hashes));
        found.extend(if own.is_empty() { vec![Vec::new()] } else { own });
    }
    found
}

/// Whether each file that the lock `used` allows for a version has a hash of the user's own lock, which uv checks.
pub(crate) fn covers(own: &Table, used: &Table, name: &str, version: &str) -> bool {
    let allowed = hashes_of(own, name, version);
    let files = hashes_of(used, name, version);
    !files.is_empty() && files.iter().all(|hashes| is_enforced(hashes) && allowed.contains(hashes))
}

/// Whether a package has hashes, and a file that uv does not check by default.
pub(super) fn has_skippable(lock: &Table) -> bool {
    packages(lock).any(|package| {
        let all = Vec::from_iter(files(package).map(hashes));
        all.iter().any(|hashes| !hashes.is_empty()) && !all.iter().all(|hashes| is_enforced(hashes))
    })
}
