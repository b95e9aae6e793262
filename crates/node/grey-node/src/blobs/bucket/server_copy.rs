//! Makes the servers' copy of a blob from that of a sender. No URL can write it, so it is the only copy that stays good
//! after a check.

use grey_proof::{Digest, StreamDigest};
use object_store::path::Path;
use object_store::{GetResult, ObjectStore, ObjectStoreExt};

use super::{BlobCopy, Bucket, BucketError, Sender, part_bytes, part_count};

/// Writes the parts of `to`. Returns false if `from` is damaged.
///
/// It reads twice and writes only checked parts: the sender may change `from` meanwhile, and a server that relays the
/// same blob may finish `to`. It hashes on the calling thread.
async fn copy_parts<Found: Future<Output = object_store::Result<Option<GetResult>>>>(
    (store, root): (&impl ObjectStore, &Path),
    find: &impl Fn(Path) -> Found,
    from: &BlobCopy,
    to: &BlobCopy,
) -> object_store::Result<bool> {
    let read = |number| async move {
        match find(from.part(root, number)).await? {
            Some(part) if part.meta.size == part_bytes(from.size_bytes, number) => {
                part.bytes().await.map(Some)
            }
            _ => Ok(None),
        }
    };
    let (mut whole, mut digests) = (StreamDigest::new(), Vec::new());
    for number in 0..part_count(from.size_bytes) {
        let Some(part) = read(number).await? else { return Ok(false) };
        whole.update(&part);
        digests.push(Digest::of(&part));
    }
    if whole.finish() != (from.size_bytes, from.digest) {
        return Ok(false);
    }
    for (number, digest) in (0..).zip(digests) {
        let Some(part) = read(number).await?.filter(|part| Digest::of(part) == digest) else {
            return Ok(false);
        };
        store.put(&to.part(root, number), part.into()).await?;
    }
    Ok(true)
}

impl Bucket {
    /// Makes the servers' copy from another one. If that one is damaged, it is removed instead.
    pub(super) async fn make_server_copy(&self, from: &BlobCopy) -> Result<Option<BlobCopy>, BucketError> {
        let to = BlobCopy { sender: Sender::Server, ..*from };
        let find = |path: Path| async move { self.store.read(&path).await };
        if copy_parts((&self.store.s3, &self.root), &find, from, &to).await? {
            return self.finish(&to).await.map(|()| Some(to));
        }
        tracing::warn!(blob = %from.digest, copy = from.name(), "removing a damaged copy from the bucket");
        self.remove(from).await.map(|()| None)
    }
}

#[cfg(test)]
mod tests {
    use object_store::memory::InMemory;

    use super::*;

    #[tokio::test]
    async fn server_copy_gets_no_byte_of_a_damaged_copy() {
        let (store, root) = (&InMemory::new(), Path::from("grey"));
        let find = |path: Path| async move { Ok(store.get(&path).await.ok()) };
        let [from, to] = [Sender::Operator, Sender::Server].map(|sender| BlobCopy {
            digest: Digest::of(b"good"),
            sender,
            size_bytes: 4,
        });
        assert!(!copy_parts((store, &root), &find, &from, &to).await.unwrap());
        for content in ["good", "evil", "longer"] {
            store.put(&from.part(&root, 0), content.into()).await.unwrap();
            assert_eq!(copy_parts((store, &root), &find, &from, &to).await.unwrap(), content == "good");
            assert_eq!(store.get(&to.part(&root, 0)).await.unwrap().bytes().await.unwrap(), "good");
        }
    }
}
