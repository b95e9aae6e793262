//! The paths that only their owner may use. They travel beside a tree, because no digest covers permissions.
//!
//! A list has relative paths. One that ends with `/` stands for that directory and everything below it, and `/` alone for
//! all paths.

use std::collections::BTreeSet;

const EVERYTHING: &str = "/";

/// Whether the permissions of a file or directory keep everybody but its owner out.
pub fn is_private_mode(mode: u32) -> bool {
    mode & 0o077 == 0
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PrivatePaths(BTreeSet<String>);

impl PrivatePaths {
    pub fn everything() -> PrivatePaths {
        PrivatePaths(BTreeSet::from([EVERYTHING.to_owned()]))
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn add(&mut self, path: &[u8]) {
        self.0.insert(String::from_utf8_lossy(path).into_owned());
    }

    /// Adds the paths of another list, whose top is this directory.
    pub fn add_below(&mut self, directory: &str, other: &PrivatePaths) {
        for path in &other.0 {
            self.0.insert(match (directory, path.as_str()) {
                ("", _) => path.clone(),
                (_, EVERYTHING) => format!("{directory}/"),
                _ => format!("{directory}/{path}"),
            });
        }
    }

    pub fn has(&self, path: &[u8]) -> bool {
        if self.0.is_empty() {
            return false;
        }
        let mut path = String::from_utf8_lossy(path).into_owned();
        if self.0.contains(&path) || self.0.contains(EVERYTHING) {
            return true;
        }
        path.push('/');
        path.match_indices('/').any(|(end, _)| path.get(..=end).is_some_and(|above| self.0.contains(above)))
    }

    /// The paths that are listed one by one.
    pub fn named(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(String::as_str).filter(|path| !path.ends_with('/'))
    }

    /// A list of at most `max_bytes`, with 1 byte for the end of each path. Where that is too short, directories stand
    /// for their entries, the deepest first. So a long list makes more paths private, and never fewer.
    #[must_use]
    pub fn fitted(mut self, max_bytes: usize) -> PrivatePaths {
        let mut depth = self.0.iter().map(|path| path.matches('/').count()).max().unwrap_or(0);
        while self.0.iter().map(|path| path.len() + 1).sum::<usize>() > max_bytes {
            let Some(last_separator) = depth.checked_sub(1) else { return PrivatePaths::everything() };
            let mut shorter = BTreeSet::new();
            for mut path in self.0 {
                if let Some((end, _)) = path.match_indices('/').nth(last_separator) {
                    path.truncate(end + 1);
                }
                shorter.insert(path);
            }
            self.0 = shorter;
            depth = last_separator;
        }
        self
    }

    pub fn into_list(self) -> Vec<String> {
        Vec::from_iter(self.0)
    }
}

impl From<&[String]> for PrivatePaths {
    fn from(list: &[String]) -> PrivatePaths {
        PrivatePaths(list.iter().cloned().collect())
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn only_a_path_with_a_final_slash_covers_those_below_it() {
        let list = PrivatePaths::from(&["a".to_owned(), "b/c/".to_owned()][..]);
        for (path, is_private) in
            [("a", true), ("a/x", false), ("b", false), ("b/c", true), ("b/c/d/e", true), ("b/cd", false)]
        {
            assert_eq!(list.has(path.as_bytes()), is_private, "{path}");
        }
    }

    proptest! {
        #[test]
        fn fitted_list_is_short_and_has_every_path(paths in vec("[ab]{1,2}(/[ab]{1,2}){0,3}", 0..40), max_bytes in 2..200usize) {
            let list = PrivatePaths::from(&paths[..]).fitted(max_bytes);
            prop_assert!(paths.iter().all(|path| list.has(path.as_bytes())));
            prop_assert!(list.into_list().iter().map(|path| path.len() + 1).sum::<usize>() <= max_bytes);
        }
    }
}
