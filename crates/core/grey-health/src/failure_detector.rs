//! The failure detector that the configuration selects.

use crate::detector::Heard;
use crate::error::HealthError;
use crate::heartbeat::{HeartbeatDetector, HeartbeatOptions};
use crate::phi::{PhiDetector, PhiOptions};

/// The selected detector, with its options.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DetectorOptions {
    /// Suspects a peer when its silence is improbable, given its earlier intervals.
    Phi(PhiOptions),
    /// Suspects every peer after the same timeout.
    Heartbeat(HeartbeatOptions),
}

impl Default for DetectorOptions {
    fn default() -> DetectorOptions {
        DetectorOptions::Phi(PhiOptions::default())
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FailureDetector<K> {
    Phi(PhiDetector<K>),
    Heartbeat(HeartbeatDetector<K>),
}

impl<K: Ord + Clone> FailureDetector<K> {
    /// A detector without peers, whose observer starts now.
    ///
    /// # Errors
    /// [`HealthError::Options`].
    pub fn new(options: &DetectorOptions, now_ms: u64) -> Result<FailureDetector<K>, HealthError> {
        Ok(match options {
            DetectorOptions::Phi(options) => FailureDetector::Phi(PhiDetector::new(options.clone(), now_ms)?),
            DetectorOptions::Heartbeat(options) => {
                FailureDetector::Heartbeat(HeartbeatDetector::new(options.clone(), now_ms)?)
            }
        })
    }

    /// Registers a peer as if its heartbeat arrived now.
    ///
    /// # Errors
    /// [`HealthError::Full`] at the limit of peers.
    pub fn register(&mut self, peer: K, now_ms: u64) -> Result<(), HealthError> {
        match self {
            FailureDetector::Phi(detector) => detector.register(peer, now_ms),
            FailureDetector::Heartbeat(detector) => detector.register(peer, now_ms),
        }
    }

    /// Forgets a peer. Returns whether it was registered.
    pub fn remove(&mut self, peer: &K) -> bool {
        match self {
            FailureDetector::Phi(detector) => detector.remove(peer),
            FailureDetector::Heartbeat(detector) => detector.remove(peer),
        }
    }

    /// This observer takes over from another one. The caller registers every peer at the same time, so silence counts
    /// from now.
    pub fn failed_over(&mut self, now_ms: u64) {
        match self {
            FailureDetector::Phi(detector) => detector.failed_over(now_ms),
            // Each peer has a full timeout from its registration.
            FailureDetector::Heartbeat(_) => {}
        }
    }

    /// Records a heartbeat.
    pub fn heartbeat(&mut self, peer: &K, now_ms: u64) -> Heard {
        match self {
            FailureDetector::Phi(detector) => detector.heartbeat(peer, now_ms),
            FailureDetector::Heartbeat(detector) => detector.heartbeat(peer, now_ms),
        }
    }

    /// Checks the silence of every peer. Returns the peers that became suspect, in order.
    pub fn tick(&mut self, now_ms: u64) -> Vec<K> {
        match self {
            FailureDetector::Phi(detector) => detector.tick(now_ms),
            FailureDetector::Heartbeat(detector) => detector.tick(now_ms),
        }
    }

    /// Whether a tick suspected the peer and no heartbeat has arrived since.
    pub fn is_suspect(&self, peer: &K) -> bool {
        match self {
            FailureDetector::Phi(detector) => detector.is_suspect(peer),
            FailureDetector::Heartbeat(detector) => detector.is_suspect(peer),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The time at which a peer is suspect that sends a heartbeat every `every_ms` until 20 s, and none after that.
    fn suspected_ms(options: &DetectorOptions, every_ms: usize) -> u64 {
        let mut detector = FailureDetector::new(options, 0).unwrap();
        detector.register("peer", 0).unwrap();
        for now_ms in (50..30_000).step_by(50) {
            if now_ms <= 20_000 && now_ms % every_ms as u64 == 0 {
                detector.heartbeat(&"peer", now_ms);
            }
            if !detector.tick(now_ms).is_empty() {
                return now_ms;
            }
        }
        panic!("it was never suspect");
    }

    #[test]
    fn phi_detector_adapts_to_intervals_and_heartbeat_detector_does_not() {
        let phi = DetectorOptions::default();
        let heartbeat =
            DetectorOptions::Heartbeat(HeartbeatOptions { timeout_ms: 2_000, ..HeartbeatOptions::default() });
        assert!(suspected_ms(&phi, 500) < suspected_ms(&phi, 1_000));
        for every_ms in [500, 1_000] {
            assert_eq!(suspected_ms(&heartbeat, every_ms), 22_050);
        }
    }
}
