//! Settings for backups: their place, interval and number.

use std::fmt;
use std::ops::RangeInclusive;
use std::path::PathBuf;

use grey_document::Section;
use grey_io::units::duration_ms;

use super::directory;

/// The default interval between backups, in milliseconds.
const DEFAULT_INTERVAL_MS: u64 = 6 * 3_600 * 1_000;
/// The range of the interval: 1 second to 365 days.
const INTERVAL_RANGE_MS: RangeInclusive<u64> = 1_000..=365 * 24 * 3_600 * 1_000;
/// The default number of backups that stay: those of 7 days.
const DEFAULT_KEEP: u32 = 28;
/// The range of that number.
const KEEP: RangeInclusive<u32> = 1..=10_000;
/// The most characters of a backup's place that an error repeats.
const MAX_SHOWN_CHARS: usize = 64;

/// Periodic backups by the servers of a cluster. All servers need the same settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupConfig {
    /// The interval between backups.
    pub every_ms: u64,
    /// The number of backups that stay.
    pub keep: u32,
    pub to: BackupPlace,
    /// Whether the backups share one copy of each file.
    pub is_incremental: bool,
}

/// The place where backups are written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BackupPlace {
    /// A directory of this machine, or one that is mounted on it.
    Directory(PathBuf),
}

impl fmt::Display for BackupPlace {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            BackupPlace::Directory(path) => path.display().fmt(formatter),
        }
    }
}

/// Reads the table `[backup]`; without it there are no backups but those that an operator takes.
pub(super) fn backup(mut section: Section<'_>) -> Option<BackupConfig> {
    if !section.exists() {
        return None;
    }
    let to = section.required("to", "\"/mnt/backups/grey\"", place);
    let every_ms = section.parsed("every", every_ms).unwrap_or(DEFAULT_INTERVAL_MS);
    let keep = match section.number("keep").map(u32::try_from) {
        None => DEFAULT_KEEP,
        Some(Ok(keep)) if KEEP.contains(&keep) => keep,
        Some(_) => {
            section.wrong(
                "keep",
                format!("it must be a number of backups from {} to {}", KEEP.start(), KEEP.end()),
            );
            DEFAULT_KEEP
        }
    };
    let is_incremental = section.flag("incremental").unwrap_or(false);
    section.end();
    Some(BackupConfig { every_ms, keep, to: to?, is_incremental })
}

fn every_ms(text: &str) -> Result<u64, String> {
    let time_ms = duration_ms(text)?;
    let is_in_bounds = INTERVAL_RANGE_MS.contains(&time_ms);
    is_in_bounds.then_some(time_ms).ok_or_else(|| "it must be a time from 1s to 365d, such as 6h".to_owned())
}

/// A path, or a URL of the scheme `file`. Other schemes are refused, because this version does not support them.
fn place(text: &str) -> Result<BackupPlace, String> {
    const INSTEAD: &str = "write a directory, such as /mnt/backups/grey or file:///mnt/backups/grey";
    let shown: String = text.chars().take(MAX_SHOWN_CHARS).collect();
    let is_scheme = |text: &str| {
        text.starts_with(|first: char| first.is_ascii_alphabetic())
            && text.chars().all(|character| character.is_ascii_alphanumeric() || "+-.".contains(character))
    };
    let path = match text.split_once(':') {
        Some((scheme, rest)) if is_scheme(scheme) => {
            if !scheme.eq_ignore_ascii_case("file") {
                return Err(format!("Grey cannot write backups to `{shown}`; {INSTEAD}"));
            }
            if rest.contains(['%', '?', '#']) {
                return Err(format!(
                    "`{shown}` has `%`, `?` or `#`, which this URL must not have; {INSTEAD}"
                ));
            }
            match rest.strip_prefix("//") {
                None => rest,
                Some(rest) => rest.strip_prefix("localhost").unwrap_or(rest),
            }
        }
        _ => text,
    };
    directory(path)
        .map(BackupPlace::Directory)
        .map_err(|_| format!("`{shown}` is not an absolute path on this machine; {INSTEAD}"))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::super::{ConfigError, Configuration};
    use super::*;

    const SERVER: &str = "[server]\ndata_dir = \"/d\"\nadvertise = \"a\"\n";

    fn read(lines: &str) -> Result<Option<BackupConfig>, ConfigError> {
        let configuration: Configuration = format!("{SERVER}{lines}").parse().unwrap();
        configuration.server().map(|server| server.backup)
    }

    #[test]
    fn backups_need_configured_place_and_default_to_four_a_day() {
        assert_eq!(read("").unwrap(), None);
        let usual = read("[backup]\nto = \"/b\"\n").unwrap().unwrap();
        assert_eq!((usual.every_ms, usual.keep), (6 * 3_600_000, 28));
        let told = read("[backup]\nto = \"/b\"\nevery = \"1d\"\nkeep = 3\n").unwrap().unwrap();
        assert_eq!((told.every_ms, told.keep), (86_400_000, 3));
    }

    #[test]
    fn backup_place_is_directory_path_or_file_url() {
        for text in ["/mnt/b", "file:///mnt/b", "file:/mnt/b", "FILE://localhost/mnt/b"] {
            assert_eq!(place(text), Ok(BackupPlace::Directory(Path::new("/mnt/b").to_owned())), "{text}");
        }
        assert!(place("/mnt/a:b").is_ok());
        for text in ["", "b", "s3://bucket/b", "file:b", "file://host/b", "file:///a%20b", "https://h/b"] {
            let wrong = place(text).unwrap_err();
            assert!(wrong.contains(&format!("`{text}`")) && wrong.contains("/mnt/backups/grey"), "{wrong}");
        }
    }

    #[test]
    fn backup_configuration_errors_are_reported_together() {
        let error = read("[backup]\nevery = \"6\"\nkeep = 0\nkeeps = 1\n").unwrap_err();
        let fields: Vec<&str> = error.0.iter().map(|problem| problem.field.as_str()).collect();
        assert_eq!(fields, ["backup.to", "backup.every", "backup.keep", "backup.keeps"]);
        for lines in ["every = \"10ms\"", "every = \"366d\"", "keep = 10001", "keep = \"3d\""] {
            assert!(read(&format!("[backup]\nto = \"/b\"\n{lines}\n")).is_err(), "{lines}");
        }
    }
}
