//! The modification times that inputs had on their sender's machine.

use std::time::{Duration, SystemTime};

use grey_directory::decode_times;
use rustix::fs::{Timespec, Timestamps, UTIME_NOW};

use super::NotPlaced;
use super::stored::StoredBlobs;

/// The newest input is at least this old, because the clock of file systems lags by a tick.
const MIN_AGE: Duration = Duration::from_millis(20);
const NS_PER_SECOND: i64 = 1_000_000_000;

/// Nanoseconds since 1970.
pub(super) fn in_ns(time: SystemTime) -> i64 {
    let since_1970 = time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since_1970.as_nanos()).unwrap_or(i64::MAX)
}

const NOW: Timespec = Timespec { tv_sec: 0, tv_nsec: UTIME_NOW };
pub(super) const TOUCHED: Timestamps = Timestamps { last_access: NOW, last_modification: NOW };

pub(super) fn modified_at(time_ns: i64) -> Timestamps {
    Timestamps {
        last_access: NOW,
        last_modification: Timespec {
            tv_sec: time_ns.div_euclid(NS_PER_SECOND),
            tv_nsec: time_ns.rem_euclid(NS_PER_SECOND),
        },
    }
}

/// The lists of times: first that of the input files, then that of each directory.
#[derive(Default)]
pub(super) struct InputTimes {
    lists: std::vec::IntoIter<Vec<i64>>,
    /// If the sender's clock is ahead, all times go back by this much, so that the task's own files are still newer.
    shift_ns: i64,
}

impl InputTimes {
    pub(super) fn of(blobs: StoredBlobs<'_>) -> Result<InputTimes, NotPlaced> {
        let Some(blob) = &blobs.execution.spec.options.input_times else { return Ok(InputTimes::default()) };
        let lists = decode_times(&blobs.read(**blob)?);
        let lists =
            lists.map_err(|error| NotPlaced::Refused(format!("`input_times` cannot be used: {error}")))?;
        let latest = SystemTime::now().checked_sub(MIN_AGE).unwrap_or(SystemTime::UNIX_EPOCH);
        Ok(InputTimes::before(lists, in_ns(latest)))
    }

    fn before(lists: Vec<Vec<i64>>, latest_ns: i64) -> InputTimes {
        let newest_ns = lists.iter().flatten().copied().fold(latest_ns, i64::max);
        InputTimes { lists: lists.into_iter(), shift_ns: newest_ns.saturating_sub(latest_ns) }
    }

    /// The time of each input of the next list, and `None` for all further ones.
    pub(super) fn next_list(&mut self) -> impl Iterator<Item = Option<i64>> + use<> {
        let shift_ns = self.shift_ns;
        let times = self.lists.next().unwrap_or_default().into_iter();
        times.map(move |time_ns| Some(time_ns.saturating_sub(shift_ns))).chain(std::iter::repeat(None))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_go_back_together_only_if_one_lies_in_the_future() {
        for (latest_ns, expected) in [(50, [Some(10), Some(30), None]), (25, [Some(5), Some(25), None])] {
            let mut times = InputTimes::before(vec![vec![10, 30]], latest_ns);
            assert_eq!(Vec::from_iter(times.next_list().take(3)), expected);
            assert_eq!(times.next_list().next(), Some(None));
        }
    }
}
