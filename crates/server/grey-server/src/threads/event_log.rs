//! The latest events, from which a reader can resume. Every server derives the same events from the log, so that the
//! next leader continues a reader's stream.

use core::fmt;
use core::str::FromStr;
use std::collections::VecDeque;

use grey_core::Event;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;

/// Events that are kept; each takes about 80 bytes.
const EVENTS: usize = 65_536;

/// The place of an event: the index of its log entry, and its number among the events of that entry, from 1. Written
/// `122.3`. Number 0 is the place before the entry's events, also written `122`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct EventId {
    pub index: u64,
    number: u32,
}

impl EventId {
    /// The place after all events of an entry.
    fn after_entry(index: u64) -> EventId {
        EventId { index, number: u32::MAX }
    }
}

impl fmt::Display for EventId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}.{}", self.index, self.number)
    }
}

impl FromStr for EventId {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<EventId, &'static str> {
        const WRONG: &str = "it must be the `id` of an event, such as 122.3";
        let (index, number) = text.split_once('.').unwrap_or((text, "0"));
        let index = index.parse().map_err(|_| WRONG)?;
        Ok(EventId { index, number: number.parse().map_err(|_| WRONG)? })
    }
}

/// Events after a reader's place.
#[derive(Debug)]
pub struct News {
    /// Number of events that the log removed before the reader got them.
    pub missed: u64,
    pub events: Vec<(EventId, Event)>,
}

/// The kept events and their number since the start. A reader's place is the number of events before it.
struct Kept {
    events: VecDeque<(EventId, Event)>,
    /// The number of events that were removed.
    removed: u64,
    /// The place after which all events are kept.
    floor: EventId,
}

/// The latest events of this server.
pub struct EventLog {
    most: usize,
    kept: Mutex<Kept>,
    /// The number of events so far.
    count: watch::Sender<u64>,
}

impl EventLog {
    /// A log without events. `index` is the last applied entry.
    pub fn new(index: u64) -> EventLog {
        EventLog::bounded(index, EVENTS)
    }

    fn bounded(index: u64, most: usize) -> EventLog {
        let kept = Kept { events: VecDeque::new(), removed: 0, floor: EventId::after_entry(index) };
        EventLog { most, kept: Mutex::new(kept), count: watch::Sender::new(0) }
    }

    fn kept(&self) -> MutexGuard<'_, Kept> {
        self.kept.lock()
    }

    /// Adds the events of an entry, in their order.
    pub fn add(&self, events: Vec<Event>) {
        if events.is_empty() {
            return;
        }
        let mut kept = self.kept();
        for (number, event) in (1..).zip(events) {
            if kept.events.len() >= self.most
                && let Some((removed, _)) = kept.events.pop_front()
            {
                kept.floor = removed;
                kept.removed = kept.removed.saturating_add(1);
            }
            let id = EventId { index: event.index, number };
            kept.events.push_back((id, event));
        }
        let count = kept.removed.saturating_add(kept.events.len() as u64);
        drop(kept);
        self.count.send_replace(count);
    }

    /// Continues after an entry whose state came from another server. The events before it are unknown, and count as
    /// one that every reader has missed.
    pub(crate) fn skip_to(&self, index: u64) {
        let mut kept = self.kept();
        kept.removed = kept.removed.saturating_add(kept.events.len() as u64).saturating_add(1);
        kept.events.clear();
        kept.floor = EventId::after_entry(index);
        let count = kept.removed;
        drop(kept);
        self.count.send_replace(count);
    }

    /// A reader that begins now.
    pub fn now(&self) -> u64 {
        *self.count.borrow()
    }

    /// The place of the last event before a reader, for a later resumption.
    pub fn id_before(&self, reader: u64) -> EventId {
        let kept = self.kept();
        let before = reader.checked_sub(kept.removed.saturating_add(1));
        let found = before.and_then(|before| kept.events.get(usize::try_from(before).ok()?));
        found.map_or(kept.floor, |(id, _)| *id)
    }

    /// A reader that continues after an event; `None` if events after it may be missing.
    pub fn resume(&self, after: EventId) -> Option<u64> {
        let kept = self.kept();
        let place = kept.events.partition_point(|(id, _)| *id <= after) as u64;
        (after >= kept.floor).then(|| kept.removed.saturating_add(place))
    }

    /// Up to `most` events after a reader's place, which moves on.
    pub fn read(&self, reader: &mut u64, most: usize) -> News {
        let kept = self.kept();
        let missed = kept.removed.saturating_sub(*reader);
        let from = usize::try_from(reader.saturating_sub(kept.removed)).unwrap_or(usize::MAX);
        let events: Vec<_> = kept.events.iter().skip(from).take(most).cloned().collect();
        *reader = reader.saturating_add(missed).saturating_add(events.len() as u64);
        News { missed, events }
    }

    /// Waits until there are events after a reader's place.
    pub async fn wait(&self, reader: u64) {
        // The sender lives as long as this log.
        drop(self.count.subscribe().wait_for(|count| *count > reader).await);
    }
}

