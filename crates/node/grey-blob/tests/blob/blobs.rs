//! Reading a blob returns the written content, or an error.

use std::time::SystemTime;

use bytes::Bytes;
use futures_util::StreamExt;
use grey_blob::{BlobError, BlobStore};
use grey_proof::Digest;

fn noise(length: usize) -> Vec<u8> {
    let mut state = 7u64;
    (0..length)
        .map(|_| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (state >> 56) as u8
        })
        .collect()
}

async fn from(store: &BlobStore, digest: &Digest, offset: u64) -> Result<Vec<u8>, BlobError> {
    let (_, mut pieces) = store.reader(digest, offset).await?;
    let mut read = Vec::new();
    while let Some(piece) = pieces.next().await {
        read.extend_from_slice(&piece?);
    }
    Ok(read)
}

#[tokio::test]
async fn blob_reads_back_whole_and_from_any_offset() {
    let directory = tempfile::tempdir().unwrap();
    let store = BlobStore::open(directory.path()).unwrap();
    for length in [0, 1, 4_096, 5 * 1024 * 1024 + 3, 20 * 1024 * 1024] {
        let content = noise(length);
        let digest = store.put(Bytes::from(content.clone()), None).await.unwrap();
        assert_eq!(digest, Digest::of(&content));
        assert_eq!(store.get(&digest, u64::MAX).await.unwrap(), content);
        for offset in [0, 1, length as u64 / 2, length as u64, length as u64 + 9] {
            let expected = content.get(offset as usize..).unwrap_or_default();
            assert_eq!(from(&store, &digest, offset).await.unwrap(), expected);
        }
        // A file of the same content ends in the same blob.
        let path = directory.path().join("file");
        std::fs::write(&path, &content).unwrap();
        store.put_file(&path, &digest, length as u64).await.unwrap();
        assert_eq!(store.get(&digest, u64::MAX).await.unwrap(), content);
    }
}

#[tokio::test]
async fn end_of_a_blob_that_was_read_once_is_verified_without_its_beginning() {
    let directory = tempfile::tempdir().unwrap();
    let store = BlobStore::open(directory.path()).unwrap();
    let content = noise(3 * 1024 * 1024);
    let digest = store.put(Bytes::from(content.clone()), None).await.unwrap();
    let offset = content.len() - 100;
    for offset in [0, 1, 1 << 20, (1 << 20) + 1, offset, content.len()] {
        assert!(from(&store, &digest, offset as u64).await.unwrap() == content[offset..], "{offset}");
    }
    let flip = |position: usize| {
        let mut damaged = content.clone();
        damaged[position] ^= 1;
        std::fs::write(store.path_of(&digest), damaged).unwrap();
    };
    flip(0);
    assert!(matches!(from(&store, &digest, 0).await, Err(BlobError::Damaged { .. })));
    assert_eq!(from(&store, &digest, offset as u64).await.unwrap(), content[offset..]);
    assert_eq!(store.damaged(), [digest]);
    flip(offset);
    assert!(matches!(from(&store, &digest, offset as u64).await, Err(BlobError::Damaged { .. })));
}

#[tokio::test]
async fn damaged_truncated_and_missing_blobs_are_errors() {
    let directory = tempfile::tempdir().unwrap();
    let store = BlobStore::open(directory.path()).unwrap();
    let content = noise(3 * 1024 * 1024);
    let digest = store.put(Bytes::from(content.clone()), None).await.unwrap();
    let path = store.path_of(&digest);
    for position in [0, content.len() / 2, content.len() - 1] {
        let mut damaged = content.clone();
        damaged[position] ^= 1;
        std::fs::write(&path, &damaged).unwrap();
        assert!(matches!(store.get(&digest, u64::MAX).await, Err(BlobError::Damaged { .. })));
        assert!(matches!(
            from(&store, &digest, content.len() as u64 - 1).await,
            Err(BlobError::Damaged { .. })
        ));
    }
    std::fs::write(&path, &content[..100]).unwrap();
    assert!(matches!(store.get(&digest, u64::MAX).await, Err(BlobError::Damaged { .. })));
    // Putting the blob again repairs it.
    store.put(Bytes::from(content.clone()), None).await.unwrap();
    assert_eq!(store.get(&digest, u64::MAX).await.unwrap(), content);
    assert!(matches!(store.get(&digest, 10).await, Err(BlobError::TooLarge { .. })));

    let absent = Digest::of(b"absent");
    assert!(matches!(store.get(&absent, 10).await, Err(BlobError::NotFound { .. })));
    assert_eq!(store.missing(&[digest, absent]).await.unwrap(), [absent]);
}

#[tokio::test]
async fn put_file_keeps_nothing_on_digest_or_size_mismatch() {
    let directory = tempfile::tempdir().unwrap();
    let store = BlobStore::open(&directory.path().join("blobs")).unwrap();
    let path = directory.path().join("file");
    std::fs::write(&path, noise(9 * 1024 * 1024)).unwrap();
    let digest = Digest::of(&noise(9 * 1024 * 1024));
    for (digest, size_bytes) in [
        (Digest::of(b"other"), 9 * 1024 * 1024),
        (digest, 9 * 1024 * 1024 - 1),
        (digest, 9 * 1024 * 1024 + 1),
    ] {
        let refused = store.put_file(&path, &digest, size_bytes).await;
        assert!(matches!(refused, Err(BlobError::Mismatch { .. })), "{refused:?}");
        assert_eq!(store.missing(&[digest]).await.unwrap(), [digest]);
    }
    let left: usize = walk(&directory.path().join("blobs"));
    assert_eq!(left, 0, "nothing of it is left");
    assert!(store.put_file(&directory.path().join("absent"), &digest, 1).await.is_err());
}

