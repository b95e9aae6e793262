//! Many small blobs at once.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use grey_blob::{BlobError, BlobStore, Margins, SmallBlob};
use grey_proof::Digest;

#[tokio::test]
async fn batch_keeps_promises_and_leaves_out_symlinks_and_damaged_blobs() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name| directory.path().join(name);
    let store = Arc::new(BlobStore::open(&path("blobs")).unwrap());
    std::fs::write(path("file"), "file").unwrap();
    std::os::unix::fs::symlink("file", path("link")).unwrap();
    let all @ [data, file, link] = [b"data", b"file", b"link"].map(|content| Digest::of(content));
    let blobs = BTreeMap::from([
        (data, SmallBlob::Bytes("data".into())),
        (file, SmallBlob::File(path("file"), 4)),
        (link, SmallBlob::File(path("link"), 4)),
    ]);
    for until in [SystemTime::now() + Duration::from_secs(3_600), SystemTime::now()] {
        assert_eq!(store.clone().put_batch(blobs.clone(), until).await.unwrap().len(), 2);
    }
    for digest in [data, file] {
        assert!(store.path_of(&digest).metadata().unwrap().modified().unwrap() > SystemTime::now());
    }
    assert_eq!(path("blobs/incoming").read_dir().unwrap().count(), 0);
    assert_eq!(store.clone().absent(all.into()).await, [link]);
    assert_eq!(Vec::from_iter(store.clone().get_batch(all.into(), 7).await.into_values()), ["data"]);
    std::fs::write(store.path_of(&data), "date").unwrap();
    assert_eq!(Vec::from_iter(store.get_batch(all.into(), 99).await.into_values()), ["file"]);
    let full = BlobStore::open(&path("full"))
        .unwrap()
        .leaving(Margins { small_bytes: u64::MAX, large_bytes: u64::MAX });
    assert!(matches!(Arc::new(full).put_batch(blobs, SystemTime::now()).await, Err(BlobError::Full { .. })));
}
