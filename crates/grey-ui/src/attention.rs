//! Facts about a cluster that an operator should know first.

use grey_api::{ClusterStatus, NodeStatus, losses_in_words};

use crate::text::{count, duration, grey, now_ms, number};

/// Names that one line lists.
const NAMES_SHOWN: usize = 5;

/// A fact that needs attention, and the command for the next step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Attention {
    /// `bad` for a failure, `warn` for a risk, `off` for a hint.
    pub(crate) icon: &'static str,
    pub(crate) text: String,
    pub(crate) command: Option<String>,
}

fn line(icon: &'static str, text: impl Into<String>, command: &[&str]) -> Attention {
    let command = if command.is_empty() { None } else { Some(grey(command)) };
    Attention { icon, text: text.into(), command }
}

/// The first names, and the number of others.
fn names<'a>(all: impl Iterator<Item = &'a NodeStatus>) -> (u64, String) {
    let all: Vec<&str> = all.map(|node| node.name.as_str()).collect();
    let mut text = all.iter().take(NAMES_SHOWN).copied().collect::<Vec<_>>().join(", ");
    if all.len() > NAMES_SHOWN {
        text.push_str(&format!(" and {} more", all.len() - NAMES_SHOWN));
    }
    (all.len() as u64, text)
}

fn of_servers(status: &ClusterStatus, found: &mut Vec<Attention>) {
    for server in &status.servers {
        let replication = &server.replication;
        if server.refused {
            let text = format!(
                "The trust policy refuses server {}. Its certificate expires within 1 h.",
                server.name
            );
            found.push(line("bad", text, &["node", "show", &server.name]));
        }
        if replication.disk_full {
            let text = format!("The disk of server {} is full.", server.name);
            found.push(line("bad", text, &["node", "list"]));
        }
        let (icon, state) = match replication.state.as_str() {
            "lost" => ("bad", "does not answer"),
            "behind" => ("warn", "lags behind"),
            _ => continue,
        };
        let since = replication.since_ms.map(|since_ms| duration(now_ms().saturating_sub(since_ms)));
        let since = since.map(|since| format!(" for {since}")).unwrap_or_default();
        let behind = match replication.behind_entries {
            0 => String::new(),
            1 => ", 1 entry behind".to_owned(),
            entries => format!(", {} entries behind", number(entries)),
        };
        let text = format!("Server {} {state}{since}{behind}.", server.name);
        found.push(line(icon, text, &["node", "show", &server.name]));
    }
    if let Some(0) = status.losses_tolerated.filter(|_| status.voters.len() > 1) {
        let words = losses_in_words(0);
        let text = format!(
            "{}{}.",
            words.get(..1).unwrap_or_default().to_uppercase(),
            words.get(1..).unwrap_or_default()
        );
        found.push(line("warn", text, &["cluster", "status"]));
    }
}

fn of_workers(status: &ClusterStatus, nodes: &[NodeStatus], found: &mut Vec<Attention>) {
    if let Some(warning) = &status.guarantee_warning {
        found.push(line("warn", format!("Grey cannot keep all guarantees: {warning}."), &["tenant", "list"]));
    }
    if !status.workers.iter().any(|worker| worker.presence == "present") {
        let text = if status.jobs_live > 0 {
            "No worker is there, so all tasks wait."
        } else {
            "No worker is there."
        };
        let icon = if status.jobs_live > 0 { "bad" } else { "warn" };
        found.push(line(icon, text, &["cluster", "token", "--role", "worker"]));
    }
    let admitted = || nodes.iter().filter(|node| node.standing == "admitted");
    let (lost, shown) = names(admitted().filter(|node| node.presence.as_deref() == Some("lost")));
    if lost > 0 {
        found.push(line("warn", format!("{} lost: {shown}.", count(lost, "worker")), &["node", "list"]));
    }
    let is_waited_for = |node: &&NodeStatus| node.presence.as_deref() == Some("lost") && node.held > Some(0);
    let attempts: u64 = nodes.iter().filter(is_waited_for).filter_map(|node| node.held).map(u64::from).sum();
    if attempts > 0 {
        let (_, shown) = names(nodes.iter().filter(is_waited_for));
        let text = format!("The cluster waits for {} on {shown}.", count(attempts, "disconnected attempt"));
        found.push(line("warn", text, &["task", "list", "--state", "running", "-o", "wide"]));
    }
    for (health, words) in [("quarantined", "in quarantine"), ("suspect", "suspect")] {
        let is_so = |node: &&NodeStatus| {
            node.health.as_deref() == Some(health) && node.presence.as_deref() != Some("lost")
        };
        let (amount, shown) = names(admitted().filter(is_so));
        if amount > 0 {
            let text = format!("{} {words}, without new tasks: {shown}.", count(amount, "worker"));
            found.push(line("warn", text, &["node", "list"]));
        }
    }
    let (shut, shown) = names(admitted().filter(|node| !node.shut_executors.is_empty()));
    if shut > 0 {
        let text = format!("Tasks cannot be started on {}: {shown}.", count(shut, "worker"));
        found.push(line("warn", text, &["node", "list"]));
    }
    let (cordoned, shown) = names(admitted().filter(|node| node.cordoned));
    if cordoned > 0 {
        let text = format!("{} cordoned by an operator: {shown}.", count(cordoned, "worker"));
        found.push(line("off", text, &["node", "uncordon", "NAME"]));
    }
}

