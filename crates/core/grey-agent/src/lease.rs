//! The lease of a worker: heartbeats, late answers, and its end.
//!
//! After the end of a lease, only a new announcement renews it, and no answer to a heartbeat. An announcement is an
//! entry of the log, so no earlier leader can accept it.

use std::collections::VecDeque;

use grey_health::{HealthError, LeaseOptions, WorkerLease};

/// Options of a worker's lease.
#[derive(Debug, Clone)]
pub struct WorkerLeaseOptions {
    /// The options that worker and leader share.
    pub lease: LeaseOptions,
    /// The heartbeat interval in milliseconds.
    pub heartbeat_ms: u64,
    /// The timeout for an answer in milliseconds. The worker then announces itself again.
    pub answer_ms: u64,
}

impl Default for WorkerLeaseOptions {
    fn default() -> WorkerLeaseOptions {
        WorkerLeaseOptions { lease: LeaseOptions::default(), heartbeat_ms: 500, answer_ms: 1_000 }
    }
}

/// The agent's view of its lease.
#[derive(Debug)]
pub(crate) struct Lease {
    options: WorkerLeaseOptions,
    lease: WorkerLease,
    /// Number and time of the latest announcement.
    announcement: (u64, u64),
    /// Heartbeats of this session without an answer: number and time of sending.
    unanswered: VecDeque<(u64, u64)>,
    last_sent_us: u64,
    over: bool,
}

impl Lease {
    pub(crate) fn new(options: WorkerLeaseOptions) -> Result<Lease, HealthError> {
        Ok(Lease {
            lease: WorkerLease::new(&options.lease)?,
            options,
            announcement: (0, 0),
            unanswered: VecDeque::new(),
            last_sent_us: 0,
            over: true,
        })
    }

    /// Whether no attempt may start.
    pub(crate) fn is_over(&self) -> bool {
        self.over
    }

    /// Stores the time of an announcement.
    pub(crate) fn announced(&mut self, now_us: u64) {
        self.announcement = (self.lease.sending(now_us / 1_000), now_us);
        self.unanswered.clear();
    }

    /// Handles the acceptance of the announcement.
    pub(crate) fn granted(&mut self, now_us: u64) {
        self.lease.acknowledged(self.announcement.0);
        self.last_sent_us = now_us;
        self.over = !self.lease.is_held(now_us / 1_000);
    }

    /// Handles the answer to a heartbeat.
    pub(crate) fn heard(&mut self, number: u64) {
        while self.unanswered.front().is_some_and(|(sent, _)| *sent <= number) {
            self.unanswered.pop_front();
        }
        if !self.over {
            self.lease.acknowledged(number);
        }
    }

    /// The number of the heartbeat that is due now, if one is.
    pub(crate) fn heartbeat(&mut self, now_us: u64) -> Option<u64> {
        if now_us.saturating_sub(self.last_sent_us) < self.options.heartbeat_ms * 1_000 {
            return None;
        }
        let number = self.lease.sending(now_us / 1_000);
        self.last_sent_us = now_us;
        self.unanswered.push_back((number, now_us));
        Some(number)
    }

    /// Whether the answer to a message of this time is late.
    pub(crate) fn is_late(&self, sent_us: u64, now_us: u64) -> bool {
        now_us.saturating_sub(sent_us) > self.options.answer_ms * 1_000
    }

    pub(crate) fn announcement_is_late(&self, now_us: u64) -> bool {
        self.is_late(self.announcement.1, now_us)
    }

    /// Whether the answer to a heartbeat is late. This limits the number of unanswered ones.
    pub(crate) fn heartbeat_is_late(&self, now_us: u64) -> bool {
        self.unanswered.front().is_some_and(|(_, sent_us)| self.is_late(*sent_us, now_us))
    }

    /// Ends the lease when its time is up. Returns whether it ended just now.
    pub(crate) fn expire(&mut self, now_us: u64) -> bool {
        let ended = self.lease.ended(now_us / 1_000);
        self.over |= ended;
        ended
    }

    /// The end of the lease in microseconds of the agent's clock; `None` afterwards.
    pub(crate) fn end_us(&self) -> Option<u64> {
        self.lease.ends_ms().map(|end_ms| end_ms.saturating_mul(1_000))
    }

    /// When the next heartbeat is due.
    pub(crate) fn heartbeat_us(&self) -> u64 {
        self.last_sent_us.saturating_add(self.options.heartbeat_ms * 1_000)
    }

    /// When the answer to the announcement is late.
    pub(crate) fn announcement_late_us(&self) -> u64 {
        self.announcement.1.saturating_add(self.options.answer_ms * 1_000 + 1)
    }
}
