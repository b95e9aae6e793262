//! The worker's contact with the leader, for transfers that must not fail because the servers are away.

use tokio::sync::watch;

/// The session in which the lease was renewed last. Every renewal is a change. `None` for a worker without a lease.
#[derive(Clone)]
pub(crate) struct Contact(Option<watch::Receiver<u64>>);

impl Contact {
    pub(crate) fn new(renewals: Option<watch::Receiver<u64>>) -> Contact {
        Contact(renewals)
    }

    /// The present session, for [`Contact::was_interrupted`].
    pub(crate) fn session(&self) -> u64 {
        self.0.as_ref().map_or(0, |renewals| *renewals.borrow())
    }

    /// Waits for the next answer of a leader. Returns whether the contact was lost since `session`, so that a transfer
    /// that has failed meanwhile deserves another try.
    pub(crate) async fn was_interrupted(&mut self, session: u64) -> bool {
        let Some(renewals) = &mut self.0 else { return false };
        renewals.mark_unchanged();
        renewals.changed().await.is_ok() && *renewals.borrow() != session
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn contact_waits_for_a_renewal_and_is_interrupted_only_by_a_new_session() {
        for (renewed_in, is_interrupted) in [(4, false), (5, true)] {
            let (renew, renewals) = watch::channel(4);
            let mut contact = Contact::new(Some(renewals));
            let mut answer = Box::pin(contact.was_interrupted(4));
            assert_eq!(answer.as_mut().now_or_never(), None);
            renew.send_replace(renewed_in);
            assert_eq!(answer.now_or_never(), Some(is_interrupted));
        }
        assert_eq!(Contact::new(None).was_interrupted(0).now_or_never(), Some(false));
    }
}
