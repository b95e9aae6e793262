//! The hashes in `pixi.lock`. Pixi checks a package only if its entry has one.

use crate::pip_syntax::is_archive;

/// An entry of the list `packages`.
#[derive(Default)]
pub(crate) struct LockedFile {
    url: String,
    sha256: Option<String>,
}

/// Every version of the format has each entry as a block of plain lines.
pub(crate) fn files(lock: &str) -> Vec<LockedFile> {
    let mut files = Vec::new();
    for line in lock.lines().skip_while(|line| *line != "packages:") {
        if line.starts_with("- ") {
            files.push(LockedFile::default());
        }
        let member = line.strip_prefix("- ").or(line.strip_prefix("  "));
        let Some((file, (key, value))) = files.last_mut().zip(member.and_then(|text| text.split_once(": ")))
        else {
            continue;
        };
        match key {
            "conda" | "pypi" | "url" => value.clone_into(&mut file.url),
            "sha256" => {
                let digits = value.trim_matches(['"', '\'']);
                file.sha256 = digits.parse::<grey_proof::Digest>().is_ok().then(|| digits.to_owned());
            }
            _ => {}
        }
    }
    files
}

/// The names of the archives for Linux that have no hash.
pub(super) fn without_hash(files: &[LockedFile]) -> Vec<String> {
    let is_foreign = |url: &str| ["/osx-", "/win-"].iter().any(|platform| url.contains(platform));
    let files =
        files.iter().filter(|file| file.sha256.is_none() && is_archive(&file.url) && !is_foreign(&file.url));
    files.map(|file| file.url.rsplit('/').next().unwrap_or_default().to_owned()).collect()
}

/// Whether each file that the lock `used` has for a version has a hash of the user's own lock.
#[cfg(any(feature = "hosting", test))]
pub(crate) fn covers(own: &[LockedFile], used: &[LockedFile], name: &str, version: &str) -> bool {
    let plain = |text: &str| text.to_ascii_lowercase().replace(['_', '.'], "-");
    let start = plain(&format!("/{name}-{version}-"));
    let files = Vec::from_iter(used.iter().filter(|file| plain(&file.url).contains(&start)));
    let is_own =
        |file: &&LockedFile| file.sha256.is_some() && own.iter().any(|own| own.sha256 == file.sha256);
    !files.is_empty() && files.iter().all(is_own)
}