fn of_sampling(status: &ClusterStatus, found: &mut Vec<Attention>) {
    let Some(sampling) = &status.sampling else { return };
    if sampling.suspected > 0 {
        let text =
            format!("Other owners have outvoted the results of {}.", count(sampling.suspected, "worker"));
        found.push(line("bad", text, &["node", "checks"]));
    }
    if let Some(warning) = &sampling.warning {
        found.push(line("warn", format!("Sampling is on, but {warning}."), &["node", "checks"]));
    }
}

/// All facts about a cluster that need attention, failures first.
pub(crate) fn of(status: &ClusterStatus, nodes: &[NodeStatus]) -> Vec<Attention> {
    let mut found = Vec::new();
    if let Some(reason) = &status.refusing {
        found.push(line("bad", format!("The cluster accepts no new work: {reason}."), &["doctor"]));
    }
    if status.secrets.as_ref().is_some_and(|secrets| secrets.locked) {
        let text = "No server has the key of the secrets, so tasks with secrets wait.";
        found.push(line("bad", text, &["cluster", "status"]));
    }
    match status.pressure.as_str() {
        "critical" | "blocked" => {
            let text = format!(
                "Admission control is at the level `{}`, and clients have to slow down.",
                status.pressure
            );
            found.push(line("bad", text, &["top"]));
        }
        "warning" => found.push(line("warn", "The queues of this server fill up.", &["top"])),
        _ => {}
    }
    of_servers(status, &mut found);
    of_workers(status, nodes, &mut found);
    of_sampling(status, &mut found);
    if let Some(warning) = status.backup.as_ref().and_then(|backup| backup.warning.as_ref()) {
        found.push(line("warn", format!("Backup: {warning}."), &["cluster", "status"]));
    }
    if let Some(warning) = status.issuing_key.as_ref().and_then(|key| key.warning.as_ref()) {
        found.push(line("warn", format!("Issuing key: {warning}."), &["cluster", "rekey"]));
    }
    if status.understood_by_all > status.feature_level {
        let text = format!("Every server understands feature level {}.", status.understood_by_all);
        found.push(line("off", text, &["cluster", "upgrade"]));
    }
    if let Some(tenants) = status.unisolated_tenants {
        let text = format!("Tasks of {} may read files of other tenants.", count(tenants, "tenant"));
        found.push(line("off", text, &["cluster", "isolation", "full"]));
    }
    // A stable sort keeps the order within each kind.
    found.sort_by_key(|line| ["bad", "warn", "off"].iter().position(|icon| *icon == line.icon));
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(changes: serde_json::Value) -> ClusterStatus {
        let mut status = serde_json::json!({
            "cluster": "c", "class": "lab", "version": "0", "server": 1, "leader": 1, "term": 3, "voters": [1, 2, 3],
            "applied_index": 9, "state_hash": "", "reports": 0, "jobs_submitted": 0, "tasks_submitted": 0, "jobs_live": 2,
            "stale_placements": 0, "refused_results": 0, "pressure": "normal", "data_dir": "", "process_id": 1,
            "retention": serde_json::to_value(grey_api::RetentionStatus::default()).unwrap(),
            "workers": [{"id": "w1", "node": "", "name": "a", "sandbox": "", "presence": "present", "held": 0, "slots": 1,
                "cpu_millicores": 1, "memory_bytes": 1}],
        });
        for (name, value) in changes.as_object().unwrap() {
            status[name] = value.clone();
        }
        serde_json::from_value(status).unwrap()
    }

    #[test]
    fn healthy_cluster_needs_no_attention() {
        assert_eq!(of(&status(serde_json::json!({ "losses_tolerated": 1 })), &[]), []);
    }

    #[test]
    fn failures_come_before_risks_and_hints() {
        let server = serde_json::json!({
            "server": 2, "name": "s2", "state": "lost", "behind_entries": 1_200, "votes": true,
        });
        let changes = serde_json::json!({
            "unisolated_tenants": 2, "losses_tolerated": 0, "servers": [server], "pressure": "warning",
        });
        let found = of(&status(changes), &[]);
        let shown: Vec<&str> = found.iter().map(|line| line.text.as_str()).collect();
        assert_eq!(
            shown,
            [
                "Server s2 does not answer, 1,200 entries behind.",
                "The queues of this server fill up.",
                "The loss of 1 more server stops the cluster.",
                "Tasks of 2 tenants may read files of other tenants.",
            ]
        );
    }
}
