//! Replaces the paths of this machine in files with a placeholder, which workers replace with their own.

use std::path::Path;

use grey_image_manifest::layer::PREFIX_BYTES;
use memchr::memmem;

/// The directory of a layer with the Python of a virtual environment.
pub(super) const PYTHON: &str = "python";

/// The placeholder for the root of a layer. Conda's binaries have room for it, also below [`PYTHON`].
pub(super) fn placeholder() -> String {
    format!("{:_<1$}", "/grey-local-environment", PREFIX_BYTES - PYTHON.len() - 1)
}

/// Directories of this machine and their replacements. The longest comes first, because one may lie in another.
#[derive(Debug, Default)]
pub(super) struct Relocation(Vec<(Vec<u8>, String)>);

impl Relocation {
    pub(super) fn add(&mut self, directory: &Path, replacement: String) {
        let from = grey_files::portable(directory);
        if !self.0.iter().any(|(known, _)| *known == from) {
            self.0.push((from, replacement));
            self.0.sort_by_key(|(from, _)| std::cmp::Reverse(from.len()));
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The text with placeholders, if it names one of the directories.
    pub(super) fn text(&self, text: &[u8]) -> Option<Vec<u8>> {
        self.0.iter().fold(None, |changed: Option<Vec<u8>>, (from, to)| {
            replaced(changed.as_deref().unwrap_or(text), from, to.as_bytes()).or(changed)
        })
    }

    /// Undoes conda's installation of a binary, which has shortened C strings and padded them with NUL. A string without
    /// such padding stays as it is. Returns whether any has changed.
    pub(super) fn binary(&self, content: &mut [u8]) -> bool {
        let mut has_changed = false;
        for (from, _) in &self.0 {
            let mut end = 0;
            while let Some(found) = memmem::find(&content[end..], from) {
                let start = end + found;
                end = memchr::memchr(0, &content[start..]).map_or(content.len(), |length| start + length);
                if let Some(longer) = self.text(&content[start..end])
                    && let Some(padding) = content.get(end..=start + longer.len())
                    && !padding.is_empty()
                    && padding.iter().all(|byte| *byte == 0)
                {
                    content[start..start + longer.len()].copy_from_slice(&longer);
                    has_changed = true;
                }
            }
        }
        has_changed
    }
}

/// Replaces a directory where it begins a path. So `/env` is not found in `/usr/bin/env`, but in `-I/env/include`.
fn replaced(text: &[u8], from: &[u8], to: &[u8]) -> Option<Vec<u8>> {
    let is_in_name = |byte: &u8| byte.is_ascii_alphanumeric() || b"-_.".contains(byte);
    let (mut result, mut copied) = (Vec::new(), 0);
    for start in memmem::find_iter(text, from) {
        let first_of_word = text[..start].iter().rev().take_while(|byte| is_in_name(byte)).last();
        let end = start + from.len();
        if first_of_word.is_none_or(|byte| *byte == b'-') && !text.get(end).is_some_and(is_in_name) {
            result.extend_from_slice(&text[copied..start]);
            result.extend_from_slice(to);
            copied = end;
        }
    }
    (copied > 0).then(|| [&result, &text[copied..]].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn relocation() -> Relocation {
        let mut relocation = Relocation::default();
        relocation.add(Path::new("/env"), "/outer".into());
        relocation.add(Path::new("/env/envs/a"), "/inner".into());
        relocation
    }

    #[test]
    fn text_changes_only_paths_that_begin_with_a_directory() {
        assert_eq!(relocation().text(b"#!/usr/bin/env sh /env2 ../env /env.old"), None);
        let changed = relocation().text(b"#!/env/envs/a/bin/python -I/env/include '/env'");
        assert_eq!(changed.as_deref(), Some(&b"#!/inner/bin/python -I/outer/include '/outer'"[..]));
    }

    #[test]
    fn binary_changes_only_strings_that_have_room() {
        let mut content = *b"/env/a:/env\0\0\0\0\0x\0/env/b\0\0y/env";
        assert!(relocation().binary(&mut content));
        assert_eq!(&content, b"/outer/a:/outer\0x\0/env/b\0\0y/env");
        assert!(!relocation().binary(&mut content));
    }
}
