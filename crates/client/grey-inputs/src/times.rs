//! The modification times of inputs, in nanoseconds since 1970.

use std::collections::BTreeMap;
use std::fs::Metadata;
use std::rc::Rc;
use std::time::SystemTime;

use grey_api::TaskRequest;
use grey_directory::encode_times;
use grey_proof::Digest;

fn in_ns(time: SystemTime) -> i64 {
    let since_1970 = time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since_1970.as_nanos()).unwrap_or(i64::MAX)
}

/// An input without a time counts as the newest one, so that `make` would rather build too much.
pub(crate) fn modified_ns(facts: Option<&Metadata>) -> i64 {
    facts.and_then(|facts| facts.modified().ok()).map_or(i64::MAX, in_ns)
}

/// The times of a task's inputs, by their paths in the working directory.
#[derive(Default)]
pub(crate) struct Times {
    pub(crate) files: BTreeMap<String, i64>,
    pub(crate) directories: BTreeMap<String, Rc<[i64]>>,
    /// Whether one of the directories has a file of `make`, Snakemake or ninja.
    pub(crate) has_build_file: bool,
}

impl Times {
    pub(crate) fn lists(&self, task: &TaskRequest) -> Vec<Vec<i64>> {
        let files = task.inputs.iter().map(|file| self.files.get(&file.path).copied().unwrap_or(i64::MAX));
        let mut lists = vec![Vec::from_iter(files)];
        lists.extend(
            task.directories
                .iter()
                .map(|one| self.directories.get(&one.path).map(|times| times.to_vec()).unwrap_or_default()),
        );
        // A worker moves all times back until none lies in the future, so one such time would age all others. The
        // limit follows from the files, so that a repeated submission is the same.
        let now_ns = in_ns(SystemTime::now());
        let newest_ns =
            lists.iter().flatten().copied().filter(|time_ns| *time_ns <= now_ns).max().unwrap_or(0);
        lists.iter_mut().flatten().for_each(|time_ns| *time_ns = (*time_ns).min(newest_ns + 1_000));
        lists
    }
}

/// A digest that is the same for all lists whose times have the same order.
pub(crate) fn order_of(mut lists: Vec<Vec<i64>>) -> Digest {
    let mut sorted = lists.concat();
    sorted.sort_unstable();
    for time_ns in lists.iter_mut().flatten() {
        *time_ns = sorted.partition_point(|other| other < time_ns) as i64;
    }
    Digest::of(&encode_times(lists.iter().map(Vec::as_slice)))
}
