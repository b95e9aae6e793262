//! The outbound queue of one peer, with a limit of messages in flight.

use std::collections::{BTreeMap, BTreeSet};

use crate::backpressure::{Advice, Backpressure, BackpressureOptions, Level, fill_permille};
use crate::capacity::{Amount, Capacity, CapacityOptions, Class, PerClass};
use crate::error::HealthError;
use crate::options::Checks;

/// Options of a [`PeerOutbox`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OutboxOptions {
    /// Capacity for waiting messages and messages in flight together.
    pub capacity: CapacityOptions,
    /// Maximum size of a message, in bytes; 1 to the bytes of the first window, so that every message fits the window.
    pub message_bytes: u64,
    /// The window right after a connection is made; at least one message.
    pub first_window: Amount,
    /// Upper limit of the window; at least the first window.
    pub most_window: Amount,
    /// Number of heartbeats in flight that do not count against the window; at least 1.
    pub heartbeats_in_flight: u64,
    /// Number of completions and cancels in flight that do not count against the window; at least 1.
    pub endings_in_flight: u64,
    /// Whether completions and cancels keep their order among other messages, because the tasks that they end may still
    /// wait before them. They have reserved capacity either way. Heartbeats always overtake.
    pub in_order: bool,
    /// Levels of the fill of the shared capacity. While it is blocked, messages of the class `Other` are refused.
    pub pressure: BackpressureOptions,
}

impl Default for OutboxOptions {
    fn default() -> OutboxOptions {
        const MIB: u64 = 1024 * 1024;
        OutboxOptions {
            capacity: CapacityOptions {
                heartbeats: Amount { count: 16, bytes: MIB },
                endings: Amount { count: 256, bytes: 16 * MIB },
                shared: Amount { count: 4_096, bytes: 64 * MIB },
            },
            message_bytes: 8 * MIB,
            first_window: Amount { count: 4, bytes: 8 * MIB },
            most_window: Amount { count: 256, bytes: 64 * MIB },
            heartbeats_in_flight: 2,
            endings_in_flight: 4,
            in_order: false,
            pressure: BackpressureOptions::default(),
        }
    }
}

impl OutboxOptions {
    /// Checks every bound.
    ///
    /// # Errors
    /// [`HealthError::Options`], which lists every option outside its bounds. It lists those of `pressure` only when
    /// all others are valid.
    pub fn validate(&self) -> Result<(), HealthError> {
        let mut checks = Checks::default();
        let names = [
            ("capacity.heartbeats.count", "capacity.heartbeats.bytes"),
            ("capacity.endings.count", "capacity.endings.bytes"),
            ("capacity.shared.count", "capacity.shared.bytes"),
        ];
        self.capacity.check(&mut checks, names);
        let (first, most) = (self.first_window, self.most_window);
        checks.within("message_bytes", self.message_bytes, 1..=first.bytes.min(self.capacity.shared.bytes));
        checks.within("first_window.count", first.count, 1..=most.count);
        checks.within("first_window.bytes", first.bytes, 1..=most.bytes);
        checks.within("most_window.count", most.count, 1..=self.capacity.shared.count);
        checks.within("most_window.bytes", most.bytes, 1..=self.capacity.shared.bytes);
        checks.within("heartbeats_in_flight", self.heartbeats_in_flight, 1..=1_000);
        checks.within("endings_in_flight", self.endings_in_flight, 1..=1_000);
        checks.finish("outbox")?;
        self.pressure.validate()
    }
}

/// The reason why the outbox refuses a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum NotTaken {
    /// The deadline of the message has passed.
    #[error("the message's deadline has passed")]
    Overdue,
    /// The message exceeds the maximum size.
    #[error("the message exceeds the limit of {limit} bytes")]
    TooLarge {
        /// In bytes.
        limit: u64,
    },
    /// There is no capacity for its class.
    #[error("the outbox is full ({level:?}); try again in {retry_after_ms} ms")]
    Full {
        /// The level of the shared capacity.
        level: Level,
        retry_after_ms: u64,
    },
}

/// A message to send now.
#[derive(Debug, PartialEq, Eq)]
pub struct Sending<T> {
    /// The number to pass to [`PeerOutbox::answered`].
    pub number: u64,
    pub class: Class,
    /// The time at which its answer is overdue, in monotonic milliseconds.
    pub deadline_ms: u64,
    pub message: T,
}

