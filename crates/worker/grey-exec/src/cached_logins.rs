//! Logins that tools have written into a download cache, such as `huggingface/token`.
//!
//! Tools put them at the top of their own directory, and downloads further down. A program that misses one of its
//! downloaded files may compute something else, so only names that no download has count as logins.

use std::ffi::CStr;
use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;

use rustix::fs::{AtFlags, CWD, Dir, Mode, OFlags};

/// The names of logins, without an extension. Any name with `credential` in it is one, too.
const NAMES: [&str; 7] =
    ["token", "stored_tokens", "access_token", "refresh_token", "api_key", "auth", "login"];
const EXTENSIONS: [&str; 6] = ["", "json", "toml", "txt", "yaml", "yml"];
/// The entries that are read in one directory. A task chooses their number, and other attempts wait meanwhile.
const MAX_ENTRIES: usize = 500;

fn is_login(name: &CStr) -> bool {
    let name = name.to_string_lossy().to_ascii_lowercase().replace('-', "_");
    let name = name.trim_start_matches('.');
    let (stem, extension) = name.split_once('.').unwrap_or((name, ""));
    EXTENSIONS.contains(&extension) && (NAMES.contains(&stem) || stem.contains("credential"))
}

/// Removes the logins in a cache, and in the directories at its top.
pub(crate) fn remove(cache: &Path) {
    // The worker may be root, so it must not follow a task's symlinks.
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let Ok(top) = rustix::fs::openat(CWD, cache, flags, Mode::empty()) else { return };
    let removed = for_each_entry(&top, |name| {
        remove_if_login(&top, name);
        // Most errors mean that this is no directory.
        if let Ok(of_tool) = rustix::fs::openat(&top, name, flags, Mode::empty()) {
            drop(for_each_entry(&of_tool, |name| remove_if_login(&of_tool, name)));
        }
    });
    if let Err(error) = removed {
        tracing::warn!(%error, "a download cache cannot be read, so logins may stay in it");
    }
}

fn for_each_entry(directory: &OwnedFd, mut visit: impl FnMut(&CStr)) -> io::Result<()> {
    for entry in Dir::read_from(directory)?.take(MAX_ENTRIES) {
        let entry = entry?;
        let name = entry.file_name();
        if name != c"." && name != c".." {
            visit(name);
        }
    }
    Ok(())
}

fn remove_if_login(directory: &OwnedFd, name: &CStr) {
    if !is_login(name) {
        return;
    }
    let mut removed = rustix::fs::unlinkat(directory, name, AtFlags::empty());
    // Some tools make their directory read-only, which stops a worker that is not root.
    if removed == Err(rustix::io::Errno::ACCESS) && rustix::fs::fchmod(directory, Mode::RWXU).is_ok() {
        removed = rustix::fs::unlinkat(directory, name, AtFlags::empty());
    }
    match removed {
        Ok(()) | Err(rustix::io::Errno::ISDIR | rustix::io::Errno::NOENT) => {}
        Err(error) => tracing::warn!(%error, "a login cannot be removed from a download cache"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removal_takes_logins_and_leaves_downloads_and_the_targets_of_symlinks() {
        let top = tempfile::tempdir().unwrap();
        let files = [
            ("cache/huggingface/token", false),
            ("cache/huggingface/stored_tokens", false),
            ("cache/snowflake/credential_cache_v1.json", false),
            ("cache/.Access-Token", false),
            ("cache/huggingface/hub/token", true),
            ("cache/model/tokens.txt", true),
            ("cache/model/tokenizer.json", true),
            ("cache/source/auth.py", true),
            ("elsewhere/token", true),
        ];
        for (name, _) in files {
            let path = top.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, "text").unwrap();
        }
        std::os::unix::fs::symlink("../elsewhere", top.path().join("cache/tool")).unwrap();
        remove(&top.path().join("cache"));
        assert_eq!(files.map(|(name, _)| (name, top.path().join(name).exists())), files);
    }
}
