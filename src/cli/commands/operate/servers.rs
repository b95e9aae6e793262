//! Replication state of servers in words, for `grey node list`, `grey cluster status` and `grey doctor`.

use grey_api::{ClusterStatus, CopyStatus, ReplicationStatus, ServerStatus, losses_in_words};
use grey_client::clock::wall_ms;
use grey_client::harmless;

/// Replication state of a server in words.
pub fn keeps_up(replication: Option<&ReplicationStatus>) -> String {
    let Some(found) = replication else { return "follows".to_owned() };
    let disk = if found.disk_full { ", disk full" } else { "" };
    format!("{}{disk}", replicates(found))
}

/// The progress of a server that does not have all files.
pub fn copying(files: &CopyStatus) -> Option<String> {
    match files.lacking {
        _ if files.complete => None,
        0 => Some("looking for its files".to_owned()),
        lacking => Some(format!("lacks {lacking} of {} files", files.needed.max(lacking))),
    }
}

/// The servers that still fetch files, and the number of servers that the files can lose.
pub fn files_in_words(status: &ClusterStatus) -> Option<String> {
    let copies = status.servers.iter().filter_map(|server| Some((&server.name, server.replication.files?)));
    let copies = Vec::from_iter(copies);
    let late =
        copies.iter().filter_map(|(name, files)| Some(format!("{}: {}", harmless(name), copying(files)?)));
    let mut parts = Vec::from_iter(late);
    if parts.is_empty() {
        parts.push(format!("complete on {} of {} servers", copies.len(), status.servers.len()));
    }
    parts.push(match status.file_losses_tolerated {
        None | Some(0) => "the loss of 1 more server can lose files".to_owned(),
        Some(tolerated) => format!("they survive the loss of {tolerated} more server(s)"),
    });
    (!copies.is_empty()).then(|| parts.join("; "))
}

fn replicates(found: &ReplicationStatus) -> String {
    let state = match found.state.as_str() {
        "leads" => return "leads".to_owned(),
        "in_step" if found.spare => return "spare".to_owned(),
        "in_step" => return "follows".to_owned(),
        "snapshot" => "catching up by a snapshot".to_owned(),
        other => harmless(other),
    };
    let spare = if found.spare { "spare, " } else { "" };
    format!("{spare}{state}{}", found.lag_in_words(wall_ms()))
}

fn is_troubled(server: &ServerStatus) -> bool {
    !matches!(server.replication.state.as_str(), "leads" | "in_step")
}

/// One line per server that catches up or leaves, then the spares and the number of losses that the cluster tolerates.
pub fn in_lines(status: &ClusterStatus) -> Vec<String> {
    let catching_up = status.servers.iter().filter(|server| server.replication.state == "snapshot");
    let mut lines: Vec<String> = catching_up
        .map(|server| format!("{} is {}", harmless(&server.name), replicates(&server.replication)))
        .collect();
    let leaving = status.servers.iter().filter(|server| server.leaving);
    lines.extend(leaving.map(|server| {
        stalled_removal(server, &status.servers)
            .unwrap_or_else(|| format!("{} is leaving", harmless(&server.name)))
    }));
    lines.extend(spares(&status.servers));
    lines.extend(status.losses_tolerated.map(losses_in_words));
    lines
}

/// The words for a voter that cannot leave yet, because the other voters that answer would be no majority.
pub fn stalled_removal(removed: &ServerStatus, servers: &[ServerStatus]) -> Option<String> {
    let is_lost = |server: &&ServerStatus| server.replication.state == "lost";
    let others = servers.iter().filter(|server| server.server != removed.server && server.replication.votes);
    let (lost, answering): (Vec<_>, Vec<_>) = others.partition(is_lost);
    let is_stalled = removed.replication.votes && !is_lost(&removed) && lost.len() >= answering.len().max(1);
    is_stalled.then(|| {
        let lost: Vec<String> = lost.iter().map(|server| harmless(&server.name)).collect();
        let (name, lost) = (harmless(&removed.name), lost.join(" or "));
        format!("{name} leaves once {lost} is back or removed, because the others would not be a majority")
    })
}

/// The spares, and whether one can replace a lost server.
fn spares(servers: &[ServerStatus]) -> Option<String> {
    let ready = servers.iter().filter(|server| server.replication.spare && !is_troubled(server));
    let ready: Vec<String> = ready.map(|server| harmless(&server.name)).collect();
    let is_lost = |server: &ServerStatus| server.replication.votes && server.replication.state == "lost";
    match (ready.as_slice(), servers.iter().any(is_lost)) {
        ([], false) => None,
        ([], true) => Some("no spare server can replace a lost server".to_owned()),
        (ready, false) => Some(format!("spare: {}", ready.join(", "))),
        (ready, true) => Some(format!("spare: {}, for a server that stays lost", ready.join(", "))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lagging_server_shows_duration_and_missing_entries() {
        let found = |state: &str, for_ms: u64, behind_entries: u64| {
            let since_ms = Some(wall_ms() - for_ms);
            keeps_up(Some(&ReplicationStatus {
                state: state.to_owned(),
                since_ms,
                behind_entries,
                votes: true,
                spare: false,
                disk_full: false,
                files: None,
            }))
        };
        assert_eq!(found("in_step", 5_000, 3), "follows");
        assert_eq!(found("lost", 60_500, 12), "lost for 60 s, 12 entries behind");
        assert_eq!(found("lost", 600_500, 0), "lost for 10 min");
        assert_eq!(found("behind", 8_000_000, 9), "behind for 2 h, 9 entries behind");
        assert_eq!(found("snapshot", 200_000_000, 9), "catching up by a snapshot for 2 d, 9 entries behind");
        let spare = |state: &str| ReplicationStatus {
            state: state.to_owned(),
            since_ms: None,
            behind_entries: 0,
            votes: false,
            spare: true,
            disk_full: false,
            files: None,
        };
        assert_eq!(keeps_up(Some(&spare("in_step"))), "spare");
        assert_eq!(keeps_up(Some(&spare("lost"))), "spare, lost");
        assert_eq!(keeps_up(None), "follows", "a server of before says nothing of it");
    }
}