/// Messages without an answer at their deadline.
#[derive(Debug, PartialEq, Eq)]
pub struct Overdue<T> {
    /// Messages that were never sent, so they had no effect.
    pub unsent: Vec<T>,
    /// Numbers of sent messages. Their effect is unknown.
    pub unanswered: Vec<u64>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Entry<T> {
    class: Class,
    bytes: u64,
    deadline_ms: u64,
    /// The message, or `()` while it is in flight.
    message: T,
}

/// A bounded queue for one peer, with a window of messages in flight.
///
/// - Every message has a deadline. It uses capacity until it is answered or overdue, and is refused when its class has
///   no capacity.
/// - Heartbeats go first, then completions and cancels, then all others, each class in order. The first two have
///   reserved capacity in the queue and in the window.
/// - The caller defines an answer: the peer's response to a request, or, where messages may be lost, the transport's
///   confirmation that it has written the message.
/// - The window is small after a connection is made, so that a returning peer is not flooded. It doubles whenever a
///   full window was answered, up to its limit (slow start, Jacobson: "Congestion avoidance and control", SIGCOMM
///   1988).
///
/// ```
/// use grey_health::{Class, OutboxOptions, PeerOutbox};
///
/// let mut outbox = PeerOutbox::new(OutboxOptions::default())?;
/// outbox.push(Class::Other, 5, 1_000, "place", 0).unwrap();
/// outbox.push(Class::Heartbeat, 5, 1_000, "alive", 0).unwrap();
/// assert!(outbox.take(0).is_none(), "there is no connection");
/// outbox.connected();
/// let first = outbox.take(1).unwrap();
/// assert_eq!(first.message, "alive");
/// assert!(outbox.answered(first.number));
/// # Ok::<(), grey_health::HealthError>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerOutbox<T> {
    options: OutboxOptions,
    capacity: Capacity,
    in_flight: Capacity,
    pressure: Backpressure,
    waiting: PerClass<BTreeMap<u64, Entry<T>>>,
    sent: BTreeMap<u64, Entry<()>>,
    /// Deadline and number of every message that waits or is in flight.
    deadlines: BTreeSet<(u64, u64)>,
    next: u64,
    connected: bool,
    answered_in_window: u64,
}

impl<T> PeerOutbox<T> {
    /// An empty outbox without a connection.
    ///
    /// # Errors
    /// [`HealthError::Options`].
    pub fn new(options: OutboxOptions) -> Result<PeerOutbox<T>, HealthError> {
        options.validate()?;
        let beyond = |count: u64| Amount { count, bytes: count.saturating_mul(options.message_bytes) };
        let in_flight = CapacityOptions {
            heartbeats: beyond(options.heartbeats_in_flight),
            endings: beyond(options.endings_in_flight),
            shared: options.first_window,
        };
        Ok(PeerOutbox {
            capacity: Capacity::new(&options.capacity),
            in_flight: Capacity::new(&in_flight),
            pressure: Backpressure::new(options.pressure.clone())?,
            waiting: PerClass::default(),
            sent: BTreeMap::new(),
            deadlines: BTreeSet::new(),
            next: 1,
            connected: false,
            answered_in_window: 0,
            options,
        })
    }

    /// Queues a message, which must be answered by its deadline. Returns the new level, so that the sender can slow
    /// down in time.
    ///
    /// # Errors
    /// The message, and the reason why the outbox refuses it.
    pub fn push(
        &mut self,
        class: Class,
        bytes: u64,
        deadline_ms: u64,
        message: T,
        now_ms: u64,
    ) -> Result<Level, (T, NotTaken)> {
        if deadline_ms <= now_ms {
            return Err((message, NotTaken::Overdue));
        }
        if bytes > self.options.message_bytes {
            return Err((message, NotTaken::TooLarge { limit: self.options.message_bytes }));
        }
        let blocked = class == Class::Other && self.pressure.level() == Level::Blocked;
        if blocked || self.capacity.fits(class, bytes).is_err() {
            let retry_after_ms = self.options.pressure.retry_after_ms;
            return Err((message, NotTaken::Full { level: self.pressure.level(), retry_after_ms }));
        }
        self.capacity.take(class, bytes);
        self.waiting.of_mut(class).insert(self.next, Entry { class, bytes, deadline_ms, message });
        self.deadlines.insert((deadline_ms, self.next));
        self.next += 1;
        Ok(self.update_level())
    }

    /// The next message to send, if there is a connection and room in the window. Overdue messages are skipped, and
    /// stay until [`overdue`](PeerOutbox::overdue) removes them.
    pub fn take(&mut self, now_ms: u64) -> Option<Sending<T>> {
        if !self.connected {
            return None;
        }
        let mut after_another = false;
        for class in self.classes(now_ms) {
            let Some((number, bytes)) = self.first(class, now_ms) else { continue };
            let fits = !after_another && self.in_flight.fits(class, bytes).is_ok();
            // With `in_order`, a message that does not fit blocks all behind it, except heartbeats.
            after_another |= self.options.in_order && class != Class::Heartbeat;
            if !fits {
                continue;
            }
            let Entry { deadline_ms, message, .. } = self.waiting.of_mut(class).remove(&number)?;
            self.in_flight.take(class, bytes);
            self.sent.insert(number, Entry { class, bytes, deadline_ms, message: () });
            return Some(Sending { number, class, deadline_ms, message });
        }
        None
    }

    /// Number and size of the first message of a class whose deadline has not passed.
    fn first(&self, class: Class, now_ms: u64) -> Option<(u64, u64)> {
        let mut waiting = self.waiting.of(class).iter();
        waiting.find(|(_, entry)| entry.deadline_ms > now_ms).map(|(number, entry)| (*number, entry.bytes))
    }

