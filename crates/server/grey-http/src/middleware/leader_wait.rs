//! Holds requests while a follower has just lost its leader. A link may only have stalled, and an election takes less
//! time than a client's retry.

use grey_node::membership::Role;
use grey_node::spawn::spawn_task;
use tokio::sync::watch;

use super::forward::NOBODY_LEADS;

pub(crate) struct LeaderWait {
    role: watch::Receiver<Role>,
    own: u64,
    /// Whether this server has followed a leader within [`NOBODY_LEADS`]. A leader that has lost its quorum holds
    /// nothing, because the other servers are the better choice.
    has_followed: watch::Receiver<bool>,
}

/// The engine names a new leader before that one may act.
fn has_leader(role: &Role, own: u64) -> bool {
    role.leads || ![0, own].contains(&role.leader)
}

impl LeaderWait {
    pub(crate) fn start(role: watch::Receiver<Role>, own: u64) -> LeaderWait {
        let ((follows, has_followed), mut changes) = (watch::channel(false), role.clone());
        spawn_task("leader-wait", async move {
            loop {
                let found = async {
                    changes.wait_for(|role| has_leader(role, own)).await.is_ok_and(|role| !role.leads)
                };
                let is_follower = tokio::time::timeout(NOBODY_LEADS, found).await.unwrap_or(false);
                follows.send_replace(is_follower);
                if changes.changed().await.is_err() {
                    return;
                }
            }
        });
        LeaderWait { role, own, has_followed }
    }

    /// Returns when a server leads, or when the request should be refused.
    pub(super) async fn pass(&self) {
        if has_leader(&self.role.borrow(), self.own) {
            return;
        }
        let (mut role, mut has_followed) = (self.role.clone(), self.has_followed.clone());
        tokio::select! {
            _ = role.wait_for(|role| has_leader(role, self.own)) => {}
            _ = has_followed.wait_for(|has_followed| !has_followed) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn only_a_follower_that_has_just_lost_its_leader_holds_requests() {
        let (roles, role) = watch::channel(Role { leads: false, leader: 0 });
        let wait = LeaderWait::start(role, 1);
        for (leads, leader, holds) in [
            (false, 0, false),
            (false, 2, false),
            (false, 0, true),
            (false, 1, true),
            (true, 1, false),
            (false, 0, false),
            (false, 3, false),
            (false, 0, true),
        ] {
            roles.send_replace(Role { leads, leader });
            tokio::task::yield_now().await;
            assert_eq!(wait.pass().now_or_never().is_none(), holds, "{leads}, {leader}");
        }
        wait.pass().await;
        assert!(wait.pass().now_or_never().is_some(), "a long outage is reported at once");
    }
}
