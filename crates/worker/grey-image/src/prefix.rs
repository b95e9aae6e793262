//! Replaces the paths at which a layer was built with those at which tasks see it.

use std::fs::File;
use std::io::{BufRead, Read, Seek, SeekFrom};
use std::os::unix::fs::FileExt;

use crate::error::TreeError;

/// The longest prefix.
pub(crate) const MAX_PREFIX_BYTES: usize = 1_024;
/// The largest text with a prefix, before and after the replacement. It is held in memory.
pub(crate) const MAX_TEXT_BYTES: usize = 32 << 20;
/// The part of a binary file that is in memory at a time, and so the longest C string with a prefix.
const WINDOW_BYTES: usize = 1 << 20;
/// The longest `#!` line that Linux reads.
const MAX_SHEBANG_BYTES: usize = 255;

/// Absolute paths, each with its replacement.
pub(crate) struct Prefixes<'a>(Vec<(&'a str, &'a str)>);

impl<'a> Prefixes<'a> {
    pub(crate) fn new(mut pairs: Vec<(&'a str, &'a str)>) -> Prefixes<'a> {
        // One may be the beginning of the other.
        pairs.sort_by_key(|(old, _)| core::cmp::Reverse(old.len()));
        Prefixes(pairs)
    }

    /// The replacement of the prefix with which these bytes begin, and the bytes after it.
    fn strip<'b>(&self, bytes: &'b [u8]) -> Option<(&'a str, &'b [u8])> {
        self.0.iter().find_map(|(old, new)| Some((*new, bytes.strip_prefix(old.as_bytes())?)))
    }

    /// The bytes before the first prefix, and those from there on.
    fn split<'b>(&self, bytes: &'b [u8]) -> Option<(&'b [u8], &'b [u8])> {
        let mut rest = bytes;
        // Unlike a loop over bytes, this search uses vector instructions.
        while rest.skip_until(b'/').ok()? > 0 {
            let parts = bytes.split_at(bytes.len() - rest.len() - 1);
            if self.strip(parts.1).is_some() {
                return Some(parts);
            }
        }
        None
    }

    /// `None` if the result has more than `limit_bytes`.
    pub(crate) fn replace(&self, mut bytes: &[u8], limit_bytes: usize) -> Option<Vec<u8>> {
        let mut result = Vec::new();
        while let Some((before, found)) = self.split(bytes).filter(|_| result.len() <= limit_bytes) {
            let (new, rest) = self.strip(found)?;
            result.extend_from_slice(before);
            result.extend_from_slice(new.as_bytes());
            bytes = rest;
        }
        result.extend_from_slice(bytes);
        (result.len() <= limit_bytes).then_some(result)
    }

    /// Like [`Prefixes::replace`], for a file that may be a script.
    pub(crate) fn replace_in_text(&self, text: &[u8]) -> Option<Vec<u8>> {
        let (line, rest) = text.split_at(text.iter().position(|byte| *byte == b'\n').unwrap_or(text.len()));
        match self.indirect_shebang(line) {
            Some(start) => Some([start.into_bytes(), self.replace(rest, MAX_TEXT_BYTES)?].concat()),
            None => self.replace(text, MAX_TEXT_BYTES),
        }
    }

    /// The substitute for a `#!` line that Linux could not read with the new prefix. These are conda's forms.
    fn indirect_shebang(&self, line: &[u8]) -> Option<String> {
        let (new, rest) = self.strip(line.strip_prefix(b"#!")?.trim_ascii_start())?;
        if !new.contains(' ') && self.replace(line, MAX_SHEBANG_BYTES).is_some() {
            return None;
        }
        let rest = String::from_utf8(self.replace(rest.trim_ascii_end(), MAX_PREFIX_BYTES)?).ok()?;
        let (program, arguments) = rest.split_at(rest.find([' ', '\t']).unwrap_or(rest.len()));
        let name = program.rsplit('/').next()?;
        Some(if name.starts_with("python") || name.starts_with("pypy") {
            // The second line is a command for the shell, and a string for Python.
            format!("#!/bin/sh\n'''exec' \"{new}{program}\"{arguments} \"$0\" \"$@\" #'''")
        } else if arguments.is_empty() {
            format!("#!/usr/bin/env {name}")
        } else {
            format!("#!/usr/bin/env -S {name}{arguments}")
        })
    }

    /// Replaces the prefixes in the C strings of a file, which keep their lengths.
    pub(crate) fn replace_in_binary(&self, mut file: &File, name: &str) -> Result<(), TreeError> {
        let (mut offset, mut window) = (0, Vec::new());
        loop {
            window.clear();
            file.seek(SeekFrom::Start(offset))
                .and_then(|_| file.take(WINDOW_BYTES as u64).read_to_end(&mut window))
                .map_err(TreeError::io("read", name))?;
            let is_last = window.len() < WINDOW_BYTES;
            // Windows overlap, because a prefix may lie across the end of one.
            let (mut rest, mut next) = (&window[..], WINDOW_BYTES - MAX_PREFIX_BYTES);
            while let Some((_, found)) = self.split(rest) {
                let start = window.len() - found.len();
                let Some(length) =
                    found.iter().position(|byte| *byte == 0).or(is_last.then_some(found.len()))
                else {
                    next = start;
                    break;
                };
                let (string, after) = found.split_at(length);
                let mut new = self.replace(string, length).ok_or_else(|| self.lacks_room(name))?;
                new.resize(length, 0);
                file.write_all_at(&new, offset + start as u64).map_err(TreeError::io("write", name))?;
                (rest, next) = (after, next.max(start + length));
            }
            if is_last {
                return Ok(());
            }
            if next == 0 {
                return Err(TreeError::Refused(format!(
                    "`{name}` has the prefix in a string of more than 1 MiB; list it among the text files"
                )));
            }
            offset += next as u64;
        }
    }

    fn lacks_room(&self, name: &str) -> TreeError {
        let (old, new) = self.0.iter().copied().find(|(old, new)| new.len() > old.len()).unwrap_or_default();
        TreeError::Refused(format!(
            "the binary file `{name}` has room for a path of {} bytes, and the layer's path on this worker has {}; \
             build it at a longer path, or give the worker a shorter data directory",
            old.len(),
            new.len()
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_gets_each_prefix_once_and_a_shebang_that_linux_reads() {
        let text = |new: &str, text: &str| {
            let prefixes = Prefixes::new(vec![("/old", new), ("/older", "/base")]);
            String::from_utf8(prefixes.replace_in_text(text.as_bytes()).unwrap()).unwrap()
        };
        assert_eq!(text("/old/x", "#!/old/python\n/older:/old /ol"), "#!/old/x/python\n/base:/old/x /ol");
        let indirect = "#!/bin/sh\n'''exec' \"/a b/python3\" -E \"$0\" \"$@\" #'''\n/a b";
        assert_eq!(text("/a b", "#! /old/python3 -E\n/old"), indirect);
        assert_eq!(text(&"/a".repeat(125), "#!/old/bin/perl -w\n"), "#!/usr/bin/env -S perl -w\n");
    }

    #[test]
    fn strings_keep_their_length_at_every_position_near_the_end_of_a_window() {
        let (old, new) = (b"/older/a:/older/b\0/x", b"/new/a:/new/b\0\0\0\0\0/x");
        let ends = [WINDOW_BYTES - MAX_PREFIX_BYTES, WINDOW_BYTES];
        for offset in ends.into_iter().flat_map(|end| end - old.len()..=end) {
            let (file, mut found) = (tempfile::tempfile().unwrap(), [0; 20]);
            file.set_len(2 * WINDOW_BYTES as u64).unwrap();
            file.write_all_at(old, offset as u64).unwrap();
            let refusal =
                Prefixes::new(vec![("/older", "/longer")]).replace_in_binary(&file, "f").unwrap_err();
            assert!(refusal.to_string().contains("room for a path of 6 bytes"), "{refusal}");
            Prefixes::new(vec![("/older", "/new")]).replace_in_binary(&file, "f").unwrap();
            file.read_exact_at(&mut found, offset as u64).unwrap();
            assert_eq!(&found, new, "{offset}");
        }
    }
}
