//! Directories in provenance: their listings, and the files of other tasks as an attempt gets them.

use std::collections::BTreeMap;

use grey_proof::provenance::{Input, InputKind, ListedEntry, ListedKind, MAX_LISTED_INPUTS};
use grey_proof::{DIRECTORY_MARK, Digest, ResultFile};

use crate::builder::Builder;
use crate::entry::{Blob, Entry, Kind, walk_order};
use crate::error::DirectoryError;

/// The path of the only file of a result whose files are too many to list.
pub const WHOLE_RESULT: &[u8] = b".";

impl Entry<'_> {
    /// The entry as a bundle lists it.
    pub fn listed(&self) -> ListedEntry {
        let file =
            |executable, Blob { digest, size_bytes }| ListedKind::File { executable, size_bytes, digest };
        let kind = match self.kind {
            Kind::Directory => ListedKind::Directory,
            Kind::Link(target) => ListedKind::Link(String::from_utf8_lossy(target).into_owned()),
            Kind::Small { executable, bytes } => file(executable, Blob::of(bytes)),
            Kind::Named { executable, blob } => file(executable, blob),
        };
        ListedEntry { path: String::from_utf8_lossy(self.path).into_owned(), kind }
    }
}

/// The digest of the directory with these entries.
pub fn digest_of_listing<'a>(
    entries: impl IntoIterator<Item = &'a ListedEntry>,
) -> Result<Digest, DirectoryError> {
    let mut builder = Builder::default();
    for entry in entries {
        let kind = match entry.kind {
            ListedKind::Directory => Kind::Directory,
            ListedKind::Link(ref target) => Kind::Link(target.as_bytes()),
            ListedKind::File { executable, size_bytes, digest } => {
                Kind::Named { executable, blob: Blob { digest, size_bytes } }
            }
        };
        builder.add(entry.path.as_bytes(), kind)?;
    }
    Ok(builder.finish().0.digest)
}

/// The inputs of an attempt that gets these output files, each in its directory. More files than a manifest lists become
/// a directory for each first name of their paths.
pub fn gathered_inputs<'a>(
    outputs: impl IntoIterator<Item = (&'a str, &'a ResultFile)>,
) -> Result<Vec<Input>, DirectoryError> {
    let (mut inputs, mut files) = (Vec::new(), Vec::new());
    for (place, file) in outputs {
        match file.path.as_slice() {
            WHOLE_RESULT => {
                inputs.push(Input {
                    path: place.to_owned(),
                    kind: InputKind::Directory,
                    digest: file.digest,
                });
            }
            path => files.push((format!("{place}/{}", String::from_utf8_lossy(path)), file)),
        }
    }
    // Empty directories of the same name merge.
    files.sort_unstable_by(|left, right| left.0.cmp(&right.0));
    files.dedup_by(|(path, file), (last_path, last)| {
        path == last_path && file.executable == last.executable && file.digest == last.digest
    });
    if files.len() <= MAX_LISTED_INPUTS {
        let input = |(path, file): (String, &ResultFile)| Input {
            path,
            kind: InputKind::of_file(file.executable),
            digest: file.digest,
        };
        inputs.extend(files.into_iter().map(input));
        return Ok(inputs);
    }
    let directories =
        gathered_directories(files, |&&ResultFile { executable, size_bytes, digest, .. }| Kind::Named {
            executable,
            blob: Blob { digest, size_bytes },
        });
    for (path, mut builder) in directories.map_err(|(_, error)| error)? {
        inputs.push(Input { path, kind: InputKind::Directory, digest: builder.finish().0.digest });
    }
    Ok(inputs)
}

/// Gathered files that are too many to list, as a directory for each first name of their paths.
///
/// # Errors
/// The first name whose files form no directory, with the reason.
pub fn gathered_directories<File>(
    files: Vec<(String, File)>,
    kind_of: impl Fn(&File) -> Kind<'_>,
) -> Result<BTreeMap<String, Builder>, (String, DirectoryError)> {
    let is_plain_and_empty = |file: &File| match kind_of(file) {
        Kind::Small { executable, bytes } => !executable && bytes.is_empty(),
        Kind::Named { executable, blob } => !executable && blob.size_bytes == 0,
        Kind::Directory | Kind::Link(_) => false,
    };
    // A mark stands for its directory, which comes before its content.
    let entry = |(mut path, file): (String, File)| match path.rsplit_once('/') {
        Some((parent, DIRECTORY_MARK)) if is_plain_and_empty(&file) => {
            path.truncate(parent.len());
            (path, None)
        }
        _ => (path, Some(file)),
    };
    let mut entries: Vec<(String, Option<File>)> = files.into_iter().map(entry).collect();
    entries.sort_unstable_by(|(left, _), (right, _)| walk_order(left.as_bytes(), right.as_bytes()));
    let mut builders: BTreeMap<String, Builder> = BTreeMap::new();
    for (path, file) in entries {
        let (first, below) = path.split_once('/').unwrap_or((&path, ""));
        let builder = builders.entry(first.to_owned()).or_default();
        if !below.is_empty() {
            let kind = file.as_ref().map_or(Kind::Directory, &kind_of);
            builder.add(below.as_bytes(), kind).map_err(|error| (first.to_owned(), error))?;
        }
    }
    Ok(builders)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listing_has_the_digest_of_its_directory() {
        let entries = [
            Entry { path: b"a", kind: Kind::Directory },
            Entry { path: b"a/empty", kind: Kind::Small { executable: false, bytes: b"" } },
            Entry { path: b"a/link", kind: Kind::Link(b"empty") },
            Entry { path: b"run", kind: Kind::Small { executable: true, bytes: b"true" } },
        ];
        let mut builder = Builder::default();
        entries.iter().for_each(|entry| builder.add(entry.path, entry.kind).unwrap());
        let listed = entries.map(|entry| entry.listed());
        assert_eq!(digest_of_listing(&listed).unwrap(), builder.finish().0.digest);
    }

    #[test]
    fn empty_directories_merge_also_from_different_places() {
        let file = |path: String| ResultFile {
            path: path.into(),
            executable: false,
            size_bytes: 0,
            digest: Digest::of(b""),
        };
        let (outer, inner) = (file(format!("b/c/{DIRECTORY_MARK}")), file(format!("c/{DIRECTORY_MARK}")));
        // With the mark, these are as many files as a manifest lists, and then more.
        for count in [MAX_LISTED_INPUTS - 1, MAX_LISTED_INPUTS] {
            let others: Vec<ResultFile> = (0..count).map(|number| file(number.to_string())).collect();
            let once = others.iter().chain([&outer]).map(|file| ("a", file));
            let twice = gathered_inputs(once.clone().chain([("a/b", &inner)]));
            assert!(twice.unwrap() == gathered_inputs(once).unwrap(), "{count} files");
        }
    }
}
