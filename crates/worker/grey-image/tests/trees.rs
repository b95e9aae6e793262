//! Archives as people and attackers write them.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test fails by panicking")]

use std::io::Write;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use flate2::Compression;
use flate2::write::GzEncoder;
use grey_image::{ImageSettings, LayerPlace, Parts, Tree, TreeCache, TreeError, unpack_archive};
use grey_proof::Digest;
use serde_json::json;
use tar::{Builder, EntryType, Header};

/// An entry of an archive. The header gets the path as it is, also a wrong one.
fn add(archive: &mut Builder<Vec<u8>>, path: &str, kind: EntryType, target: &str, content: &[u8]) {
    let mut header = Header::new_ustar();
    header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
    header.as_old_mut().linkname[..target.len()].copy_from_slice(target.as_bytes());
    header.set_entry_type(kind);
    header.set_size(content.len() as u64);
    header.set_mode(if path.ends_with(".sh") { 0o4750 } else { 0o600 });
    header.set_mtime(1_000_000_000);
    header.set_cksum();
    archive.append(&header, content).unwrap();
}

fn tar(entries: &[(&str, EntryType, &str)]) -> Vec<u8> {
    let mut archive = Builder::new(Vec::new());
    for (path, kind, text) in entries {
        let is_file = *kind == EntryType::Regular;
        let (target, content) = if is_file { ("", text.as_bytes()) } else { (*text, &b""[..]) };
        add(&mut archive, path, *kind, target, content);
    }
    archive.into_inner().unwrap()
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

struct Unpacked {
    directory: tempfile::TempDir,
    outcome: Result<(u64, Option<ImageSettings>), TreeError>,
}

impl Unpacked {
    fn of(archive: &[u8]) -> Unpacked {
        Unpacked::within(archive, u64::MAX)
    }

    fn within(archive: &[u8], limit_bytes: u64) -> Unpacked {
        let directory = tempfile::tempdir().unwrap();
        let (file, root) = (directory.path().join("file"), directory.path().join("root"));
        std::fs::write(&file, archive).unwrap();
        std::fs::create_dir(&root).unwrap();
        let mut left = limit_bytes;
        let outcome = unpack_archive(&file, &Layers::new(), directory.path(), &root, &mut |more| {
            left = left.checked_sub(more).ok_or_else(|| TreeError::Refused("over the limit".to_owned()))?;
            Ok(())
        });
        Unpacked { directory, outcome }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join("root").join(name)
    }

    fn text(&self, name: &str) -> Option<String> {
        std::fs::read_to_string(self.path(name)).ok()
    }

    fn refusal(self) -> String {
        match self.outcome {
            Err(TreeError::Refused(reason)) => reason,
            other => panic!("{other:?}"),
        }
    }

    /// Whether nothing but the archive and the tree is there.
    fn is_contained(&self) -> bool {
        std::fs::read_dir(self.directory.path()).unwrap().count() == 2
    }
}

use EntryType::{Char, Directory, Fifo, Link, Regular, Symlink};
use grey_image::Layers;

#[test]
fn archive_keeps_content_links_and_times_for_every_reader() {
    let plain = tar(&[
        ("./", Directory, ""),
        ("./bin/run.sh", Regular, "echo"),
        ("./data", Regular, "1"),
        ("./same", Link, "./data"),
        ("./link", Symlink, "/bin/run.sh"),
        ("./null", Char, ""),
        ("./pipe", Fifo, ""),
    ]);
    let zstd =
        |bytes: &[u8]| ruzstd::encoding::compress_to_vec(bytes, ruzstd::encoding::CompressionLevel::Fastest);
    let (first, second) = plain.split_at(700);
    for archive in [plain.clone(), gzip(&plain), zstd(&plain), [zstd(first), zstd(second)].concat()] {
        let unpacked = Unpacked::of(&archive);
        assert!(unpacked.outcome.as_ref().unwrap().1.is_none());
        let mode = |name: &str| unpacked.path(name).symlink_metadata().unwrap().permissions().mode() & 0o7777;
        assert_eq!([mode("bin"), mode("bin/run.sh"), mode("data")], [0o755, 0o755, 0o644]);
        assert_eq!(unpacked.path("data").metadata().unwrap().mtime(), 1_000_000_000);
        assert_eq!(unpacked.text("same").as_deref(), Some("1"));
        assert_eq!(std::fs::read_link(unpacked.path("link")).unwrap(), Path::new("/bin/run.sh"));
        assert!(!unpacked.path("null").exists() && !unpacked.path("pipe").exists());
    }
}

#[test]
fn no_entry_leads_out_of_the_tree() {
    let outside = tempfile::tempdir().unwrap();
    let target = outside.path().to_str().unwrap();
    std::fs::write(outside.path().join("kept"), "x").unwrap();
    let unpacked = Unpacked::of(&tar(&[
        ("out", Symlink, target),
        ("out/new", Regular, "1"),
        ("up", Symlink, "../../.."),
        ("up/beside", Regular, "2"),
        ("/absolute", Regular, "3"),
    ]));
    unpacked.outcome.as_ref().unwrap();
    assert!(unpacked.is_contained());
    assert_eq!(std::fs::read_dir(outside.path()).unwrap().count(), 1);
    assert_eq!(unpacked.text("out/new").as_deref(), Some("1"));
    assert_eq!(
        (unpacked.text("beside"), unpacked.text("absolute")),
        (Some("2".to_owned()), Some("3".to_owned()))
    );
    assert!(Unpacked::of(&tar(&[("../x", Regular, "")])).refusal().contains("leads out"));
    let kept = format!("{target}/kept");
    for linked in [kept.as_str(), "missing", "."] {
        let unpacked = Unpacked::of(&tar(&[("link", Link, linked)]));
        assert!(unpacked.refusal().contains("hard link"), "{linked}");
    }
}

#[test]
fn bombs_and_damaged_archives_are_refused() {
    let zeros = gzip(&tar(&[("zeros", Regular, &"\0".repeat(32 << 20))]));
    assert!(zeros.len() < 1 << 20);
    assert_eq!(Unpacked::within(&zeros, 4 << 20).refusal(), "over the limit");
    // The name of an entry can be as long as a file.
    let mut archive = Builder::new(Vec::new());
    add(&mut archive, "././@LongLink", EntryType::GNULongName, "", &vec![b'a'; 4 << 20]);
    add(&mut archive, "x", Regular, "", b"");
    let refusal = Unpacked::of(&archive.into_inner().unwrap()).refusal();
    assert!(refusal.contains("too long"), "{refusal}");
    // Each link leads deeper than the one before.
    let below = "d/".repeat(20);
    let names: Vec<(String, String)> = (0..20)
        .map(|number| (format!("{number}"), format!("{}{below}", if number == 0 { "" } else { "x/" })))
        .collect();
    let mut archive = Builder::new(Vec::new());
    for (number, _) in &names {
        let above =
            if number == "0" { String::new() } else { format!("l{}/", number.parse::<u32>().unwrap() - 1) };
        add(&mut archive, &format!("{above}{below}f"), Regular, "", b"");
        add(&mut archive, &format!("l{number}"), Symlink, &format!("{above}{below}"), b"");
    }
    assert!(Unpacked::of(&archive.into_inner().unwrap()).refusal().contains("deeper"));
    let whole = tar(&[("a", Regular, &"x".repeat(2_000))]);
    assert!(!Unpacked::of(&whole[..1_500]).refusal().is_empty());
    assert!(Unpacked::of("ubuntu:24.04\n".repeat(100).as_bytes()).refusal().contains("not a tar archive"));
}

#[test]
fn directories_of_incremental_archives_stay_and_labels_and_empty_files_are_named() {
    assert!(Unpacked::of(&tar(&[("empty/", EntryType::new(b'D'), "")])).path("empty").is_dir());
    assert!(Unpacked::of(&tar(&[("monday", EntryType::new(b'V'), "")])).refusal().contains("volume label"));
    for empty in [Vec::new(), gzip(b"")] {
        assert_eq!(Unpacked::of(&empty).refusal(), "the archive is an empty file");
    }
    assert!(Unpacked::of(&tar(&[])).outcome.is_ok());
}

fn zstd(bytes: &[u8]) -> Vec<u8> {
    ruzstd::encoding::compress_to_vec(bytes, ruzstd::encoding::CompressionLevel::Uncompressed)
}

#[test]
fn changed_content_is_found_by_checksums_and_digests() {
    let layer = tar(&[("a", Regular, "original")]);
    let changed = |mut bytes: Vec<u8>| {
        let at = bytes.windows(8).position(|part| part == b"original").unwrap();
        bytes[at] = b'O';
        bytes
    };
    let mut stored = GzEncoder::new(Vec::new(), Compression::none());
    stored.write_all(&layer).unwrap();
    let config = json!({ "rootfs": { "diff_ids": [format!("sha256:{}", Digest::of(&layer))] } });
    for archive in [stored.finish().unwrap(), zstd(&layer), oci(std::slice::from_ref(&layer), &config)] {
        assert_eq!(Unpacked::of(&archive).text("a").as_deref(), Some("original"));
        assert!(Unpacked::of(&changed(archive)).refusal().contains("damaged"));
    }
    assert!(Unpacked::of(&oci(&[gzip(&layer)], &config)).outcome.is_ok());
}

#[test]
fn frames_with_padding_and_skippable_frames_are_read() {
    let archive = tar(&[("a", Regular, "1")]);
    let (first, second) = archive.split_at(600);
    let skippable = b"\x50\x2a\x4d\x18\x02\0\0\0xy".to_vec();
    for parts in [[gzip(first), gzip(second), vec![0; 9_000]], [skippable, zstd(first), zstd(second)]] {
        let unpacked = Unpacked::of(&parts.concat());
        assert!(unpacked.outcome.is_ok(), "{:?}", unpacked.outcome);
        assert_eq!(unpacked.text("a").as_deref(), Some("1"));
    }
}

#[test]
fn entries_that_no_worker_can_create_are_the_fault_of_the_archive() {
    let with = |key: &str, value: &str, kind: EntryType| {
        let mut archive = Builder::new(Vec::new());
        archive.append_pax_extensions([(key, value.as_bytes())]).unwrap();
        add(&mut archive, "x", kind, "", b"");
        Unpacked::of(&archive.into_inner().unwrap()).refusal()
    };
    let long = "x".repeat(300);
    for (key, value, kind) in [
        ("path", long.clone(), Regular),
        ("path", format!("{long}/below"), Regular),
        ("path", "a\0b".to_owned(), Regular),
        ("linkpath", "x".repeat(5_000), Symlink),
        ("comment", String::new(), Symlink),
    ] {
        assert!(with(key, &value, kind).contains("cannot be created"), "{key}");
    }
    assert!(with("GNU.sparse.major", "1", Regular).contains("sparse file"));
}

/// An archive of an image with these layers, as `buildah push oci-archive:` writes it.
fn oci(layers: &[Vec<u8>], config: &serde_json::Value) -> Vec<u8> {
    let mut files = vec![("oci-layout".to_owned(), br#"{"imageLayoutVersion":"1.0.0"}"#.to_vec())];
    let mut blob = |content: Vec<u8>| {
        let digest = Digest::of(&content).to_string();
        let descriptor = json!({ "digest": format!("sha256:{digest}"), "size": content.len() });
        files.push((format!("blobs/sha256/{digest}"), content));
        descriptor
    };
    let layers: Vec<_> = layers.iter().map(|layer| blob(layer.clone())).collect();
    let config = blob(config.to_string().into_bytes());
    let manifest = blob(json!({ "config": config, "layers": layers }).to_string().into_bytes());
    // A signature and another artifact are no further images.
    let empty = blob(b"{}".to_vec());
    let signature =
        blob(json!({ "config": empty, "layers": [], "subject": manifest }).to_string().into_bytes());
    let typed = json!({ "digest": empty["digest"], "mediaType": "application/vnd.oci.empty.v1+json" });
    let artifact = blob(json!({ "config": typed, "layers": [] }).to_string().into_bytes());
    let index = json!({ "manifests": [manifest, signature, artifact] }).to_string().into_bytes();
    files.push(("index.json".to_owned(), index));
    let mut archive = Builder::new(Vec::new());
    for (path, content) in &files {
        let mut header = Header::new_gnu();
        header.set_size(content.len() as u64);
        archive.append_data(&mut header, path, content.as_slice()).unwrap();
    }
    archive.into_inner().unwrap()
}

fn architecture() -> &'static str {
    if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" }
}

#[test]
fn layers_of_an_image_add_replace_and_remove() {
    let lower = tar(&[
        ("usr/lib/a.so", Regular, "a"),
        ("lib", Symlink, "usr/lib"),
        ("etc/kept", Regular, "1"),
        ("etc/gone", Regular, "1"),
        ("etc/pipe", Regular, "1"),
        ("full/old", Regular, "1"),
        ("full/deep/old", Regular, "1"),
        ("file", Regular, "1"),
        ("again/old", Regular, "1"),
    ]);
    let upper = tar(&[
        ("lib/b.so", Regular, "b"),
        ("etc/.wh.gone", Regular, ""),
        ("etc/pipe", Fifo, ""),
        ("full/deep/new", Regular, "2"),
        ("full/.wh..wh..opq", Regular, ""),
        ("file/below", Regular, "2"),
        ("again/new", Regular, "2"),
        (".wh.again", Regular, ""),
        // Names that would remove the directories above.
        ("etc/.wh...", Regular, ""),
        (".wh..", Regular, ""),
    ]);
    let config = json!({
        "architecture": architecture(),
        "config": {
            "Env": ["PATH=/app:/bin", "GREY_TASK=t0", "wrong"],
            "Entrypoint": ["/app/run"],
            "Cmd": ["--all"],
            "WorkingDir": "app",
        },
    });
    let archive = oci(&[gzip(&lower), upper], &config);
    for archive in [archive.clone(), gzip(&archive)] {
        let unpacked = Unpacked::of(&archive);
        let (_, settings) = unpacked.outcome.as_ref().unwrap();
        let expected = ImageSettings {
            environment: vec![("PATH".to_owned(), "/app:/bin".to_owned())],
            command: vec!["/app/run".to_owned(), "--all".to_owned()],
            entrypoint: vec!["/app/run".to_owned()],
            directory: Some("/app".to_owned()),
        };
        assert_eq!(settings.as_ref(), Some(&expected));
        for (name, content) in [
            ("usr/lib/a.so", Some("a")),
            ("usr/lib/b.so", Some("b")),
            ("etc/kept", Some("1")),
            ("etc/gone", None),
            ("etc/pipe", None),
            ("full/old", None),
            ("full/deep/old", None),
            ("full/deep/new", Some("2")),
            ("file/below", Some("2")),
            ("again/old", None),
            ("again/new", Some("2")),
        ] {
            assert_eq!(unpacked.text(name).as_deref(), content, "{name}");
        }
        assert!(unpacked.is_contained());
    }
}

#[test]
fn layer_may_end_without_padding_and_not_inside_of_a_file() {
    let layer = tar(&[("a", EntryType::Regular, "whole")]);
    let config = json!({ "architecture": architecture(), "os": "linux" });
    let cut = |bytes: usize| Unpacked::of(&oci(&[gzip(&layer[..512 + bytes])], &config));
    let unpacked = cut(5);
    assert!(unpacked.outcome.is_ok(), "{:?}", unpacked.outcome);
    assert_eq!(unpacked.text("a").as_deref(), Some("whole"));
    assert!(cut(4).refusal().contains("ends inside of its file `a`"));
    // A plain archive has no digest that tells a cut from its end.
    Unpacked::of(&layer[..512 + 5]).refusal();
}

#[test]
fn image_of_another_platform_and_several_images_are_refused() {
    let layer = tar(&[("a", Regular, "1")]);
    let other = oci(std::slice::from_ref(&layer), &json!({ "architecture": "s390x" }));
    assert!(Unpacked::of(&other).refusal().contains("the image is for s390x"));
    let windows = json!({ "architecture": architecture(), "os": "windows" });
    let windows = oci(std::slice::from_ref(&layer), &windows);
    assert!(Unpacked::of(&windows).refusal().contains("the image is for Windows"));
    let saved = |count: usize| {
        let image =
            json!({ "Config": "c.json", "RepoTags": ["x"], "Layers": ["a/layer.tar", "b/layer.tar"] });
        json!(vec![image; count]).to_string().into_bytes()
    };
    // `docker save` writes its list last, or first.
    let of = |count: usize| {
        let mut archive = Builder::new(Vec::new());
        add(&mut archive, "manifest.json", Regular, "", &saved(count));
        add(&mut archive, "a/layer.tar", Regular, "", &layer);
        add(&mut archive, "b/layer.tar", Symlink, "../a/layer.tar", b"");
        add(&mut archive, "c.json", Regular, "", b"{\"config\":null}");
        archive.into_inner().unwrap()
    };
    let unpacked = Unpacked::of(&of(1));
    assert_eq!(unpacked.text("a").as_deref(), Some("1"), "{:?}", unpacked.outcome);
    assert!(Unpacked::of(&of(2)).refusal().contains("2 images"));
    // Then: an archive that only has a file of this name is no image.
    let unpacked = Unpacked::of(&tar(&[("manifest.json", Regular, "{}"), ("b", Regular, "1")]));
    assert_eq!(unpacked.text("manifest.json").as_deref(), Some("{}"));
}

#[test]
fn saved_image_is_chosen_among_the_platforms_that_the_archive_contains() {
    // Each platform has an architecture, a variant, and whether Docker has pulled it. Its layer names its position.
    let saved = |platforms: &[(&str, Option<&str>, bool)]| {
        let mut archive = Builder::new(Vec::new());
        add(&mut archive, "oci-layout", Regular, "", b"{}");
        let mut blob = |content: &[u8], is_pulled: bool| {
            let digest = Digest::of(content);
            if is_pulled {
                add(&mut archive, &format!("blobs/sha256/{digest}"), Regular, "", content);
            }
            json!({ "digest": format!("sha256:{digest}") })
        };
        let mut manifests = Vec::new();
        for (position, (architecture, variant, is_pulled)) in platforms.iter().enumerate() {
            let platform = json!({ "architecture": architecture, "os": "linux", "variant": variant });
            let layer = blob(&tar(&[("a", Regular, &position.to_string())]), *is_pulled);
            let config = blob(platform.to_string().as_bytes(), *is_pulled);
            let manifest = json!({ "config": config, "layers": [layer] }).to_string();
            manifests.push(
                json!({ "digest": blob(manifest.as_bytes(), *is_pulled)["digest"], "platform": platform }),
            );
        }
        let list = blob(json!({ "manifests": manifests }).to_string().as_bytes(), true);
        add(&mut archive, "index.json", Regular, "", json!({ "manifests": [list] }).to_string().as_bytes());
        Unpacked::of(&archive.into_inner().unwrap())
    };
    let own = architecture();
    for (platforms, expected) in [
        ([(own, Some("v2"), false), (own, None, true)], "1"),
        ([(own, Some("v2"), true), (own, None, true)], "1"),
        ([(own, Some("v2"), true), (own, None, false)], "0"),
        ([("s390x", None, true), (own, Some("v3"), true)], "1"),
    ] {
        let unpacked = saved(&platforms);
        assert_eq!(unpacked.text("a").as_deref(), Some(expected), "{platforms:?}: {:?}", unpacked.outcome);
    }
    assert!(saved(&[(own, None, false), ("s390x", None, true)]).refusal().contains("the image is for s390x"));
}

#[test]
fn saved_image_with_an_empty_index_is_read_from_its_list() {
    let mut archive = Builder::new(Vec::new());
    add(&mut archive, "oci-layout", Regular, "", b"{}");
    add(&mut archive, "index.json", Regular, "", br#"{"schemaVersion":2,"manifests":null}"#);
    add(&mut archive, "manifest.json", Regular, "", br#"[{"Config":"c.json","Layers":["layer.tar"]}]"#);
    add(&mut archive, "layer.tar", Regular, "", &tar(&[("a", Regular, "1")]));
    add(&mut archive, "c.json", Regular, "", b"{}");
    let unpacked = Unpacked::of(&archive.into_inner().unwrap());
    assert_eq!(unpacked.text("a").as_deref(), Some("1"), "{:?}", unpacked.outcome);
}

#[test]
fn image_is_found_behind_stray_files_of_its_directory() {
    let image = oci(&[tar(&[("a", Regular, "1")])], &json!({}));
    let mut archive =
        tar(&[("ingest/", Directory, ""), (".DS_Store", Regular, "x"), ("README", Regular, "x")]);
    // 2 empty blocks end an archive.
    archive.truncate(archive.len() - 1_024);
    archive.extend(image);
    let unpacked = Unpacked::of(&gzip(&archive));
    assert_eq!(unpacked.text("a").as_deref(), Some("1"), "{:?}", unpacked.outcome);
}

#[test]
fn data_set_with_the_names_of_an_image_is_a_plain_archive() {
    let names: Vec<String> = (0..17_000).map(|number| format!("blobs/{number}")).collect();
    let many: Vec<_> = names.iter().map(|name| (name.as_str(), Regular, "")).collect();
    let unpacked = Unpacked::of(&tar(&many));
    assert_eq!(unpacked.text("blobs/16999").as_deref(), Some(""), "{:?}", unpacked.outcome);
    let unpacked = Unpacked::of(&tar(&[("manifest.json", Regular, "[]")]));
    assert_eq!(unpacked.text("manifest.json").as_deref(), Some("[]"), "{:?}", unpacked.outcome);
}

#[test]
fn cache_shares_trees_and_evicts_unused_ones_first() {
    let directory = tempfile::tempdir().unwrap();
    let (trees, files) = (directory.path().join("trees"), directory.path().join("files"));
    std::fs::create_dir(&files).unwrap();
    let archive = |name: &str, size: usize| {
        let bytes = tar(&[(name, Regular, &"x".repeat(size))]);
        let (digest, path) = (Digest::of(&bytes), files.join(name));
        std::fs::write(&path, bytes).unwrap();
        (digest, path)
    };
    let [a, b, c, huge] = [("a", 3 << 20), ("b", 3 << 20), ("c", 3 << 20), ("huge", 9 << 20)]
        .map(|(name, size)| archive(name, size));
    let cache = TreeCache::open(&trees, 8 << 20).unwrap();
    let first = cache.unpack(&a.0, &a.1).unwrap();
    assert_eq!(std::fs::read(first.root.join("a")).unwrap().len(), 3 << 20);
    let second = cache.unpack(&b.0, &b.1).unwrap();
    // Then: a third one has room only when another is not in use any more.
    assert!(matches!(cache.unpack(&c.0, &c.1), Err(TreeError::NoRoom)));
    // A task that needs all 3 would wait for ever.
    let both = [&a.0, &b.0].map(|digest| cache.get(digest).unwrap());
    let refusal = cache.unpack_as(&c.0, (&c.1, &Layers::new()), None, &both).unwrap_err().to_string();
    assert!(refusal.contains("archives are larger than 8 MiB"), "{refusal}");
    drop((first, both));
    cache.unpack(&c.0, &c.1).unwrap();
    assert!(cache.get(&a.0).is_none() && cache.get(&b.0).is_some() && cache.get(&c.0).is_some());
    assert_eq!(cache.size().0, 2);
    let other = TreeCache::open(&directory.path().join("other"), 8 << 20).unwrap();
    assert!(matches!(other.unpack(&huge.0, &huge.1), Err(TreeError::Refused(_))));
    assert_eq!(other.size(), (0, 0));
    // When: another process opens it after a crash, it keeps whole trees only.
    drop(second);
    std::fs::create_dir_all(trees.join(".unfinished-7/root")).unwrap();
    std::fs::remove_file(trees.join(c.0.to_string()).join("tree.json")).unwrap();
    let cache = TreeCache::open(&trees, 8 << 20).unwrap();
    assert!(cache.get(&b.0).is_some() && cache.get(&c.0).is_none());
    assert_eq!(std::fs::read_dir(&trees).unwrap().count(), 1);
    assert_eq!(trees.metadata().unwrap().permissions().mode() & 0o777, 0o700);
}

#[test]
fn cache_unpacks_a_tree_again_after_its_files_were_removed() {
    let directory = tempfile::tempdir().unwrap();
    let (bytes, archive) = (tar(&[("a", Regular, "text")]), directory.path().join("archive"));
    std::fs::write(&archive, &bytes).unwrap();
    let cache = TreeCache::open(&directory.path().join("trees"), 8 << 20).unwrap();
    let root = || cache.unpack(&Digest::of(&bytes), &archive).unwrap().root.clone();
    for removed in [root(), root().parent().unwrap().to_owned()] {
        std::fs::remove_dir_all(removed).unwrap();
        assert_eq!(std::fs::read_to_string(root().join("a")).unwrap(), "text");
    }
    assert_eq!(cache.size().0, 1);
}

#[test]
fn time_of_a_pax_record_replaces_that_of_the_header() {
    let mut archive = Builder::new(Vec::new());
    add(&mut archive, "pax", EntryType::XHeader, "", b"22 mtime=1700000000.9\n");
    add(&mut archive, "file", Regular, "", b"1");
    let unpacked = Unpacked::of(&archive.into_inner().unwrap());
    assert_eq!(unpacked.path("file").metadata().unwrap().mtime(), 1_700_000_000);
}

#[test]
fn pax_records_may_have_newlines() {
    let (path, target) = (format!("{}\nb", "a".repeat(120)), format!("{}\nd", "c".repeat(120)));
    let mut archive = Builder::new(Vec::new());
    add(&mut archive, "padded", Regular, "", b"1");
    let records = [("SCHILY.xattr.security.ima", &b"\x03\n\n"[..]), ("path", path.as_bytes())];
    archive.append_pax_extensions(records).unwrap();
    add(&mut archive, &path[..100], Regular, "", b"2");
    archive.append_pax_extensions([("linkpath", target.as_bytes())]).unwrap();
    add(&mut archive, "link", Symlink, &target[..100], b"");
    let unpacked = Unpacked::of(&archive.into_inner().unwrap());
    assert_eq!(unpacked.text(&path).as_deref(), Some("2"));
    assert_eq!(unpacked.path("link").read_link().unwrap(), Path::new(&target));
}

#[test]
fn file_that_begins_with_zeros_is_no_empty_archive() {
    assert!(Unpacked::of(&[0; 10_240]).outcome.is_ok());
    let disk = [&[0; 32_769][..], b"CD001"].concat();
    assert!(Unpacked::of(&disk).refusal().contains("not a tar archive"));
}

#[test]
fn compressed_archive_with_the_names_of_an_image_needs_its_room_once() {
    let archive = gzip(&tar(&[("blobs/weights", Regular, &"0".repeat(4 << 20))]));
    Unpacked::within(&archive, 6 << 20).outcome.unwrap();
}

#[test]
fn cache_remembers_a_refusal_and_removes_stray_files() {
    let directory = tempfile::tempdir().unwrap();
    let (trees, file) = (directory.path().join("trees"), directory.path().join("file"));
    std::fs::create_dir(&trees).unwrap();
    std::fs::write(trees.join("note"), "").unwrap();
    let cache = TreeCache::open(&trees, 1 << 30).unwrap();
    std::fs::write(&file, tar(&[("a", Regular, "1")])).unwrap();
    let other = cache.unpack(&Digest::of(b"other"), &file).unwrap();
    std::fs::write(&file, "").unwrap();
    let first =
        cache.unpack_as(&Digest::ZERO, (&file, &Layers::new()), None, &[other]).unwrap_err().to_string();
    std::fs::remove_file(&file).unwrap();
    assert_eq!(cache.unpack(&Digest::ZERO, &file).unwrap_err().to_string(), first);
}

#[test]
fn settings_that_no_process_can_have_are_refused() {
    for config in [json!({ "WorkingDir": "/a\0b" }), json!({ "Cmd": vec![""; 1_025] })] {
        assert!(Unpacked::of(&oci(&[], &json!({ "config": config }))).refusal().contains("NUL"));
    }
    let deep = json!({ "config": { "WorkingDir": "/a".repeat(129) } });
    assert!(Unpacked::of(&oci(&[], &deep)).refusal().contains("128 directories deep"));
}

#[test]
fn manifest_cannot_name_a_large_configuration_again_and_again() {
    let manifest = json!(vec![json!({ "Config": "c", "Layers": [] }); 9]).to_string();
    let config = format!(r#"{{"config":{{"Cmd":["{}"]}}}}"#, "a".repeat(3 << 20));
    let refusal =
        Unpacked::of(&tar(&[("manifest.json", Regular, &manifest), ("c", Regular, &config)])).refusal();
    assert!(refusal.contains("more than 8 MiB"), "{refusal}");
}

/// A cache, and the files of parts.
struct InParts {
    directory: tempfile::TempDir,
    cache: TreeCache,
}

impl InParts {
    fn new() -> InParts {
        let directory = tempfile::tempdir().unwrap();
        let cache = TreeCache::open(&directory.path().join("trees"), u64::MAX).unwrap();
        InParts { directory, cache }
    }

    /// Returns the tree, and the number of parts that it has needed.
    fn unpack(&self, archives: &[&Vec<u8>]) -> Result<(Tree, usize), TreeError> {
        let key = Digest::of(&Vec::from_iter(archives.iter().flat_map(|archive| archive.iter().copied())));
        let path = self.cache.root_of(&key);
        let place = LayerPlace { archive: key, base: path.clone(), path, is_exposed: true };
        let digests = archives.iter().map(|archive| Digest::of(archive)).collect();
        let parts = Parts { family: Digest::ZERO, digests, place };
        let predecessor = self.cache.predecessor(&key, &parts);
        let present = predecessor.as_ref().map(|tree| tree.parts_for(&parts)).unwrap_or_default();
        let mut files = Layers::new();
        for archive in archives.iter().filter(|archive| !present.contains(&Digest::of(archive))) {
            let file = self.directory.path().join(Digest::of(archive).to_string());
            std::fs::write(&file, archive).unwrap();
            files.insert(Digest::of(archive), file);
        }
        let tree = self.cache.unpack_parts(&key, (&parts, &files), predecessor, &[])?;
        Ok((tree.unwrap(), files.len()))
    }
}

fn manifest_and_script() -> Vec<u8> {
    let manifest = r#"{ "prefix": "/built", "text_files": ["bin/tool"] }"#;
    tar(&[("grey-layer.json", EntryType::Regular, manifest), ("bin/tool", EntryType::Regular, "/built")])
}

#[test]
fn layer_in_parts_takes_over_the_files_of_an_unused_one() {
    let file = |path, text| tar(&[("space/empty", EntryType::Regular, ""), (path, EntryType::Regular, text)]);
    let large_text = "x".repeat(1 << 20);
    let (large, old, new) = (file("large", &large_text), file("old/a", "1"), file("new/a", "2"));
    let script = manifest_and_script();
    let layers = InParts::new();
    let (first, _) = layers.unpack(&[&large, &old, &script]).unwrap();
    let inode = first.root.join("large").metadata().unwrap().ino();
    drop(first);

    let (second, needed) = layers.unpack(&[&large, &new, &script]).unwrap();
    assert_eq!((needed, layers.cache.size().0), (2, 1));
    assert_eq!(second.root.join("large").metadata().unwrap().ino(), inode);
    assert_eq!(std::fs::read_to_string(second.root.join("bin/tool")).unwrap(), second.root.to_str().unwrap());
    assert!(
        second.is_intact() && second.root.join("space/empty").exists() && !second.root.join("old").exists()
    );

    // A tree that is in use stays.
    assert_eq!(layers.unpack(&[&large, &old, &script]).unwrap().1, 3);
    assert!(second.is_intact());
}

#[test]
fn parts_that_depend_on_their_order_are_refused() {
    use EntryType::{Link, Regular, Symlink};
    let cases = [
        (tar(&[("a", Regular, "1")]), tar(&[("a", Regular, "2")])),
        (tar(&[("a", Regular, "")]), tar(&[("a", Regular, "2")])),
        (tar(&[("a", Regular, "1")]), tar(&[("a/b", Regular, "2")])),
        (tar(&[("a", Symlink, "bin")]), tar(&[("a/b", Regular, "2")])),
        (tar(&[("a", Regular, "1")]), tar(&[("b", Link, "a")])),
    ];
    for (number, (one, other)) in cases.iter().enumerate() {
        let unpacked = InParts::new().unpack(&[one, other, &manifest_and_script()]).map(drop);
        assert!(matches!(unpacked, Err(TreeError::Refused(_))), "{number}: {unpacked:?}");
    }
}
