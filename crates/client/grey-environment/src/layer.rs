//! Writes a layer: a tar archive with a manifest of the files that name its prefix.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::Path;

use grey_image_manifest::layer::{LayerManifest, MANIFEST};
use grey_inputs::is_executable;
use memchr::memmem;
use tar::{EntryType, Header};

use crate::error::EnvironmentError;

/// The variable with which the project's layer names its site directory.
pub const SITE_VARIABLE: &str = grey_variables::PROJECT_SITE;
/// The name of [`SITE_HOOK`] in `site-packages` of the first layer.
pub const SITE_HOOK_FILE: &str = "grey-project.pth";
/// Lets Python find the project's layer.
pub const SITE_HOOK: &str = "import os, site; os.environ.get('GREY_PROJECT_SITE') and site.addsitedir(os.environ['GREY_PROJECT_SITE'])\n";

/// The time of every entry, 2020-01-01. Python's `zipfile` refuses files from before 1980.
const MODIFIED_S: u64 = 1_577_836_800;
const BUFFER_BYTES: usize = 256 << 10;

/// Equal files give an equal archive. It is not compressed, because that takes longer than the installation.
pub struct Packer<W: Write> {
    archive: tar::Builder<W>,
    prefix: String,
    /// The path that stands for the prefix in the archive. It has the same length.
    placeholder: String,
    text_files: Vec<String>,
    binary_files: Vec<String>,
}

impl<W: Write> Packer<W> {
    /// Starts a layer whose files were made for the path `prefix`.
    pub fn new(writer: W, prefix: &str) -> Self {
        let archive = tar::Builder::new(writer);
        let prefix = prefix.to_owned();
        Packer {
            archive,
            placeholder: prefix.clone(),
            prefix,
            text_files: Vec::new(),
            binary_files: Vec::new(),
        }
    }

    /// The same for a prefix that differs from build to build. The layer gets a fixed one.
    pub fn relocating(writer: W, prefix: &str) -> Self {
        let placeholder = "/grey-packages".chars().chain(std::iter::repeat('_')).take(prefix.len()).collect();
        Packer { placeholder, ..Packer::new(writer, prefix) }
    }

    /// Adds the content of a directory below `name`. `keep` gets the name that each entry would have.
    pub fn tree(
        &mut self,
        name: &str,
        directory: &Path,
        keep: &dyn Fn(&str) -> bool,
    ) -> Result<(), EnvironmentError> {
        let mut entries: Vec<_> =
            fs::read_dir(directory).and_then(Iterator::collect).map_err(EnvironmentError::io(directory))?;
        entries.sort_by_cached_key(fs::DirEntry::file_name);
        for entry in entries {
            let path = entry.path();
            let Ok(last) = entry.file_name().into_string() else {
                return Err(EnvironmentError::invalid(&path, "names in an environment must be UTF-8"));
            };
            let name = if name.is_empty() { last } else { format!("{name}/{last}") };
            if !keep(&name) {
                continue;
            }
            let kind = entry.file_type().map_err(EnvironmentError::io(&path))?;
            if kind.is_dir() {
                self.directory(&name)?;
                self.tree(&name, &path, keep)?;
            } else if kind.is_symlink() {
                let target = fs::read_link(&path).map_err(EnvironmentError::io(&path))?;
                self.symlink(&name, &target.to_string_lossy())?;
            } else if kind.is_file() {
                self.file(&name, &path)?;
            }
        }
        Ok(())
    }

    /// Adds an empty directory.
    pub fn directory(&mut self, name: &str) -> Result<(), EnvironmentError> {
        let mut header = header(EntryType::Directory, 0, true);
        self.archive
            .append_data(&mut header, name, io::empty())
            .map_err(EnvironmentError::io(Path::new(name)))
    }

    /// Adds a file.
    pub fn file(&mut self, name: &str, path: &Path) -> Result<(), EnvironmentError> {
        let file = File::open(path).map_err(EnvironmentError::io(path))?;
        let metadata = file.metadata().map_err(EnvironmentError::io(path))?;
        self.append(name, file, metadata.len(), is_executable(&metadata)).map_err(EnvironmentError::io(path))
    }

    /// Adds a file with this content.
    pub fn bytes(&mut self, name: &str, bytes: &[u8], executable: bool) -> Result<(), EnvironmentError> {
        self.append(name, bytes, bytes.len() as u64, executable)
            .map_err(EnvironmentError::io(Path::new(name)))
    }

    /// Adds a symlink. A target below the prefix becomes relative, because workers do not rewrite symlinks.
    pub fn symlink(&mut self, name: &str, target: &str) -> Result<(), EnvironmentError> {
        let target = match target.strip_prefix(&format!("{}/", self.prefix)) {
            Some(rest) => "../".repeat(name.matches('/').count()) + rest,
            None => target.to_owned(),
        };
        self.archive
            .append_link(&mut header(EntryType::Symlink, 0, true), name, target)
            .map_err(EnvironmentError::io(Path::new(name)))
    }

    /// Adds the manifest, with the prefix and the files that have it.
    pub fn finish(mut self, mut manifest: LayerManifest) -> Result<W, EnvironmentError> {
        manifest.prefix.clone_from(&self.placeholder);
        for (all, found) in [
            (&mut manifest.text_files, &mut self.text_files),
            (&mut manifest.binary_files, &mut self.binary_files),
        ] {
            all.append(found);
            all.sort();
            all.dedup();
        }
        self.bytes(MANIFEST, crate::text::json(&manifest)?.as_bytes(), false)?;
        let finished = self.archive.into_inner().and_then(|mut writer| writer.flush().map(|()| writer));
        finished.map_err(EnvironmentError::io(Path::new(MANIFEST)))
    }

