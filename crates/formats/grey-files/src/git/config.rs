//! Git's configuration files, with those that they include.

use std::io::ErrorKind;
use std::iter::Peekable;
use std::path::{Path, PathBuf};

use super::{Repository, Variables};
use crate::error::FilesError;
use crate::ignore::glob::Glob;
use crate::paths::{local, portable, read_optional};

const MAX_CONFIG_BYTES: u64 = 16 << 20;
/// Git's own limit for the depth of includes.
const MAX_DEPTH: usize = 10;
/// Files that include each other several times would otherwise be read millions of times.
const MAX_FILES: usize = 1_000;

/// A key such as `section.Subsection.name`, with section and name in lower case, and its value.
type Setting = (Vec<u8>, Vec<u8>);

/// Settings in the order in which Git reads them.
pub(super) struct Config(Vec<Setting>);

fn path_in(name: &str, variables: Variables) -> Option<PathBuf> {
    variables(name).filter(|value| !value.is_empty()).map(PathBuf::from)
}

fn home(variables: Variables) -> Option<PathBuf> {
    path_in("HOME", variables).or_else(|| path_in("USERPROFILE", variables).filter(|_| cfg!(windows)))
}

pub(super) fn user_directory(variables: Variables) -> Option<PathBuf> {
    Some(
        path_in("XDG_CONFIG_HOME", variables).or_else(|| Some(home(variables)?.join(".config")))?.join("git"),
    )
}

/// A path that may begin with `~/`.
pub(super) fn expanded(path: &[u8], variables: Variables) -> Option<PathBuf> {
    match path.strip_prefix(b"~/") {
        Some(rest) => Some(home(variables)?.join(local(rest))),
        None => Some(local(path)),
    }
}

fn is_true(value: &[u8]) -> bool {
    !matches!(&value.to_ascii_lowercase()[..], b"" | b"0" | b"false" | b"no" | b"off")
}

impl Config {
    /// The repository's own file, without includes.
    pub(super) fn of_repository(repository: &Repository) -> Result<Config, FilesError> {
        Ok(Config(parse_file(&repository.common.join("config"))?))
    }

    pub(super) fn read(repository: Option<&Repository>, variables: Variables) -> Result<Config, FilesError> {
        let mut files = Vec::new();
        if !variables("GIT_CONFIG_NOSYSTEM").is_some_and(|value| is_true(value.as_encoded_bytes())) {
            files.push(variables("GIT_CONFIG_SYSTEM").unwrap_or_else(|| "/etc/gitconfig".into()).into());
        }
        match variables("GIT_CONFIG_GLOBAL") {
            Some(path) => files.push(path.into()),
            None => {
                files.extend(user_directory(variables).map(|directory| directory.join("config")));
                files.extend(home(variables).map(|home| home.join(".gitconfig")));
            }
        }
        if let Some(repository) = repository {
            files.push(repository.common.join("config"));
            if Config::of_repository(repository)?.is_true("extensions.worktreeconfig") {
                files.push(repository.own.join("config.worktree"));
            }
        }
        let read = |urls| {
            let mut reader = Reader { repository, variables, urls, settings: Vec::new(), files: 0 };
            files.iter().try_for_each(|file| reader.add(file, 0)).map(|()| reader.settings)
        };
        // An include can depend on the URL of a remote that a later file names.
        let is_url = |(key, _): &Setting| key.starts_with(b"remote.") && key.ends_with(b".url");
        let mut settings = read(read(Vec::new())?.into_iter().filter(is_url).map(|(_, url)| url).collect())?;
        let count = variables("GIT_CONFIG_COUNT").and_then(|count| count.to_str()?.parse().ok());
        settings.extend((0..count.unwrap_or(0_u32)).map_while(|number| {
            let [key, value] = ["KEY", "VALUE"].map(|part| variables(&format!("GIT_CONFIG_{part}_{number}")));
            Some((key?.as_encoded_bytes().to_ascii_lowercase(), value?.into_encoded_bytes()))
        }));
        Ok(Config(settings))
    }

    pub(super) fn get(&self, key: &str) -> Option<&[u8]> {
        self.0.iter().rev().find(|(other, _)| other == key.as_bytes()).map(|(_, value)| &value[..])
    }

    pub(super) fn is_true(&self, key: &str) -> bool {
        self.get(key).is_some_and(is_true)
    }
}

struct Reader<'a> {
    repository: Option<&'a Repository>,
    variables: Variables,
    urls: Vec<Vec<u8>>,
    settings: Vec<Setting>,
    files: usize,
}

