//! The files that the pattern of `each.files` matches.

use std::collections::BTreeSet;
use std::path::{Component, Path, PathBuf};

use glob::Pattern;
use grey_document::problems::shown;
use grey_inputs::{FileIdentity, Inputs, identity, is_hidden_from};

/// The most directories that a search reads. Links among directories can make very many paths to a few files.
const MAX_DIRECTORIES: usize = 1_000_000;

/// Further braces match only themselves.
const MAX_ALTERNATIVES: usize = 1_024;

/// A part of a pattern, between its slashes.
enum Part {
    Name(PathBuf),
    Matching(Pattern),
    /// `**`, which stands for any number of directories.
    Directories,
}

#[derive(Default)]
struct Search {
    /// Whether wildcards match the dot at the start of a name.
    hidden: bool,
    files: BTreeSet<String>,
    /// Links without a target.
    dangling: BTreeSet<PathBuf>,
    /// Directories that match the whole pattern.
    matching_directories: BTreeSet<PathBuf>,
    /// The directories that `**` has entered on the way to the present one.
    entered: Vec<FileIdentity>,
    directories: usize,
}

impl Search {
    /// Follows the `parts` that are left at a path, which is `name` below the task file's directory.
    fn follow(&mut self, path: &Path, name: &Path, parts: &[Part]) -> Result<(), String> {
        let Some((part, rest)) = parts.split_first() else { return self.take(path, name) };
        match part {
            Part::Name(next) => self.follow(&path.join(next), &name.join(next), rest),
            _ if !path.is_dir() => Ok(()),
            Part::Matching(pattern) => {
                let mut names = self
                    .entries(path, pattern.as_str())?
                    .into_iter()
                    .filter(|next| pattern.matches(&next.to_string_lossy()));
                names.try_for_each(|next| self.follow(&path.join(&next), &name.join(&next), rest))
            }
            Part::Directories => {
                let real = identity(path).map_err(|error| unreadable(path, &error))?;
                // A link has led in a circle.
                if self.entered.contains(&real) {
                    return Ok(());
                }
                self.entered.push(real);
                self.follow(path, name, rest)?;
                for next in self.entries(path, "**")? {
                    self.follow(&path.join(&next), &name.join(&next), parts)?;
                }
                self.entered.pop();
                Ok(())
            }
        }
    }

    /// The names in a directory that this part of the pattern may match.
    fn entries(&mut self, directory: &Path, part: &str) -> Result<Vec<PathBuf>, String> {
        self.directories += 1;
        if self.directories > MAX_DIRECTORIES {
            return Err(format!(
                "the search reads more than {MAX_DIRECTORIES} directories; write a narrower pattern"
            ));
        }
        let names = directory
            .read_dir()
            .and_then(|entries| entries.map(|entry| Ok(entry?.file_name().into())).collect());
        let mut names: Vec<PathBuf> = names.map_err(|error| unreadable(directory, &error))?;
        names.retain(|name| self.hidden || !is_hidden_from(part, name.as_os_str().as_encoded_bytes()));
        Ok(names)
    }

    fn take(&mut self, path: &Path, name: &Path) -> Result<(), String> {
        match path.metadata() {
            Ok(facts) if facts.is_file() => {
                let refusal = || format!("the name of {} is not UTF-8 text; rename the file", name.display());
                self.files.insert(name.to_str().ok_or_else(refusal)?.to_owned());
            }
            Ok(facts) => self.matching_directories.extend(facts.is_dir().then(|| name.to_owned())),
            Err(_) => self.dangling.extend(path.is_symlink().then(|| name.to_owned())),
        }
        Ok(())
    }
}

fn unreadable(directory: &Path, error: &std::io::Error) -> String {
    format!("cannot read {}: {error}", directory.display())
}

fn parts(pattern: &str) -> Result<Vec<Part>, String> {
    let mut parts = Vec::new();
    for component in Path::new(pattern).components().filter(|component| *component != Component::CurDir) {
        let Component::Normal(name) = component else {
            return Err("the pattern must stay below the task file's directory".to_owned());
        };
        parts.push(match name.to_string_lossy().as_ref() {
            "**" if matches!(parts.last(), Some(Part::Directories)) => continue,
            "**" => Part::Directories,
            text if Pattern::escape(text) == text => Part::Name(name.into()),
            text => Part::Matching(Pattern::new(text).map_err(|error| error.to_string())?),
        });
    }
    if let Some(Part::Directories) = parts.last() {
        parts.push(Part::Matching(Pattern::new("*").map_err(|error| error.to_string())?));
    }
    Ok(parts)
}

/// The directory in which the search for a pattern starts.
pub fn start_of(pattern: &str) -> &str {
    let plain = pattern.split(['*', '?', '[', '{']).next().unwrap_or(pattern);
    plain.rsplit_once('/').map_or("", |(folder, _)| folder)
}

