//! A target for archives, which the worker unpacks perhaps as root.

use std::path::Path;

use grey_image::{Layers, TreeError, unpack_archive};
use tar::{Builder, EntryType, Header};

use crate::bytes::Bytes;

/// Parts of paths that lead up, hide entries, or are used again.
const PARTS: [&str; 8] = ["a", "b", "c", "..", ".", "", ".wh.a", ".wh..wh..opq"];
/// The most bytes of a tree.
const LIMIT_BYTES: u64 = 1 << 20;

fn path(bytes: &mut Bytes<'_>) -> String {
    let parts: Vec<&str> = (0..=bytes.below(3)).filter_map(|_| bytes.pick(&PARTS)).collect();
    let path = parts.join("/");
    if bytes.chance(4) { format!("/{path}") } else { path }
}

/// An archive of chosen entries. Random bytes would rarely have the right checksums.
fn archive(bytes: &mut Bytes<'_>) -> Vec<u8> {
    let mut archive = Builder::new(Vec::new());
    for _ in 0..bytes.below(12) {
        let kinds =
            [EntryType::Regular, EntryType::Directory, EntryType::Symlink, EntryType::Link, EntryType::Char];
        let kind = bytes.pick(&kinds).unwrap_or(EntryType::Regular);
        let (name, target) = (path(bytes), path(bytes));
        let content = if kind == EntryType::Regular { bytes.slice(4) } else { &[] };
        let mut header = Header::new_ustar();
        header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
        header.as_old_mut().linkname[..target.len()].copy_from_slice(target.as_bytes());
        header.set_entry_type(kind);
        header.set_size(content.len() as u64);
        header.set_cksum();
        archive.append(&header, content).unwrap();
    }
    archive.into_inner().unwrap()
}

/// An image with 2 layers, whose entries can remove others.
fn image(bytes: &mut Bytes<'_>) -> Vec<u8> {
    let manifest = br#"[{"Config":"config","Layers":["lower","upper"]}]"#;
    let files = [("manifest.json", manifest.to_vec()), ("config", b"{}".to_vec())];
    let layers = [("lower", archive(bytes)), ("upper", archive(bytes))];
    let mut archive = Builder::new(Vec::new());
    for (name, content) in files.into_iter().chain(layers) {
        let mut header = Header::new_gnu();
        header.set_size(content.len() as u64);
        archive.append_data(&mut header, name, content.as_slice()).unwrap();
    }
    archive.into_inner().unwrap()
}

/// The names in a directory, and the content of its file.
fn seen(directory: &Path) -> (usize, Vec<u8>) {
    (std::fs::read_dir(directory).unwrap().count(), std::fs::read(directory.join("a")).unwrap())
}

/// An archive is refused or unpacked, and changes nothing beside its tree.
pub(crate) fn archives(data: &[u8]) {
    let mut bytes = Bytes::new(data);
    let content = match bytes.below(4) {
        0 => image(&mut bytes),
        1 => bytes.rest().to_vec(),
        _ => archive(&mut bytes),
    };
    let directory = tempfile::tempdir().unwrap();
    // A directory above, with the same names as the entries.
    let above = directory.path().join("above");
    let (root, file) = (above.join("root"), directory.path().join("archive"));
    std::fs::create_dir_all(&root).unwrap();
    std::fs::write(above.join("a"), "kept").unwrap();
    std::fs::write(&file, content).unwrap();
    let mut left = LIMIT_BYTES;
    let unpacked = unpack_archive(&file, &Layers::new(), directory.path(), &root, &mut |more| {
        left = left.checked_sub(more).ok_or(TreeError::NoRoom)?;
        Ok(())
    });
    assert_eq!(seen(&above), (2, b"kept".to_vec()), "{unpacked:?}");
    assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 2, "{unpacked:?}");
    if let Ok((size_bytes, _)) = unpacked {
        assert!(size_bytes <= LIMIT_BYTES);
    }
}

pub(crate) fn corpus() -> Vec<Vec<u8>> {
    (0..8u8)
        .map(|seed| {
            (0..96u8).map(|number| number.wrapping_mul(seed.wrapping_mul(2) | 1).wrapping_add(seed)).collect()
        })
        .collect()
}
