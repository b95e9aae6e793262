//! A sweep removes unnamed blobs and keeps promised ones, whatever happens at the same time.

use std::collections::BTreeSet;
use std::fs::File;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use grey_blob::{BlobError, BlobStore, Deletion, FOLDERS, Sweep};
use grey_proof::Digest;

const DAY: Duration = Duration::from_secs(86_400);

fn opened() -> (tempfile::TempDir, Arc<BlobStore>) {
    let directory = tempfile::tempdir().unwrap();
    let store = Arc::new(BlobStore::open(directory.path()).unwrap());
    (directory, store)
}

fn content(number: u64) -> Bytes {
    format!("content {number}").into_bytes().into()
}

async fn put(store: &BlobStore, number: u64, until: Option<SystemTime>) -> Digest {
    store.put(content(number), until).await.unwrap()
}

/// Goes through every folder.
fn through(sweep: &mut Sweep, named: &BTreeSet<Digest>) {
    for folder in 0..FOLDERS {
        let named = |digest: &Digest| named.contains(digest);
        sweep.folder::<BlobError>(folder as u8, named, || Ok(()), || Ok(())).unwrap();
    }
}

fn is_there(store: &BlobStore, digest: &Digest) -> bool {
    store.path_of(digest).exists()
}

#[tokio::test]
async fn sweep_removes_only_blobs_without_reference_hold_or_promise() {
    let (_directory, store) = opened();
    let tomorrow = Some(SystemTime::now() + DAY);
    let (mut named, mut unnamed, mut retained) = (BTreeSet::new(), Vec::new(), Vec::new());
    for number in 0..300 {
        named.insert(put(&store, number, None).await);
        unnamed.push(put(&store, 1_000 + number, None).await);
        retained.push(put(&store, 2_000 + number, tomorrow).await);
    }
    let mut hold = store.hold();
    let held = hold.put(content(9_000)).await.unwrap();
    let mut sweep = store.begin_sweep();
    through(&mut sweep, &named);
    assert!(named.iter().chain(&retained).chain([&held]).all(|digest| is_there(&store, digest)));
    assert!(unnamed.iter().all(|digest| !is_there(&store, digest)));
    assert_eq!((sweep.swept.blobs, sweep.swept.removed), (601, 300));
    let bytes: u64 = (1_000..1_300).map(|number| content(number).len() as u64).sum();
    assert_eq!(sweep.swept.removed_bytes, bytes);
    // A record that the sweep did not see may name a blob that was released during the sweep.
    drop(hold);
    through(&mut sweep, &named);
    assert!(is_there(&store, &held));
    drop(sweep);
    through(&mut store.begin_sweep(), &named);
    assert!(!is_there(&store, &held));
}

#[tokio::test]
async fn blob_put_during_sweep_stays_even_if_it_existed_before() {
    let (_directory, store) = opened();
    let old = put(&store, 1, None).await;
    let mut sweep = store.begin_sweep();
    let mut hold = store.hold();
    assert_eq!(hold.put(content(1)).await.unwrap(), old);
    let new = hold.put(content(2)).await.unwrap();
    drop(hold);
    through(&mut sweep, &BTreeSet::new());
    assert!(is_there(&store, &old) && is_there(&store, &new));
}

#[tokio::test]
async fn promise_keeps_blob_until_expiry_and_survives_repeated_put() {
    let (_directory, store) = opened();
    let digest = put(&store, 1, None).await;
    let length = content(1).len() as u64;
    assert_eq!(store.retain_until(&digest, SystemTime::now() + DAY).await.unwrap(), Some(length));
    assert_eq!(store.retain_until(&Digest::of(b"absent"), SystemTime::now() + DAY).await.unwrap(), None);
    // When: the same content is put as an output, without a promise.
    put(&store, 1, None).await;
    through(&mut store.begin_sweep(), &BTreeSet::new());
    assert!(is_there(&store, &digest), "the promise went with the file that was replaced");
    // A shorter promise does not replace a longer one.
    store.retain_until(&digest, SystemTime::now()).await.unwrap();
    put(&store, 1, Some(SystemTime::now() + Duration::from_secs(1))).await;
    let until = std::fs::metadata(store.path_of(&digest)).unwrap().modified().unwrap();
    assert!(until > SystemTime::now() + DAY / 2);
    // Then: the blob is removed after its promise has expired.
    let file = File::options().write(true).open(store.path_of(&digest)).unwrap();
    file.set_modified(SystemTime::now() - DAY).unwrap();
    through(&mut store.begin_sweep(), &BTreeSet::new());
    assert!(!is_there(&store, &digest));
    assert_eq!(store.retain_until(&digest, SystemTime::now() + DAY).await.unwrap(), None);
}