/// The patterns that braces stand for, as in `*.{jpg,png}`.
pub fn alternatives(pattern: &str) -> Vec<String> {
    let mut found = vec![String::new()];
    let mut rest = pattern;
    while let Some((before, (inner, after))) =
        rest.split_once('{').and_then(|(before, open)| Some((before, open.split_once('}')?)))
    {
        let is_choice = inner.contains(',') && found.len() * inner.split(',').count() <= MAX_ALTERNATIVES;
        let words = if is_choice {
            inner.split(',').map(str::to_owned).collect()
        } else {
            vec![format!("{{{inner}}}")]
        };
        found = found
            .iter()
            .flat_map(|start| words.iter().map(move |word| format!("{start}{before}{word}")))
            .collect();
        rest = after;
    }
    found.into_iter().map(|start| start + rest).collect()
}

/// The files and directories below `directory` that a pattern of `inputs` matches, as in a shell.
pub fn matches(pattern: &str, directory: &Path, inputs: &Inputs) -> Result<Vec<String>, String> {
    let mut search = Search::default();
    for pattern in alternatives(pattern) {
        search.follow(&Path::new(".").join(directory), Path::new(""), &parts(&pattern)?)?;
        inputs.note_pattern(directory.to_owned(), &pattern, false);
    }
    // `**` enters the directories that it matches.
    let directories = search.matching_directories.iter().filter(|_| !pattern.contains("**"));
    search.files.extend(directories.map(|name| name.to_string_lossy().into_owned()));
    Ok(search.files.into_iter().collect())
}

/// Files below the directory that match, in the order of their names.
pub fn files(
    pattern: &str,
    hidden: bool,
    directory: &Path,
    notes: &mut Vec<String>,
) -> Result<Vec<String>, String> {
    let (parts, mut search) = (parts(pattern)?, Search { hidden, ..Search::default() });
    // Only directories match a final slash.
    if !pattern.ends_with('/') {
        let top: PathBuf = Path::new(".").join(directory).components().collect();
        search.follow(&top, Path::new(""), &parts)?;
        // Names that have the braces themselves come first.
        if search.files.is_empty() && pattern.contains('{') {
            for pattern in alternatives(pattern) {
                search.follow(&top, Path::new(""), &self::parts(&pattern)?)?;
            }
        }
    }
    if let Some(first) = search.dangling.first() {
        notes.push(format!(
            "skipped {} symlink(s) without a target, first {}",
            search.dangling.len(),
            first.display()
        ));
    }
    // `**` enters the directories that it matches.
    if let Some(first) = search.matching_directories.first().filter(|_| !pattern.contains("**")) {
        notes.push(format!(
            "skipped {} directory(ies) that `{}` matches, first {}; `files` takes only files",
            search.matching_directories.len(),
            shown(pattern),
            first.display()
        ));
    }
    let folder = start_of(pattern);
    if search.files.is_empty() && !folder.is_empty() && !directory.join(folder).exists() {
        notes.push(format!("there is no directory `{}`", shown(folder)));
    }
    Ok(search.files.into_iter().collect())
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;

    #[test]
    fn search_without_files_names_a_missing_directory() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::create_dir(folder.path().join("in")).unwrap();
        for (pattern, expected) in
            [("typo/*.csv", &["there is no directory `typo`"][..]), ("in/*/a", &[]), ("*", &[])]
        {
            let mut notes = Vec::new();
            assert!(files(pattern, true, folder.path(), &mut notes).unwrap().is_empty());
            notes.retain(|note| note.starts_with("there is"));
            assert_eq!(notes, expected, "{pattern}");
        }
    }

    #[test]
    fn without_hidden_only_a_written_dot_matches_one() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::create_dir(folder.path().join(".d")).unwrap();
        for name in ["a.t", "._a.t", ".t", ".d/b.t"] {
            std::fs::write(folder.path().join(name), "").unwrap();
        }
        for (pattern, expected) in
            [("*.t", "a.t"), ("**", "a.t"), ("*/*", ""), (".*", "._a.t .t"), (".d/*", ".d/b.t")]
        {
            let found = files(pattern, false, folder.path(), &mut Vec::new()).unwrap().join(" ");
            assert_eq!(found, expected, "{pattern}");
        }
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn name_that_is_not_utf8_is_shown_as_in_the_pattern() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join(grey_files::local_path(b"a\xe4")), "").unwrap();
        let message = files("*", true, folder.path(), &mut Vec::new()).unwrap_err();
        assert!(message.starts_with("the name of a"), "{message}");
    }

    #[test]
    fn search_follows_links_but_not_in_a_circle() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        std::fs::create_dir_all(path("l/v")).unwrap();
        std::fs::write(path("l/v/a.txt"), "").unwrap();
        std::fs::write(path("l/.b"), "").unwrap();
        std::os::unix::fs::symlink("..", path("l/v/up")).unwrap();
        std::os::unix::fs::symlink("v", path("l/latest")).unwrap();
        for (pattern, expected) in [
            ("l/**/*.txt", "l/latest/a.txt l/v/a.txt"),
            ("./l/**/**", "l/.b l/latest/a.txt l/v/a.txt"),
            ("**/v/?.txt", "l/v/a.txt"),
            ("l/*", "l/.b"),
            ("l/*/", ""),
            ("absent/*", ""),
        ] {
            let found = files(pattern, true, directory.path(), &mut Vec::new()).unwrap().join(" ");
            assert_eq!(found, expected, "{pattern}");
        }
    }
}
