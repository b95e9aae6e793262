//! Clocks of nodes.

/// A monotonic clock with drift.
#[derive(Debug, Clone, Copy, Default)]
pub struct Clock {
    /// Parts per million by which it runs fast.
    pub drift_ppm: i64,
    /// Virtual time at which it shows 0.
    pub started_us: u64,
}

impl Clock {
    fn rate(self) -> u64 {
        1_000_000u64.saturating_add_signed(self.drift_ppm)
    }

    /// The local time at a virtual time.
    pub fn local_us(self, now_us: u64) -> u64 {
        (u128::from(now_us.saturating_sub(self.started_us)) * u128::from(self.rate()) / 1_000_000) as u64
    }

    /// The first virtual time at which the clock shows at least `local_us`.
    pub fn real_us(self, local_us: u64) -> u64 {
        self.started_us + (u128::from(local_us) * 1_000_000 / u128::from(self.rate())) as u64 + 1
    }
}
