//! The schedule of backups. It depends only on the files in the directory and on the current leader, without
//! messages between servers.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::folder::{Backup, Listing, Mark};

/// The largest plausible difference between the clocks of 2 servers, in milliseconds. A backup that is dated
/// further ahead comes from a wrong clock.
pub(super) const MAX_CLOCK_DIFFERENCE_MS: u64 = 5 * 60 * 1_000;

/// The interval of backups, and the times that derive from it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Cadence {
    pub(super) every: Duration,
}

impl Cadence {
    /// The time that a server waits for each server before it. 8 servers have had their turn before the
    /// newest backup is twice as old as it should be.
    fn patience(self) -> Duration {
        (self.every / 8).min(Duration::from_secs(5 * 60))
    }

    /// An unfinished file that has not changed for this time is abandoned.
    fn quiet(self) -> Duration {
        (self.every / 2).clamp(Duration::from_secs(2), Duration::from_secs(3 * 60))
    }

    /// The longest time between 2 checks of the directory.
    pub(super) fn look(self) -> Duration {
        (self.every / 8).clamp(Duration::from_millis(100), Duration::from_secs(60))
    }

    /// The delay of a retry after a failure.
    pub(super) fn retry(self) -> Duration {
        (self.every / 8).clamp(Duration::from_secs(1), Duration::from_secs(10 * 60))
    }
}

/// The place of a server in the order in which servers may write the next backup, from 0: followers by their
/// numbers, then the leader. A server that lacks history, or entries of the newest backup, comes after all
/// that may have them. It still has a place, because after a recovery no server has them. A server writes
/// nothing while it does not vote, or while it knows no leader and so may be behind.
pub(super) fn place(own: u64, leader: u64, voters: &[u64], lacks_some: bool) -> Option<u32> {
    if leader == 0 || !voters.contains(&own) {
        return None;
    }
    let comes_before = |other: u64| (other == leader, other) < (own == leader, own);
    let before = voters.iter().filter(|voter| comes_before(**voter)).count();
    let place = if lacks_some { before + voters.len() } else { before };
    u32::try_from(place).ok()
}

/// The newest backup, and its age when it was first seen. The monotonic clock counts the age from then on, so
/// changes of the wall clock do not affect it.
#[derive(Debug)]
struct Newest {
    backup: Backup,
    age: Duration,
    seen_at: Instant,
}

/// This server's view of the directory.
#[derive(Debug)]
pub(super) struct Sight {
    begun: Instant,
    newest: Option<Newest>,
    /// Unfinished files of other servers, and the time at which their last change was seen.
    others: BTreeMap<String, (Mark, Instant)>,
}

impl Sight {
    pub(super) fn new(begun: Instant) -> Sight {
        Sight { begun, newest: None, others: BTreeMap::new() }
    }

    /// Updates the view from a listing.
    pub(super) fn see(&mut self, listing: Listing, wall_ms: u64, now: Instant) {
        let is_there =
            |newest: &Newest| listing.backups.iter().any(|backup| backup.name == newest.backup.name);
        self.newest = self.newest.take().filter(is_there);
        let plausible = |backup: &Backup| backup.taken_ms <= wall_ms.saturating_add(MAX_CLOCK_DIFFERENCE_MS);
        let found = listing.backups.into_iter().filter(plausible).max_by_key(|backup| backup.taken_ms);
        if let Some(backup) = found
            && self.newest.as_ref().is_none_or(|newest| newest.backup.taken_ms < backup.taken_ms)
        {
            let age = Duration::from_millis(wall_ms.saturating_sub(backup.taken_ms));
            self.newest = Some(Newest { backup, age, seen_at: now });
        }
        let mut others = BTreeMap::new();
        for (name, mark) in listing.others {
            let known = self.others.remove(&name).filter(|(before, _)| *before == mark);
            others.insert(name, known.unwrap_or((mark, now)));
        }
        self.others = others;
    }

    pub(super) fn newest(&self) -> Option<&Backup> {
        self.newest.as_ref().map(|newest| &newest.backup)
    }

    /// The age of the newest backup, if there is one.
    pub(super) fn age(&self, now: Instant) -> Option<Duration> {
        self.newest.as_ref().map(|newest| newest.age + now.saturating_duration_since(newest.seen_at))
    }

    /// The time until this server may write a backup. Its turn counts from the start of the process at the
    /// earliest, so that servers do not all write at once after they were all off.
    pub(super) fn wait(&self, cadence: Cadence, place: u32, now: Instant) -> Duration {
        let up = now.saturating_duration_since(self.begun);
        let turn = cadence.patience() * place;
        match self.age(now) {
            Some(age) if age < cadence.every => cadence.every - age + turn,
            Some(age) => turn.saturating_sub(up.min(age - cadence.every)),
            None => turn.saturating_sub(up),
        }
    }

