//! Logs the events that an operator looks for: a lost majority, and workers that are lost, quarantined or back.

use std::collections::BTreeMap;
use std::time::Duration;

use grey_core::WorkerId;
use grey_node::membership::Role;
use grey_server::control_client::ControlClient;
use grey_server::metrics::{known_workers, presence};
use tokio::sync::watch;

/// How long the cluster may have no leader before the log has a warning. An election takes about a second.
const ELECTION_LIMIT: Duration = Duration::from_secs(10);
/// How often the leader looks at the workers.
const WORKERS_INTERVAL: Duration = Duration::from_secs(2);

/// Logs when no server has led for `ELECTION_LIMIT`, and when one leads again, until the server ends.
pub(super) async fn log_leadership(mut role: watch::Receiver<Role>) {
    loop {
        if role.wait_for(|role| role.leader == 0).await.is_err() {
            return;
        }
        let has_leader = role.wait_for(|role| role.leader != 0);
        match tokio::time::timeout(ELECTION_LIMIT, has_leader).await {
            Ok(Ok(_)) => continue,
            Ok(Err(_)) => return,
            Err(_) => {}
        }
        tracing::warn!(
            "no server leads, as far as this one knows: either a majority of the servers is lost and the cluster \
             accepts no changes, or the leader cannot connect to this server's `--advertise`"
        );
        match role.wait_for(|role| role.leader != 0).await {
            Ok(role) => tracing::info!(leader = role.leader, "a server leads again"),
            Err(_) => return,
        }
    }
}

/// The name and the presence of each worker.
type Workers = BTreeMap<WorkerId, (String, &'static str)>;

/// The workers whose state an operator should know, of those that have changed.
fn changes<'a>(before: &Workers, now: &'a Workers) -> Vec<(&'a str, &'static str)> {
    let is_notable = |state: &str| ["lost", "quarantined"].contains(&state);
    let changed = now.iter().filter_map(|(id, (name, state))| {
        let (_, earlier) = before.get(id)?;
        let is_told = earlier != state && (is_notable(state) || (is_notable(earlier) && *state == "present"));
        is_told.then_some((name.as_str(), *state))
    });
    changed.collect()
}

/// Logs lost, quarantined and recovered workers while this server leads, until it ends.
pub(super) async fn log_workers(control: ControlClient) {
    let mut known = Workers::new();
    loop {
        grey_node::rest::pause(WORKERS_INTERVAL).await;
        let found = control.read_local(|replica| {
            let workers = known_workers(replica.state());
            let found =
                || workers.map(|(id, worker)| (*id, (worker.name.as_ref().to_owned(), presence(worker))));
            if replica.leads() { found().collect() } else { Workers::new() }
        });
        let Ok(found) = found.await else { return };
        for (worker, state) in changes(&known, &found) {
            match state {
                "lost" => tracing::warn!(
                    worker,
                    "a worker is lost; its tasks start on others after their tolerance"
                ),
                "quarantined" => {
                    tracing::warn!(
                        worker,
                        "a worker is quarantined, by an operator or after failures; it gets no tasks for a while"
                    )
                }
                _ => tracing::info!(worker, "a worker is back"),
            }
        }
        known = found;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_names_lost_quarantined_and_recovered_workers() {
        let workers = |states: [&'static str; 5]| -> Workers {
            (0..).zip(states).map(|(id, state)| (WorkerId(id), (format!("w{id}"), state))).collect()
        };
        let before = workers(["present", "suspect", "lost", "probation", "present"]);
        let now = workers(["suspect", "lost", "present", "present", "quarantined"]);
        assert_eq!(changes(&before, &now), [("w1", "lost"), ("w2", "present"), ("w4", "quarantined")]);
        assert!(changes(&Workers::new(), &now).is_empty());
    }
}