    /// Ends an archive that has no manifest. Also returns its text files and its binary files that have the prefix.
    pub fn finish_part(self) -> io::Result<(W, Vec<String>, Vec<String>)> {
        let mut writer = self.archive.into_inner()?;
        writer.flush()?;
        Ok((writer, self.text_files, self.binary_files))
    }

    fn append(&mut self, name: &str, content: impl Read, size: u64, executable: bool) -> io::Result<()> {
        // Strings in bytecode have a length, so padding would damage them.
        let prefix = (!name.ends_with(".pyc")).then_some(self.prefix.as_bytes());
        let placeholder = self.placeholder.as_bytes();
        let content = content.take(size);
        let mut scan =
            Scan { content, prefix, placeholder, buffer: Vec::new(), given: 0, found: false, has_nul: false };
        self.archive.append_data(&mut header(EntryType::Regular, size, executable), name, &mut scan)?;
        if scan.content.limit() > 0 {
            return Err(io::Error::other("the file became shorter while it was read"));
        }
        if scan.found {
            if scan.has_nul { &mut self.binary_files } else { &mut self.text_files }.push(name.to_owned());
        }
        Ok(())
    }
}

/// Replaces the prefix in a file on its way into the archive.
struct Scan<'a, R> {
    content: io::Take<R>,
    prefix: Option<&'a [u8]>,
    placeholder: &'a [u8],
    buffer: Vec<u8>,
    /// The bytes of the buffer that are in the archive.
    given: usize,
    found: bool,
    has_nul: bool,
}

impl<R: Read> Scan<'_, R> {
    /// The last bytes wait for the next piece, because the prefix may span both.
    fn ready(&self) -> &[u8] {
        let held = if self.content.limit() == 0 { 0 } else { self.placeholder.len() };
        self.buffer.get(self.given..self.buffer.len().saturating_sub(held)).unwrap_or_default()
    }

    fn read_piece(&mut self) -> io::Result<usize> {
        self.buffer.drain(..core::mem::take(&mut self.given));
        let wanted = self.content.limit().min(BUFFER_BYTES as u64);
        self.buffer.reserve(usize::try_from(wanted).unwrap_or(0));
        let count = self.content.by_ref().take(wanted).read_to_end(&mut self.buffer)?;
        self.has_nul = self.has_nul || self.buffer.contains(&0);
        let starts =
            Vec::from_iter(self.prefix.iter().flat_map(|prefix| memmem::find_iter(&self.buffer, prefix)));
        for start in starts {
            self.found = true;
            self.buffer[start..start + self.placeholder.len()].copy_from_slice(self.placeholder);
        }
        Ok(count)
    }
}

impl<R: Read> Read for Scan<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.ready().is_empty() && self.read_piece()? > 0 {}
        let count = self.ready().read(buffer)?;
        self.given += count;
        Ok(count)
    }
}

fn header(kind: EntryType, size: u64, executable: bool) -> Header {
    let mut header = Header::new_gnu();
    header.set_entry_type(kind);
    header.set_size(size);
    header.set_mode(if executable { 0o755 } else { 0o644 });
    header.set_mtime(MODIFIED_S);
    header.set_uid(0);
    header.set_gid(0);
    header
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packer_lists_the_files_with_the_prefix_and_makes_symlinks_relative() {
        let mut packer = Packer::new(Vec::new(), "/the/prefix");
        packer.symlink("bin/python", "/the/prefix/python/bin/python3").unwrap();
        packer.bytes("script", b"#!/the/prefix/bin/python", true).unwrap();
        packer.bytes("across", &[&vec![0; BUFFER_BYTES - 4][..], b"/the/prefix"].concat(), false).unwrap();
        packer.bytes("module.pyc", b"\0/the/prefix", false).unwrap();
        packer.bytes("other", b"/the/pre", false).unwrap();
        packer.bytes("empty", b"", false).unwrap();
        let bytes = packer.finish(LayerManifest::default()).unwrap();
        let mut archive = tar::Archive::new(bytes.as_slice());
        let mut entries = archive.entries().unwrap().map(Result::unwrap);
        assert_eq!(entries.next().unwrap().link_name().unwrap().unwrap(), Path::new("../python/bin/python3"));
        let manifest: LayerManifest = serde_json::from_reader(entries.nth(5).unwrap()).unwrap();
        assert_eq!(manifest.text_files, ["script"]);
        assert_eq!(manifest.binary_files, ["across"]);
    }

    #[test]
    fn relocating_packer_writes_the_same_archive_for_any_prefix() {
        let packed = |prefix: &str| {
            let mut packer = Packer::relocating(Vec::new(), prefix);
            for before in
                [0, BUFFER_BYTES - prefix.len(), BUFFER_BYTES - 4, BUFFER_BYTES, 2 * BUFFER_BYTES - 1]
            {
                let content = format!("{}{prefix}:{prefix}", " ".repeat(before));
                packer.bytes(&before.to_string(), content.as_bytes(), false).unwrap();
            }
            let variables = [("HOME".to_owned(), prefix.to_owned())].into();
            packer.finish(LayerManifest { variables, ..LayerManifest::default() }).unwrap()
        };
        assert!(packed("/tmp/first/prefix") == packed("/var/other/places"));
    }
}
