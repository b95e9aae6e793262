//! Lookups in the index of the result cache, among 1,000 and among 1,000,000 entries. Run it with
//! `cargo bench -p grey-microbench --bench cache`.
#![allow(clippy::unwrap_used, reason = "a benchmark fails by panicking")]

use criterion::{Criterion, Throughput, criterion_group, criterion_main};
use grey_core::{CacheKeys, JobId, TaskId};
use grey_disk::DirectoryDisk;
use grey_proof::Digest;
use grey_store::CacheIndex;

const ARRAY_TASKS: u64 = 1_000;

/// The keys of an array's tasks begin alike, as those of the leader do.
fn key(task: u64) -> Digest {
    let (mut key, array) = (Digest::of(&task.to_le_bytes()), Digest::of(&(task / ARRAY_TASKS).to_be_bytes()));
    key.0[..8].copy_from_slice(&array.0[..8]);
    key.0[8..12].copy_from_slice(&(task % ARRAY_TASKS).to_be_bytes()[4..]);
    key
}

fn lookups(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("lookup");
    for entries in [1_000, 1_000_000] {
        let directory = tempfile::tempdir().unwrap();
        let mut index = CacheIndex::open(&DirectoryDisk::open(directory.path()).unwrap()).unwrap();
        let keys: Vec<Digest> = (0..entries).map(key).collect();
        for (number, array) in (1..).zip(keys.chunks(ARRAY_TASKS as usize)) {
            let keys = array.iter().map(|key| (TaskId(number), *key)).collect();
            index.add(&[(number, CacheKeys { job: JobId(number), keys })]).unwrap();
        }
        for (name, size) in [("one task", 1), ("an array", ARRAY_TASKS)] {
            let mut turn = 0;
            group.throughput(Throughput::Elements(size)).bench_function(
                format!("{name} among {entries}"),
                |bencher| {
                    bencher.iter(|| {
                        // A prime step visits the whole index.
                        turn = (turn + 7_919) % (entries / size);
                        index.find(&keys[(turn * size) as usize..][..size as usize]).unwrap()
                    });
                },
            );
        }
    }
}

criterion_group!(benches, lookups);
criterion_main!(benches);