    /// The classes in the order in which to send their first messages.
    fn classes(&self, now_ms: u64) -> [Class; 3] {
        let number = |class| self.first(class, now_ms).map_or(u64::MAX, |(number, _)| number);
        if self.options.in_order && number(Class::Other) < number(Class::Ending) {
            [Class::Heartbeat, Class::Other, Class::Ending]
        } else {
            Class::ALL
        }
    }

    /// Queues a message that supersedes the earlier ones of its class. If the outbox is full, it drops the oldest
    /// waiting message of the class, and repeats that until there is room or none is left.
    ///
    /// # Errors
    /// As [`push`](PeerOutbox::push).
    pub fn push_latest(
        &mut self,
        class: Class,
        bytes: u64,
        deadline_ms: u64,
        message: T,
        now_ms: u64,
    ) -> Result<Level, (T, NotTaken)> {
        let mut message = message;
        loop {
            match self.push(class, bytes, deadline_ms, message, now_ms) {
                Err((returned, NotTaken::Full { .. })) if self.drop_oldest(class) => message = returned,
                outcome => return outcome,
            }
        }
    }

    fn drop_oldest(&mut self, class: Class) -> bool {
        let Some((number, entry)) = self.waiting.of_mut(class).pop_first() else { return false };
        self.capacity.give_back(class, entry.bytes);
        self.deadlines.remove(&(entry.deadline_ms, number));
        self.update_level();
        true
    }

    /// Drops all waiting messages. Messages in flight stay.
    pub fn clear(&mut self) {
        for class in Class::ALL {
            while self.drop_oldest(class) {}
        }
    }

    pub fn is_connected(&self) -> bool {
        self.connected
    }

    /// Records the answer to a message. Returns whether the message was in flight; if not, the answer came too late or
    /// twice.
    pub fn answered(&mut self, number: u64) -> bool {
        if !self.forget_sent(number) {
            return false;
        }
        self.answered_in_window += 1;
        let window = &mut self.in_flight.shared;
        if self.answered_in_window >= window.count {
            *window = window.plus(*window).at_most(self.options.most_window);
            self.answered_in_window = 0;
        }
        self.update_level();
        true
    }

    /// Records a new connection, and shrinks the window to its first size. Returns messages in flight of an earlier
    /// connection, as [`disconnected`](PeerOutbox::disconnected) does.
    pub fn connected(&mut self) -> Vec<u64> {
        let lost = self.disconnected();
        self.connected = true;
        self.in_flight.shared = self.options.first_window;
        self.answered_in_window = 0;
        lost
    }

    /// Records a lost connection. Returns the numbers of the messages in flight, in order; their effect is unknown.
    /// Waiting messages stay.
    pub fn disconnected(&mut self) -> Vec<u64> {
        self.connected = false;
        let lost: Vec<u64> = self.sent.keys().copied().collect();
        for number in &lost {
            self.forget_sent(*number);
        }
        self.update_level();
        lost
    }

    /// Removes all messages without an answer at their deadline, in the order of the deadlines.
    pub fn overdue(&mut self, now_ms: u64) -> Overdue<T> {
        let mut overdue = Overdue { unsent: Vec::new(), unanswered: Vec::new() };
        while let Some((_, number)) = self.deadlines.first().copied().filter(|(at_ms, _)| *at_ms <= now_ms) {
            if self.forget_sent(number) {
                overdue.unanswered.push(number);
                continue;
            }
            let entry = Class::ALL.iter().find_map(|class| self.waiting.of_mut(*class).remove(&number));
            self.deadlines.pop_first();
            if let Some(entry) = entry {
                self.capacity.give_back(entry.class, entry.bytes);
                overdue.unsent.push(entry.message);
            }
        }
        self.update_level();
        overdue
    }

    /// The next deadline, in monotonic milliseconds. Call [`overdue`](PeerOutbox::overdue) then.
    pub fn next_deadline_ms(&self) -> Option<u64> {
        self.deadlines.first().map(|(at_ms, _)| *at_ms)
    }

    /// The level of the shared capacity.
    pub fn level(&self) -> Level {
        self.pressure.level()
    }

    /// The advice for senders to this peer.
    pub fn advice(&self) -> Advice {
        self.pressure.advice()
    }

    fn forget_sent(&mut self, number: u64) -> bool {
        let Some(Entry { class, bytes, deadline_ms, .. }) = self.sent.remove(&number) else { return false };
        self.in_flight.give_back(class, bytes);
        self.capacity.give_back(class, bytes);
        self.deadlines.remove(&(deadline_ms, number));
        true
    }

    fn update_level(&mut self) -> Level {
        let (used, limit) = (self.capacity.shared_used(), self.capacity.shared);
        self.pressure.update(fill_permille((used.count, limit.count), (used.bytes, limit.bytes)))
    }
}
