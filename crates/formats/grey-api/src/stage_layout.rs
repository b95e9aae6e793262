//! The paths of results by stage. Fetching, gathering and verifying share these rules.

use std::collections::{BTreeMap, BTreeSet};

use grey_proof::{DIRECTORY_MARK, Digest};

use crate::items::{columns_of, label};

/// The most bytes of a name. File systems allow 255, and it may get a suffix.
const MAX_NAME_BYTES: usize = 200;

/// A text as the name of one directory, on any system.
fn file_name(text: &str) -> String {
    let mut name = text.replace(|letter: char| letter.is_control() || "/\\:*?\"<>|".contains(letter), "_");
    while name.len() > MAX_NAME_BYTES {
        name.pop();
    }
    let is_reserved =
        ["", ".git", "grey-kept"].contains(&name.to_lowercase().as_str()) || name.ends_with(['.', ' ']);
    if is_reserved { name + "_" } else { name }
}

/// The directory for the tasks with this name.
pub fn stage_directory(name: &str) -> String {
    if name.is_empty() { "task".to_owned() } else { file_name(name) }
}

/// For the item and the index of each task of a stage, a text that tells it from the others in every run.
pub fn task_keys<'a>(tasks: impl Iterator<Item = (Option<&'a str>, u32)>) -> Vec<String> {
    let (mut next, mut seen) = (0, BTreeMap::<String, u32>::new());
    let keys = tasks.map(|(item, index)| {
        let number = next.max(u64::from(index));
        next = number + 1;
        let key = match item {
            Some(row) if columns_of(row).is_some() => label(row).replace('/', "\\"),
            Some(item) => item.to_owned(),
            None => number.to_string(),
        };
        match *seen.entry(key.clone()).and_modify(|times| *times += 1).or_insert(1) {
            1 => key,
            // No item has a NUL byte.
            times => format!("{key}\0{times}"),
        }
    });
    keys.collect()
}

fn short_name(key: &str) -> String {
    file_name(key.trim_end_matches('/').rsplit('/').next().unwrap_or(key))
}

fn with_hash(name: &str, key: &str) -> String {
    format!("{name}-{:.16}", Digest::of(key.as_bytes()).to_string())
}

/// The directory of each of these tasks, which have an item or not, and an index.
pub fn task_directories(tasks: &[(Option<String>, u32)]) -> Vec<String> {
    // A rerun comes after the tasks that it does not repeat.
    let mut order = Vec::from_iter(tasks.iter().enumerate());
    order.sort_by_key(|(_, (_, index))| *index);
    let keys = task_keys(order.iter().map(|(_, (item, index))| (item.as_deref(), *index)));
    let names = item_directories(&keys.iter().map(String::as_str).collect());
    let mut placed =
        Vec::from_iter(order.iter().zip(&keys).map(|((place, _), key)| (*place, names.get(key.as_str()))));
    placed.sort_unstable();
    placed.into_iter().map(|(_, name)| name.cloned().unwrap_or_default()).collect()
}

/// Whether a task can have a directory of this name, whichever tasks lie beside it.
pub fn may_be_directory_of(name: &str, item: Option<&str>, index: u32) -> bool {
    let Some(key) = item.and_then(|item| task_keys([(Some(item), 0)].into_iter()).pop()) else {
        return name.parse::<u32>().is_ok_and(|number| number == index || index == 0);
    };
    let repeated = name.rsplit_once('_').map(|(_, times)| format!("{key}\0{times}"));
    let fits = |key: &str| {
        [short_name(key), file_name(key), with_hash(&file_name(key), key)].iter().any(|own| own == name)
    };
    fits(&key) || repeated.is_some_and(|key| fits(&key))
}