#[cfg(test)]
mod tests {
    use grey_core::{EventKind, JobId};

    use super::*;

    /// An entry with events of these jobs.
    fn entry(index: u64, jobs: &[u64]) -> Vec<Event> {
        let event = |job: &u64| Event { index, job: JobId(*job), kind: EventKind::Submitted };
        jobs.iter().map(event).collect()
    }

    fn jobs(log: &EventLog, reader: &mut u64) -> (u64, Vec<u64>) {
        let news = log.read(reader, 100);
        (news.missed, news.events.iter().map(|(_, event)| event.job.0).collect())
    }

    #[test]
    fn reader_resumes_after_any_kept_event_and_never_skips_lost_ones() {
        let log = EventLog::bounded(10, 4);
        log.add(entry(11, &[1, 2]));
        log.add(entry(13, &[3]));
        let resumed = |after: &str| {
            let mut reader = log.resume(after.parse().unwrap())?;
            Some(jobs(&log, &mut reader).1)
        };
        for (after, expected) in [
            ("11", vec![1, 2, 3]),
            ("11.1", vec![2, 3]),
            ("11.2", vec![3]),
            ("12", vec![3]),
            ("13.1", vec![]),
        ] {
            assert_eq!(resumed(after), Some(expected), "{after}");
        }
        assert_eq!(resumed("10.1"), None, "events of entry 10 are unknown");
        log.add(entry(14, &[4, 5, 6]));
        assert_eq!((resumed("11.1"), resumed("11.2")), (None, Some(vec![3, 4, 5, 6])));
        log.skip_to(20);
        log.add(entry(21, &[7]));
        assert_eq!((resumed("14.3"), resumed("21")), (None, Some(vec![7])));
    }

    #[test]
    fn slow_reader_learns_how_many_events_it_missed() {
        let log = EventLog::bounded(0, 2);
        let mut reader = log.now();
        log.add(entry(1, &[1, 2, 3]));
        assert_eq!(jobs(&log, &mut reader), (1, vec![2, 3]));
        assert_eq!(jobs(&log, &mut reader), (0, vec![]));
        assert_eq!(log.id_before(reader).to_string(), "1.3");
        log.skip_to(9);
        log.add(entry(10, &[4]));
        assert_eq!(jobs(&log, &mut reader), (1, vec![4]));
    }

    #[tokio::test]
    async fn reader_waits_until_an_event_comes() {
        let log = EventLog::bounded(0, 2);
        let reader = log.now();
        let mut waiting = Box::pin(log.wait(reader));
        assert!(futures_util::FutureExt::now_or_never(&mut waiting).is_none());
        log.add(entry(1, &[1]));
        waiting.await;
    }

    #[test]
    fn event_id_round_trips_and_other_text_is_refused() {
        for text in ["122.3", "7.0"] {
            assert_eq!(text.parse::<EventId>().unwrap().to_string(), text);
        }
        for wrong in ["", "x", "1.", "1.2.3", "-1", "99999999999999999999"] {
            assert!(wrong.parse::<EventId>().is_err(), "{wrong}");
        }
    }
}
