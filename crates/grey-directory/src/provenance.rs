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
    files.dedup();
    if files.len() <= MAX_LISTED_INPUTS {
        let input = |(path, file): (String, &ResultFile)| Input {
            path,
            kind: InputKind::of_file(file.executable),
            digest: file.digest,
        };
        inputs.extend(files.into_iter().map(input));
        return Ok(inputs);
    }
    let mut directories: BTreeMap<&str, Vec<ListedEntry>> = BTreeMap::new();
    for (path, &ResultFile { executable, size_bytes, digest, .. }) in
        files.iter().map(|(path, file)| (path, *file))
    {
        let (first, below) = path.split_once('/').unwrap_or((path, ""));
        let (parent, name) = below.rsplit_once('/').unwrap_or(("", below));
        let (path, kind) = match name == DIRECTORY_MARK && size_bytes == 0 && !executable {
            true => (parent, ListedKind::Directory),
            false => (below, ListedKind::File { executable, size_bytes, digest }),
        };
        let entry = (!path.is_empty()).then(|| ListedEntry { path: path.to_owned(), kind });
        directories.entry(first).or_default().extend(entry);
    }
    for (path, mut entries) in directories {
        entries.sort_unstable_by(|left, right| walk_order(left.path.as_bytes(), right.path.as_bytes()));
        inputs.push(Input {
            path: path.to_owned(),
            kind: InputKind::Directory,
            digest: digest_of_listing(&entries)?,
        });
    }
    Ok(inputs)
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
}
