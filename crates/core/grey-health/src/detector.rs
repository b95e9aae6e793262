//! Shared parts of both failure detectors. An observer detects that its own ticks were late.

/// The effect of a heartbeat on a detector.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Heard {
    /// The peer is not registered; the heartbeat changed nothing.
    Unknown,
    /// The peer was not suspect.
    Trusted,
    /// The peer was suspect; the heartbeat ended that.
    Recovered,
}

/// Detects pauses of the observer itself. It receives nothing while it is paused, so silence is no evidence then.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Observer {
    longest_gap_ms: u64,
    last_tick_ms: u64,
}

impl Observer {
    pub(crate) fn new(longest_gap_ms: u64, now_ms: u64) -> Observer {
        Observer { longest_gap_ms, last_tick_ms: now_ms }
    }

    /// Whether a tick at this time would come too late.
    pub(crate) fn is_late(&self, now_ms: u64) -> bool {
        now_ms.saturating_sub(self.last_tick_ms) > self.longest_gap_ms
    }

    /// Records a tick. Returns whether it came too late.
    pub(crate) fn tick(&mut self, now_ms: u64) -> bool {
        let late = self.is_late(now_ms);
        self.last_tick_ms = self.last_tick_ms.max(now_ms);
        late
    }
}
