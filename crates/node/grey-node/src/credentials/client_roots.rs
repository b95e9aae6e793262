//! Files and certificates for clients that depend on a server's issuing key: `ca.pem`, and the certificate for clients
//! without Ed25519.

use std::sync::Arc;
use std::time::Duration;

use grey_trust::ClusterCertificate;
use tokio::sync::watch;

use super::issuing::Issuing;
use super::node_credentials::keep_roots;
use crate::clock::wall_ms;
use crate::error::NodeError;
use crate::spawn::{spawn_blocking, spawn_task};

/// How often the server checks whether it has to issue another certificate.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// Age at which a certificate is replaced: 1 day, in milliseconds. It is valid for 7.
const RENEW_MS: u64 = 24 * 3_600 * 1_000;

/// A server's own certificate for clients, and their roots.
pub struct ClientRoots {
    issuing: Arc<Issuing>,
    /// The certificate to renew, with the names and addresses of this server. Clients of a server with a certificate of
    /// its operator's need none.
    shown: Option<(ClusterCertificate, Vec<String>)>,
}

impl ClientRoots {
    /// Issues the first certificate, and keeps it and the roots current until the server ends.
    pub async fn start(issuing: Arc<Issuing>, shown: Option<(ClusterCertificate, Vec<String>)>) {
        // A change during the first issue counts, too.
        let changes = issuing.changes();
        let roots = Arc::new(ClientRoots { issuing, shown });
        roots.refresh().await;
        spawn_task("client-roots", roots.follow(changes));
    }

    /// Issues a certificate with the issuing key that this server has, and writes `ca.pem`. It waits for the disk.
    fn issue(&self) -> Result<(), NodeError> {
        let (directory, root) = (self.issuing.directory(), self.issuing.root());
        let Some((certificate, addresses)) = &self.shown else { return keep_roots(directory, root, None) };
        let issued = self.issuing.with_held(|authority| {
            if !authority.has_lasting_p256_root()? {
                tracing::warn!(
                    "an earlier version of Grey has certified the issuing key: browsers will need the new \
                     browser-ca.pem of a server after the next `grey cluster rekey`"
                );
            }
            certificate.issue(authority, addresses, wall_ms())?;
            keep_roots(directory, root, Some(authority))
        });
        // A server that joins has no issuing key yet.
        issued.unwrap_or_else(|| keep_roots(directory, root, None))
    }

    /// Runs [`ClientRoots::issue`] on a blocking thread. Without a certificate the server still serves all clients with
    /// Ed25519, so an error does not end it.
    async fn refresh(self: &Arc<Self>) {
        let roots = self.clone();
        match spawn_blocking(move || roots.issue()).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => {
                tracing::error!(%error, "no certificate for browsers could be issued");
            }
            Err(error) => tracing::error!(%error, "the issue of a certificate for browsers ended early"),
        }
    }

    /// Refreshes daily and after each change of the issuing key, until the server ends.
    async fn follow(self: Arc<Self>, mut changes: watch::Receiver<()>) {
        let mut issued_ms = wall_ms();
        loop {
            let is_changed = tokio::select! {
                changed = changes.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    true
                }
                () = tokio::time::sleep(CHECK_INTERVAL) => false,
            };
            // The wall clock also counts the time that the machine was suspended, and may be set back.
            let now_ms = wall_ms();
            if is_changed || !(issued_ms..issued_ms.saturating_add(RENEW_MS)).contains(&now_ms) {
                self.refresh().await;
                issued_ms = now_ms;
            }
        }
    }
}