    /// Whether another server is writing a backup.
    pub(super) fn is_another_writing(&self, cadence: Cadence, now: Instant) -> bool {
        self.others.values().any(|(_, since)| now.saturating_duration_since(*since) < cadence.quiet())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: u64 = 3_600_000;
    const CADENCE: Cadence = Cadence { every: Duration::from_millis(6 * HOUR_MS) };

    fn listing(taken_ms: &[u64], others: &[(&str, u64)]) -> Listing {
        let backup = |taken_ms: &u64| Backup {
            name: taken_ms.to_string(),
            taken_ms: *taken_ms,
            index: 1,
            bytes: 1,
            is_complete: true,
        };
        let other =
            |(name, bytes): &(&str, u64)| ((*name).to_owned(), Mark { modified: None, bytes: *bytes });
        Listing { backups: taken_ms.iter().map(backup).collect(), others: others.iter().map(other).collect() }
    }

    fn hours(count: u64) -> Duration {
        Duration::from_millis(count * HOUR_MS)
    }

    #[test]
    fn backup_turns_start_with_first_follower_and_end_with_leader() {
        for (own, leader, expected) in [
            (1, 1, Some(2)),
            (2, 1, Some(0)),
            (3, 1, Some(1)),
            (1, 2, Some(0)),
            (3, 3, Some(2)),
            (4, 1, None),
            (1, 0, None),
        ] {
            assert_eq!(place(own, leader, &[3, 1, 2], false), expected, "{own} where {leader} leads");
        }
        assert_eq!(place(1, 1, &[1], false), Some(0));
        // A complete server comes before an incomplete one, even if the complete one leads.
        assert!(place(2, 1, &[1, 2, 3], true) > place(1, 1, &[1, 2, 3], false));
    }

    #[test]
    fn next_backup_is_due_by_age_of_newest_backup() {
        let (now, wall_ms) = (Instant::now(), 1_000 * HOUR_MS);
        let mut sight = Sight::new(now);
        sight.see(listing(&[wall_ms - 2 * HOUR_MS, wall_ms - 5 * HOUR_MS], &[]), wall_ms, now);
        assert_eq!(sight.wait(CADENCE, 0, now), hours(4));
        assert_eq!(sight.wait(CADENCE, 0, now + hours(4)), Duration::ZERO);
        // The next server gives it 5 minutes.
        assert_eq!(sight.wait(CADENCE, 1, now + hours(4)), Duration::from_secs(300));
        assert_eq!(sight.wait(CADENCE, 1, now + hours(5)), Duration::ZERO);
    }

    #[test]
    fn servers_take_turns_when_backup_is_overdue_at_start() {
        let (now, wall_ms) = (Instant::now(), 1_000 * HOUR_MS);
        for seen in [listing(&[], &[]), listing(&[wall_ms - 100 * HOUR_MS], &[])] {
            let mut sight = Sight::new(now);
            sight.see(seen, wall_ms, now);
            let waits = [0, 1, 2].map(|place| sight.wait(CADENCE, place, now).as_secs());
            assert_eq!(waits, [0, 300, 600]);
        }
    }

    #[test]
    fn wall_clock_change_does_not_affect_known_backup_age() {
        let (now, wall_ms) = (Instant::now(), 1_000 * HOUR_MS);
        let mut sight = Sight::new(now);
        sight.see(listing(&[wall_ms - HOUR_MS, wall_ms - 7 * HOUR_MS], &[]), wall_ms, now);
        for set_ms in [wall_ms - 500 * HOUR_MS, wall_ms + 500 * HOUR_MS] {
            sight.see(listing(&[wall_ms - HOUR_MS, wall_ms - 7 * HOUR_MS], &[]), set_ms, now + hours(1));
            assert_eq!(sight.age(now + hours(1)), Some(hours(2)));
        }
    }

    #[test]
    fn backup_dated_in_future_delays_no_backup() {
        let (now, wall_ms) = (Instant::now(), 1_000 * HOUR_MS);
        let mut sight = Sight::new(now);
        sight.see(listing(&[wall_ms + 9_000 * HOUR_MS, wall_ms - 7 * HOUR_MS], &[]), wall_ms, now);
        assert_eq!(sight.wait(CADENCE, 0, now), Duration::ZERO);
        assert_eq!(sight.newest().map(|backup| backup.taken_ms), Some(wall_ms - 7 * HOUR_MS));
    }

    #[test]
    fn other_backup_writer_is_awaited_while_its_file_changes() {
        let (now, minute) = (Instant::now(), Duration::from_secs(60));
        let mut sight = Sight::new(now);
        sight.see(listing(&[], &[("s2", 10)]), 0, now);
        assert!(sight.is_another_writing(CADENCE, now + minute));
        sight.see(listing(&[], &[("s2", 20)]), 0, now + 2 * minute);
        assert!(sight.is_another_writing(CADENCE, now + 4 * minute));
        sight.see(listing(&[], &[("s2", 20)]), 0, now + 4 * minute);
        assert!(!sight.is_another_writing(CADENCE, now + 5 * minute));
        sight.see(listing(&[], &[]), 0, now + 5 * minute);
        assert!(sight.others.is_empty());
    }
}
