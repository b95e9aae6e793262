//! The addresses from which workers are connected. Tasks with the network `internet` cannot reach them.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

/// The number of connections from each address.
type Counts = BTreeMap<IpAddr, usize>;

/// The addresses of connected workers.
#[derive(Debug, Clone, Default)]
pub struct WorkerAddresses(Arc<Mutex<Counts>>);

/// A connection of a worker. The list contains its address while a connection from there exists.
pub(super) struct ConnectedFrom {
    address: IpAddr,
    addresses: WorkerAddresses,
}

impl WorkerAddresses {
    fn counts(&self) -> MutexGuard<'_, Counts> {
        // No code panics between two changes that belong together.
        self.0.lock()
    }

    pub(super) fn connected(&self, address: IpAddr) -> ConnectedFrom {
        let address = address.to_canonical();
        let mut counts = self.counts();
        let count = counts.entry(address).or_default();
        *count = count.saturating_add(1);
        ConnectedFrom { address, addresses: self.clone() }
    }

    pub(super) fn list(&self) -> Vec<IpAddr> {
        self.counts().keys().copied().collect()
    }
}

impl Drop for ConnectedFrom {
    fn drop(&mut self) {
        let mut counts = self.addresses.counts();
        if let Some(count) = counts.get_mut(&self.address) {
            *count = count.saturating_sub(1);
            if *count == 0 {
                counts.remove(&self.address);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_is_listed_while_a_worker_is_connected_from_there() {
        let addresses = WorkerAddresses::default();
        let connected = |text: &str| addresses.connected(text.parse().unwrap());
        let (first, second, other) =
            (connected("203.0.113.7"), connected("::ffff:203.0.113.7"), connected("2001:db8::1"));
        let listed = || addresses.list().iter().map(ToString::to_string).collect::<Vec<_>>();
        assert_eq!(listed(), ["203.0.113.7", "2001:db8::1"]);
        drop((first, other));
        assert_eq!(listed(), ["203.0.113.7"]);
        drop(second);
        assert!(listed().is_empty());
    }
}