/// The directory of each key: its last name if all of those differ, else all of it, else that with a hash.
pub fn item_directories<'a>(keys: &BTreeSet<&'a str>) -> BTreeMap<&'a str, String> {
    let named = |name: fn(&str) -> String| {
        let names: BTreeMap<&str, String> = keys.iter().map(|key| (*key, name(key))).collect();
        let mut seen = BTreeSet::new();
        let repeated =
            names.values().map(|name| name.to_lowercase()).filter(|name| !seen.insert(name.clone()));
        (BTreeSet::from_iter(repeated), names)
    };
    let (repeated, names) = named(short_name);
    if repeated.is_empty() {
        return names;
    }
    let (repeated, mut names) = named(file_name);
    for (key, name) in names.iter_mut().filter(|(_, name)| repeated.contains(&name.to_lowercase())) {
        *name = with_hash(name, key);
    }
    names
}

/// A path, in lower case, that keeps tasks from sharing a directory where letter case does not count. Each file has the
/// key of its task and its path. Equal content is no exception, or the paths would change with the data.
pub fn first_clash<'a>(files: impl Iterator<Item = (&'a str, String)>) -> Option<String> {
    let (mut owners, mut directories) = (BTreeMap::new(), BTreeSet::new());
    for (key, path) in files {
        let path = path.to_lowercase();
        directories.extend(path.match_indices('/').filter_map(|(end, _)| path.get(..end)).map(str::to_owned));
        if path.rsplit('/').next() != Some(DIRECTORY_MARK)
            && owners.insert(path.clone(), key).is_some_and(|other| other != key)
        {
            return Some(path);
        }
    }
    directories.into_iter().find(|path| owners.contains_key(path))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn directories(items: &[&str]) -> Vec<String> {
        let keys = task_keys(items.iter().map(|item| (Some(*item), 0)));
        let names = item_directories(&keys.iter().map(String::as_str).collect());
        keys.iter().map(|key| names[key.as_str()].clone()).collect()
    }

    #[test]
    fn item_directories_are_short_distinct_and_stay_inside() {
        assert_eq!(directories(&["in/a.csv", "in/b.csv"]), ["a.csv", "b.csv"]);
        assert_eq!(directories(&["a/x", "b/x"]), ["a_x", "b_x"]);
        assert_eq!(directories(&[r#"{"in":"a/b","n":1}"#, "x", "x"]), ["in=a_b,n=1", "x", "x_2"]);
        assert_eq!(directories(&["..", "", ".git", "/etc"]), [".._", "_", ".git_", "etc"]);
        let long = "ä".repeat(300);
        let names = directories(&["a", "A", "a/b", "a_b", &long, &format!("{long}x")]);
        assert_eq!(BTreeSet::from_iter(names.iter().map(|name| name.to_lowercase())).len(), 6);
        assert!(names.iter().all(|name| name.len() < 255));
        assert_eq!(task_keys([(None, 0), (None, 0), (None, 7)].into_iter()), ["0", "1", "7"]);
    }

    #[test]
    fn task_directories_do_not_depend_on_the_place_of_a_rerun() {
        assert_eq!(task_directories(&[(None, 0), (None, 2), (None, 1)]), ["0", "2", "1"]);
        let tasks = [r#"{"k":1}"#, "a/x", "b/x", "y", "y", "Y"].map(|item| (Some(item.to_owned()), 0));
        for (name, (item, _)) in task_directories(&tasks).iter().zip(&tasks) {
            assert!(may_be_directory_of(name, item.as_deref(), 0), "{name}");
            assert!(!may_be_directory_of(name, Some(r#"{"k":2}"#), 0), "{name}");
        }
    }

    #[test]
    fn files_clash_by_name_in_any_case_and_with_directories() {
        for (one, other, expected) in [
            ("d/a", "d/b", false),
            ("d/.grey-directory", "d/.grey-directory", false),
            ("a", "a", true),
            ("a", "A", true),
            ("a", "a/b", true),
            ("a/.grey-directory", "a", true),
        ] {
            assert_eq!(
                first_clash([("1", one.to_owned()), ("2", other.to_owned())].into_iter()).is_some(),
                expected,
                "{one} {other}"
            );
        }
    }
}
