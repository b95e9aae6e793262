//! The ways of a worker to a server that it cannot reach: through another server, or a proxy in front of them.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use grey_proof::Digest;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::membership::ServerPlace;

/// The pause after all detours to a server have failed. It is probably down, and each try costs the others a handshake.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// A proxy may pass a connection to a server that is down, so it gets several.
const TRIES_PER_PROXY: usize = 2;

/// The first hop of a detour.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Detour {
    Server(ServerPlace),
    /// An address of `--join` that no server advertises. Any server may answer there.
    Proxy(String),
}

pub(super) struct Detours {
    places: watch::Receiver<Vec<ServerPlace>>,
    configured: Vec<String>,
    /// Spreads the workers over the servers.
    rotation: usize,
    failed: Mutex<BTreeMap<Digest, Instant>>,
    last_proxy: Mutex<Option<String>>,
}

impl Detours {
    pub(super) fn new(
        places: watch::Receiver<Vec<ServerPlace>>,
        configured: Vec<String>,
        rotation: usize,
    ) -> Detours {
        Detours { places, configured, rotation, failed: Mutex::default(), last_proxy: Mutex::default() }
    }

    /// A copy for a caller whose failures say nothing about those of others.
    pub(super) fn without_failures(&self) -> Detours {
        Detours::new(self.places.clone(), self.configured.clone(), self.rotation)
    }

    /// The detours to the server with this key, in the order in which to try them.
    pub(super) fn to(&self, key: Digest) -> Vec<Detour> {
        let mut failed = self.failed.lock();
        failed.retain(|_, at| at.elapsed() < RETRY_INTERVAL);
        if failed.contains_key(&key) {
            return Vec::new();
        }
        let places = self.places.borrow().clone();
        let others = places.iter().filter(|place| place.tls_key != key);
        let mut detours: Vec<Detour> = others.cloned().map(Detour::Server).collect();
        let first = self.rotation.checked_rem(detours.len()).unwrap_or(0);
        detours.rotate_left(first);
        let proxies =
            self.configured.iter().filter(|address| places.iter().all(|place| place.address != **address));
        detours.extend(core::iter::repeat_n(proxies, TRIES_PER_PROXY).flatten().cloned().map(Detour::Proxy));
        detours
    }

    pub(super) fn knows(&self, key: Digest) -> bool {
        self.places.borrow().iter().any(|place| place.tls_key == key)
    }

    pub(super) fn succeeded(&self, detour: Option<&Detour>) {
        if let Some(Detour::Proxy(address)) = detour {
            *self.last_proxy.lock() = Some(address.clone());
        }
    }

    pub(super) fn last_proxy(&self) -> Option<String> {
        self.last_proxy.lock().clone()
    }

    pub(super) fn all_failed(&self, key: Digest) {
        self.failed.lock().insert(key, Instant::now());
    }
}