#[tokio::test]
async fn read_only_file_of_several_write_back_steps_is_linked() {
    use std::os::unix::fs::{MetadataExt, PermissionsExt};
    let directory = tempfile::tempdir().unwrap();
    let store = BlobStore::open(&directory.path().join("blobs")).unwrap();
    let (path, content) = (directory.path().join("file"), vec![7; (8 << 20) + 1]);
    std::fs::write(&path, &content).unwrap();
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o400)).unwrap();
    let digest = Digest::of(&content);
    store.link_file(&path, &digest, content.len() as u64).await.unwrap();
    assert_eq!(store.path_of(&digest).metadata().unwrap().ino(), path.metadata().unwrap().ino());
    assert_eq!(std::fs::read(store.path_of(&digest)).unwrap(), content);
}

#[tokio::test]
async fn file_of_another_user_is_copied_while_somebody_can_write_to_it() {
    use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt};
    if !grey_testkit::require("root") {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let store = BlobStore::open(&directory.path().join("blobs")).unwrap();
    for (content, is_open) in [("closed", false), ("open", true)] {
        let path = directory.path().join(content);
        std::fs::write(&path, content).unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o666)).unwrap();
        std::os::unix::fs::chown(&path, Some(70_000), None).unwrap();
        let writer = is_open.then(|| std::fs::File::options().write(true).open(&path).unwrap());
        let digest = Digest::of(content.as_bytes());
        store.link_file(&path, &digest, content.len() as u64).await.unwrap();
        if let Some(writer) = writer {
            writer.write_all_at(b"!", 0).unwrap();
        }
        let stored = store.path_of(&digest).metadata().unwrap();
        assert_eq!(stored.ino() == path.metadata().unwrap().ino(), !is_open);
        assert_eq!((stored.uid(), stored.mode() & 0o002), (0, 0));
        assert_eq!(std::fs::read(store.path_of(&digest)).unwrap(), content.as_bytes());
    }
}

#[tokio::test]
async fn streamed_blob_is_stored_whole_or_not_at_all() {
    let directory = tempfile::tempdir().unwrap();
    let store = BlobStore::open(directory.path()).unwrap();
    let content = noise(11 * 1024 * 1024 + 5);
    let pieces = |fails: bool| {
        let mut pieces: Vec<Result<Bytes, std::io::Error>> =
            content.chunks(70_001).map(|piece| Ok(Bytes::copy_from_slice(piece))).collect();
        if fails {
            pieces.push(Err(std::io::Error::other("the sender is gone")));
        }
        futures_util::stream::iter(pieces)
    };
    assert!(store.put_stream(pieces(true), u64::MAX, SystemTime::now()).await.is_err());
    let refused = store.put_stream(pieces(false), content.len() as u64 - 1, SystemTime::now()).await;
    assert!(matches!(refused, Err(BlobError::Oversized { .. })));
    assert_eq!(walk(directory.path()), 0, "nothing of what broke off is left");
    let (digest, length) =
        store.put_stream(pieces(false), content.len() as u64, SystemTime::now()).await.unwrap();
    assert_eq!((digest, length), (Digest::of(&content), content.len() as u64));
    assert_eq!(store.size_bytes(&digest).await.unwrap(), Some(length));
    assert_eq!(std::fs::read(store.verified_path(&digest).await.unwrap()).unwrap(), content);
    assert_eq!(store.get(&digest, u64::MAX).await.unwrap(), content);
}

#[tokio::test]
async fn blobs_leave_free_disk_space_to_other_files() {
    let directory = tempfile::tempdir().unwrap();
    let store = BlobStore::open(&directory.path().join("blobs"))
        .unwrap()
        .leaving(grey_blob::Margins { small_bytes: u64::MAX, large_bytes: u64::MAX });
    let content = Bytes::from(noise(1_000));
    let digest = Digest::of(&content);
    let path = directory.path().join("file");
    std::fs::write(&path, &content).unwrap();
    let pieces = futures_util::stream::iter([Ok::<Bytes, std::io::Error>(content.clone())]);
    for refused in [
        store.put(content, None).await.map(drop),
        store.put_file(&path, &digest, 1_000).await,
        store.put_stream(pieces, u64::MAX, SystemTime::now()).await.map(drop),
    ] {
        assert!(matches!(refused, Err(BlobError::Full { .. })), "{refused:?}");
    }
    assert_eq!(walk(&directory.path().join("blobs")), 0, "nothing of it is left");
}

fn walk(directory: &std::path::Path) -> usize {
    let entries = std::fs::read_dir(directory).unwrap().flatten();
    entries.map(|entry| if entry.path().is_dir() { walk(&entry.path()) } else { 1 }).sum()
}
