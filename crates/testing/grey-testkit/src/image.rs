//! Small container images, made of programs of this machine.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use tar::{Builder, Header};

/// Programs of the image, which come from this machine.
const PROGRAMS: [&str; 8] = ["sh", "cat", "ls", "id", "env", "touch", "head", "sleep"];

/// The files that these programs need, by their paths.
pub fn programs() -> BTreeMap<String, Vec<u8>> {
    let mut files = BTreeMap::new();
    for program in PROGRAMS {
        let path = ["/usr/bin", "/bin"].map(|below| Path::new(below).join(program));
        let path = path.into_iter().find(|path| path.exists()).unwrap();
        let listed = Command::new("ldd").arg(&path).output().unwrap();
        let listed = String::from_utf8(listed.stdout).unwrap();
        let libraries = listed.split_whitespace().filter(|word| word.starts_with('/'));
        files.extend(libraries.map(|library| (library.to_owned(), std::fs::read(library).unwrap())));
        files.insert(format!("/bin/{program}"), std::fs::read(path).unwrap());
    }
    files
}

pub fn add(archive: &mut Builder<Vec<u8>>, path: &str, content: &[u8]) {
    let mut header = Header::new_gnu();
    header.set_size(content.len() as u64);
    header.set_mode(0o755);
    archive.append_data(&mut header, path.trim_start_matches('/'), content).unwrap();
}

/// An image as `docker save` writes it.
pub fn image(config: &Value) -> Vec<u8> {
    image_with(config, &[])
}

/// The same with further empty files, directories such as `name/`, and links such as `name -> target`.
pub fn image_with(config: &Value, files: &[&str]) -> Vec<u8> {
    let mut layer = Builder::new(Vec::new());
    for file in files {
        if file.ends_with('/') && !file.contains(" -> ") {
            let mut header = Header::new_gnu();
            header.set_entry_type(tar::EntryType::Directory);
            header.set_mode(0o755);
            header.set_size(0);
            layer.append_data(&mut header, file, std::io::empty()).unwrap();
            continue;
        }
        let Some((path, target)) = file.split_once(" -> ") else {
            add(&mut layer, file, b"");
            continue;
        };
        let mut header = Header::new_gnu();
        header.set_entry_type(tar::EntryType::Symlink);
        header.set_size(0);
        layer.append_link(&mut header, path, target).unwrap();
    }
    for (path, content) in programs() {
        add(&mut layer, &path, &content);
    }
    add(&mut layer, "/app/note", b"from the image\n");
    add(&mut layer, "/etc/passwd", b"web:x:33:33::/app:/bin/sh\n");
    let mut archive = Builder::new(Vec::new());
    add(&mut archive, "config.json", json!({ "config": config }).to_string().as_bytes());
    add(&mut archive, "layer.tar", &layer.into_inner().unwrap());
    let manifest = json!([{ "Config": "config.json", "RepoTags": ["app:1"], "Layers": ["layer.tar"] }]);
    let mut first = Builder::new(Vec::new());
    add(&mut first, "manifest.json", manifest.to_string().as_bytes());
    // The end of an archive is 2 empty blocks.
    let mut bytes = first.into_inner().unwrap();
    bytes.truncate(bytes.len() - 1_024);
    bytes.extend(archive.into_inner().unwrap());
    bytes
}
