//! Finds the servers that can lead. One with a full disk would refuse new work of all tenants.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use grey_api::{Address, Client, ErrorCode, Trust};

use crate::membership::ServerPlace;

/// Timeout for the answer of another server.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// Asks the other servers whether they are ready, which includes room on their disks.
pub(crate) struct Successors {
    /// Verifies the certificates of servers.
    trust: Trust,
    /// The servers whose last answer was that their disk is full.
    full: Mutex<BTreeSet<u64>>,
}

/// The answer of a server.
#[derive(PartialEq, Eq)]
enum Readiness {
    Ready,
    DiskFull,
    Silent,
    Other,
}

impl Successors {
    pub(crate) fn new(trust: Trust) -> Successors {
        Successors { trust, full: Mutex::default() }
    }

    async fn readiness(&self, address: &str) -> Readiness {
        let Ok(address) = format!("https://{address}").parse::<Address>() else { return Readiness::Other };
        let client = Client::new(address, None).with_trust(self.trust.clone()).with_retries(None);
        match tokio::time::timeout(ANSWER_TIMEOUT, client.get_bytes("/health/ready")).await {
            Ok(Ok(_)) => Readiness::Ready,
            Ok(Err(error)) if error.problem().is_some_and(|problem| problem.code == ErrorCode::DiskFull) => {
                Readiness::DiskFull
            }
            Ok(Err(_)) => Readiness::Other,
            Err(_) => Readiness::Silent,
        }
    }

    /// The numbers of the servers that are ready.
    pub(crate) async fn ready(&self, others: &[ServerPlace]) -> Vec<u64> {
        let asked = others.iter().map(|place| async { (place.number, self.readiness(&place.address).await) });
        let answers = futures_util::future::join_all(asked).await;
        let that_are = |wanted: Readiness| {
            answers.iter().filter(move |(_, readiness)| *readiness == wanted).map(|(number, _)| *number)
        };
        let mut full = self.full();
        for server in that_are(Readiness::DiskFull).filter(|server| !full.contains(server)) {
            tracing::warn!(
                server,
                "the disk of another server is full; it stores no further inputs and outputs"
            );
        }
        // A server that has not answered in time has no more room than before.
        let still_full: Vec<u64> =
            that_are(Readiness::Silent).filter(|server| full.contains(server)).collect();
        *full = that_are(Readiness::DiskFull).chain(still_full).collect();
        that_are(Readiness::Ready).collect()
    }

    pub(crate) fn full(&self) -> MutexGuard<'_, BTreeSet<u64>> {
        self.full.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
    use super::*;

    #[tokio::test]
    async fn silent_server_stays_known_as_full() {
        let mut params = rcgen::CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        let root = params.self_signed(&rcgen::KeyPair::generate_for(&rcgen::PKCS_ED25519).unwrap()).unwrap();
        let successors = Successors::new(Trust::from_pem(root.pem().as_bytes()).unwrap());
        let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = silent.local_addr().unwrap().to_string();
        let places = [2, 3].map(|number| ServerPlace {
            number,
            address: address.clone(),
            tls_key: grey_proof::Digest::ZERO,
        });
        successors.full().insert(2);
        assert_eq!(successors.ready(&places).await, [0; 0]);
        assert_eq!(*successors.full(), BTreeSet::from([2]));
    }
}