impl Reader<'_> {
    fn add(&mut self, file: &Path, depth: usize) -> Result<(), FilesError> {
        self.files += 1;
        let directory = file.parent().unwrap_or(file);
        for (key, value) in parse_file(file)? {
            let condition = key.strip_prefix(b"includeif.").and_then(|rest| rest.strip_suffix(b".path"));
            let includes = key == b"include.path"
                || condition.is_some_and(|condition| self.holds(condition, file) == Some(true));
            match expanded(&value, self.variables).filter(|_| includes) {
                Some(path) if depth < MAX_DEPTH && self.files < MAX_FILES => {
                    self.add(&directory.join(path), depth + 1)?;
                }
                _ => self.settings.push((key, value)),
            }
        }
        Ok(())
    }

    fn holds(&self, condition: &[u8], file: &Path) -> Option<bool> {
        let glob = |pattern: &[u8], ignores_case| {
            Glob::parse(&[pattern, if pattern.ends_with(b"/") { b"**" } else { b"" }].concat(), ignores_case)
        };
        if let Some(pattern) = condition.strip_prefix(b"hasconfig:remote.*.url:") {
            let glob = Glob::parse(pattern, false)?;
            return Some(self.urls.iter().any(|url| glob.matches(url)));
        }
        if let Some(pattern) = condition.strip_prefix(b"onbranch:") {
            return Some(glob(pattern, false)?.matches(&self.repository?.branch()?));
        }
        let exact = condition.strip_prefix(b"gitdir:");
        let pattern = exact.or_else(|| condition.strip_prefix(b"gitdir/i:"))?;
        let start = match pattern {
            [b'~', b'/', ..] => Some(home(self.variables)?.canonicalize().ok()?),
            [b'.', b'/', ..] => Some(file.canonicalize().ok()?.parent()?.to_owned()),
            _ => None,
        };
        let pattern = match start {
            Some(start) => [&portable(&start), pattern.get(1..)?].concat(),
            None if local(pattern).has_root() => pattern.to_vec(),
            None => [b"**/", pattern].concat(),
        };
        Some(glob(&pattern, exact.is_none())?.matches(&portable(&self.repository?.own)))
    }
}

fn parse_file(path: &Path) -> Result<Vec<Setting>, FilesError> {
    match read_optional(path, MAX_CONFIG_BYTES) {
        // Git also skips these, as after `sudo` with another user's home directory.
        Err(FilesError::Unreadable { error, .. }) if error.kind() == ErrorKind::PermissionDenied => {
            Ok(Vec::new())
        }
        read => Ok(parse(&read?.unwrap_or_default())),
    }
}

/// Git refuses a malformed file. Here only the malformed lines are lost, so the rules in the others still hold.
fn parse(text: &[u8]) -> Vec<Setting> {
    let text = grey_io::text::without_mark(text);
    let is_kept = |(at, byte): &(usize, &u8)| **byte != b'\r' || text.get(at + 1) != Some(&b'\n');
    let mut bytes = text.iter().enumerate().filter(is_kept).map(|(_, byte)| *byte).peekable();
    let (mut section, mut settings) = (Vec::new(), Vec::new());
    while let Some(byte) = bytes.next() {
        if byte == b'[' {
            section = parse_section(&mut bytes);
        } else if byte.is_ascii_alphabetic() {
            let mut key = [&section[..], b".", &[byte.to_ascii_lowercase()]].concat();
            while let Some(byte) = bytes.next_if(|byte| byte.is_ascii_alphanumeric() || *byte == b'-') {
                key.push(byte.to_ascii_lowercase());
            }
            while bytes.next_if(|byte| b" \t".contains(byte)).is_some() {}
            let has_value = bytes.next_if_eq(&b'=').is_some();
            settings.push((key, if has_value { parse_value(&mut bytes) } else { b"true".to_vec() }));
        } else if !byte.is_ascii_whitespace() {
            bytes.find(|byte| *byte == b'\n');
        }
    }
    settings
}

fn parse_section(bytes: &mut Peekable<impl Iterator<Item = u8>>) -> Vec<u8> {
    let (mut section, mut is_quoted) = (Vec::new(), false);
    while let Some(byte) = bytes.next_if(|byte| *byte != b'\n') {
        match (byte, is_quoted) {
            (b']', false) => break,
            (b' ' | b'\t', false) => {}
            (b'"', _) => {
                is_quoted = !is_quoted;
                section.extend(is_quoted.then_some(b'.'));
            }
            (b'\\', true) => section.extend(bytes.next()),
            (_, true) => section.push(byte),
            (_, false) => section.push(byte.to_ascii_lowercase()),
        }
    }
    section
}

fn parse_value(bytes: &mut impl Iterator<Item = u8>) -> Vec<u8> {
    // `end` leaves out the spaces at the end that are not quoted.
    let (mut value, mut end, mut is_quoted) = (Vec::new(), 0, false);
    while let Some(byte) = bytes.next().filter(|byte| *byte != b'\n') {
        match byte {
            b'#' | b';' if !is_quoted => {
                bytes.find(|byte| *byte == b'\n');
                break;
            }
            b' ' | b'\t' if !is_quoted => {
                value.extend((!value.is_empty()).then_some(byte));
                continue;
            }
            b'"' => is_quoted = !is_quoted,
            b'\\' => value.extend(match bytes.next() {
                Some(b'\n') => None,
                Some(b'n') => Some(b'\n'),
                Some(b't') => Some(b'\t'),
                Some(b'b') => Some(8),
                other => other,
            }),
            _ => value.push(byte),
        }
        end = value.len();
    }
    value.truncate(end);
    value
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parse_reads_sections_quotes_comments_and_continued_lines() {
        let text = "\u{feff}; note\r\n[Core] ignoreCase\r\n\texcludesFile = \" a;\"b \\\r\n c\\\\  # note\n\
                    [includeIf \"gitdir:~/A\\\"]/\"]path=x\n= broken\nlast=";
        let shown = |(key, value): Setting| format!("{}={}", key.escape_ascii(), value.escape_ascii());
        assert_eq!(
            Vec::from_iter(parse(text.as_bytes()).into_iter().map(shown)),
            [
                "core.ignorecase=true",
                "core.excludesfile= a;b  c\\\\",
                "includeif.gitdir:~/A\\\"]/.path=x",
                "includeif.gitdir:~/A\\\"]/.last="
            ]
        );
    }
}