#[tokio::test]
async fn stopped_sweep_removes_no_blob() {
    let (_directory, store) = opened();
    let digest = put(&store, 1, None).await;
    let mut sweep = store.begin_sweep();
    let stop = || Err(BlobError::Full { what: "stopped".to_owned() });
    for folder in 0..FOLDERS {
        let outcome = sweep.folder(folder as u8, |_| false, || Ok(()), stop);
        assert_eq!(outcome.is_err(), folder == u16::from(digest.0[0]));
    }
    assert!(is_there(&store, &digest));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn promised_blob_survives_concurrent_sweep() {
    let (_directory, store) = opened();
    let (ended, promised) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
    let sweeper = {
        let (store, ended) = (store.clone(), ended.clone());
        std::thread::spawn(move || {
            let mut removed = 0;
            while !ended.load(Ordering::Relaxed) {
                let mut sweep = store.begin_sweep();
                through(&mut sweep, &BTreeSet::new());
                removed += sweep.swept.removed;
            }
            removed
        })
    };
    let asking = (0..4).map(|asker| {
        let (store, promised) = (store.clone(), promised.clone());
        tokio::spawn(async move {
            for number in 0..150 {
                let number = asker * 1_000 + number;
                let digest = put(&store, number, None).await;
                // A sweep may have removed the blob already. A blob with a promise must exist.
                let told = store.retain_until(&digest, SystemTime::now() + DAY).await.unwrap();
                tokio::task::yield_now().await;
                if told.is_some() {
                    promised.fetch_add(1, Ordering::Relaxed);
                    assert_eq!(store.get(&digest, 100).await.unwrap(), content(number));
                }
            }
        })
    });
    for one in asking.collect::<Vec<_>>() {
        one.await.unwrap();
    }
    ended.store(true, Ordering::Relaxed);
    let removed = sweeper.join().unwrap();
    assert_eq!(removed + promised.load(Ordering::Relaxed), 600);
}

#[tokio::test]
async fn deleted_blob_is_removed_despite_its_promise_unless_it_is_held() {
    let (_directory, store) = opened();
    let at = |at| Deletion { at, unreported_since: SystemTime::now(), longest_promise: DAY };
    let input = put(&store, 3, Some(SystemTime::now() + DAY * 7)).await;
    assert!(!store.remove(&input, at(SystemTime::now())).unwrap(), "a client may name it");
    let promised = put(&store, 1, Some(SystemTime::now() + DAY)).await;
    assert!(!store.remove(&promised, at(SystemTime::now() - DAY)).unwrap(), "it came after the deletion");
    assert!(store.remove(&promised, at(SystemTime::now())).unwrap());
    assert!(!store.path_of(&promised).exists() && !store.remove(&promised, at(SystemTime::now())).unwrap());
    let mut hold = store.hold();
    let held = hold.put(content(2)).await.unwrap();
    assert!(!store.remove(&held, at(SystemTime::now())).unwrap() && store.path_of(&held).exists());
    drop(hold);
    assert!(store.remove(&held, at(SystemTime::now())).unwrap());
}

#[tokio::test]
async fn deletion_shortens_a_promise_to_the_time_that_a_later_user_needs() {
    let (_directory, store) = opened();
    let (now, hour) = (SystemTime::now(), DAY / 24);
    let (before, after) = (now - hour, now + hour);
    // The blob is from before the deletion, from after it, or perhaps the output of a running attempt.
    for (number, at, unreported_since, hours) in
        [(1, after, after, 1), (2, before, after, 3), (3, before, before, 6), (4, after, before, 6)]
    {
        let digest = put(&store, number, Some(now + DAY)).await;
        put(&store, number, Some(now + DAY)).await;
        let deletion = Deletion { at, unreported_since, longest_promise: 6 * hour };
        assert_eq!(store.shorten_promise(&digest, deletion, 3 * hour, after).unwrap(), hours == 1);
        for (cutoff, stays) in [(now + hours * hour - hour / 2, true), (now + hours * hour + hour / 2, false)]
        {
            through(&mut store.begin_sweep().up_to(cutoff), &BTreeSet::new());
            assert_eq!(is_there(&store, &digest), stays, "{number}");
        }
    }
}
