//! Decides what a fetch may do with a local path.

use std::fs::Metadata;
use std::path::Path;

use grey_files::{Stamp, portable};
use grey_inputs::PathContent;

use crate::files::reading::digest_of;
use crate::system::is_executable;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    /// Nothing of the user's is there.
    Write,
    /// The task returns the path as it was sent, so the local state is at least as new.
    Skip,
    /// The path has something older, of which Grey has no copy. The result takes its place, as in a plain shell, and the
    /// older one is kept elsewhere.
    Displace,
    /// The user has changed the path, and so has the task. The user's version stays, and the result is kept elsewhere.
    Conflict,
}

/// The versions of one path.
pub(super) struct Versions<'a> {
    /// `None` if the path is empty.
    pub(super) local: Option<&'a PathContent>,
    pub(super) sent: Option<&'a PathContent>,
    pub(super) incoming: &'a PathContent,
}

impl Versions<'_> {
    /// `was_fetched` and `is_new` describe the local version: an earlier fetch has written it, or it has changed since
    /// the submission.
    pub(super) fn action(&self, was_fetched: impl FnOnce() -> bool, is_new: bool) -> Action {
        let Versions { local, sent, incoming } = *self;
        match local {
            _ if sent == Some(incoming) && local != sent && *incoming != PathContent::Directory => {
                Action::Skip
            }
            None => Action::Write,
            Some(local) if local == incoming => Action::Write,
            // A directory may have files that were not sent.
            Some(PathContent::Directory) if local == sent => Action::Displace,
            Some(PathContent::Directory) => Action::Conflict,
            Some(_) if local == sent => Action::Write,
            Some(_) if sent.is_some() => Action::Conflict,
            Some(_) if was_fetched() => Action::Write,
            // The user has pointed it somewhere on purpose, and results never pass through a link.
            Some(PathContent::Link(_)) if *incoming == PathContent::Directory => Action::Conflict,
            Some(_) if is_new => Action::Conflict,
            Some(_) => Action::Displace,
        }
    }
}

/// The content of a path with these facts. `None` if it cannot be read, changes meanwhile, or is a pipe or the like.
pub(super) fn content_of(path: &Path, facts: &Metadata) -> Option<PathContent> {
    if facts.is_dir() {
        return Some(PathContent::Directory);
    }
    if facts.is_symlink() {
        return Some(PathContent::Link(portable(&path.read_link().ok()?)));
    }
    let (_, digest) = facts.is_file().then(|| digest_of(path).ok())??;
    let is_same = Stamp::of(&path.metadata().ok()?) == Stamp::of(facts);
    is_same.then_some(PathContent::File { digest, executable: is_executable(facts) })
}

#[cfg(test)]
mod tests {
    use grey_proof::Digest;

    use super::Action::{Conflict, Displace, Skip, Write};
    use super::*;

    #[test]
    fn verdict_replaces_only_what_was_sent_or_fetched() {
        let content = |text: &str| match text {
            "" => None,
            "/" => Some(PathContent::Directory),
            "@" => Some(PathContent::Link(b"elsewhere".to_vec())),
            _ => Some(PathContent::File { digest: Digest::of(text.as_bytes()), executable: false }),
        };
        for (versions, was_fetched, is_new, expected) in [
            (["", "", "task"], false, false, Write),
            (["sent", "sent", "task"], false, true, Write),
            (["task", "sent", "task"], false, true, Write),
            (["edit", "sent", "task"], true, false, Conflict),
            (["edit", "sent", "sent"], false, true, Skip),
            (["", "sent", "sent"], false, true, Skip),
            (["old", "", "task"], true, true, Write),
            (["old", "", "task"], false, false, Displace),
            (["new", "", "task"], false, true, Conflict),
            (["sent", "sent", "/"], false, false, Write),
            (["/", "/", "task"], false, false, Displace),
            (["/", "", "task"], false, false, Conflict),
            (["@", "@", "/"], false, false, Write),
            (["@", "/", "/"], false, false, Conflict),
            (["@", "", "/"], false, false, Conflict),
        ] {
            let [local, sent, incoming] = versions.map(content);
            let of_path =
                Versions { local: local.as_ref(), sent: sent.as_ref(), incoming: &incoming.unwrap() };
            assert_eq!(of_path.action(|| was_fetched, is_new), expected, "{versions:?}");
        }
    }
}
