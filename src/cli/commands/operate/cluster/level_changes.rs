//! The changes for the users of a cluster when `grey cluster upgrade` raises its feature level.

use grey_api::{Client, ClusterStatus, calls};
use serde::Serialize;

use grey_client::error::Error;
use grey_client::harmless;

/// The feature level from which tasks are separated.
const SAFETY_LEVEL: u16 = 38;

/// One change, with its remedy.
#[derive(Debug, Serialize)]
pub struct Change {
    /// The feature level that brings it.
    feature_level: u16,
    message: String,
}

fn names<'a>(names: impl Iterator<Item = &'a String>) -> String {
    names.map(|name| harmless(name)).collect::<Vec<_>>().join(", ")
}

/// `ruled` are the tenants with a network rule of their own.
fn of_safety_level(status: &ClusterStatus, ruled: &str) -> Vec<String> {
    let mut changes = vec![
        "New tasks of people who are neither operators nor mapped users are separated. They no longer see the home \
         or the /tmp of the worker's account, and cannot write with its rights. Map people whose jobs need that with \
         `grey user map`, or grant them a writable mount at the isolation level `full`. Jobs that were submitted \
         before keep their rights."
            .to_owned(),
        "Only its owner and the administrators can change or enter a job or a schedule, and only its owner can enter a \
         task with secret variables. `grey tenant ownership NAME off` undoes the first."
            .to_owned(),
        "Each token becomes a person of its own. It keeps the earlier jobs of its name, and starts with an empty \
         download cache. Create further tokens of a person with `grey token create --same-as`."
            .to_owned(),
    ];
    let unable =
        names(status.workers.iter().filter(|worker| !worker.takes_separated).map(|worker| &worker.name));
    if !unable.is_empty() {
        changes.push(format!(
            "These workers will get no such tasks: {unable}. Upgrade them and drain them once, run them as root or with \
             user namespaces, or set `trusted_submitters = true` for them."
        ));
    }
    let mut rules = Vec::new();
    if is_rule(status.widest_network.as_deref()) {
        rules.push("the cluster".to_owned());
    }
    if !ruled.is_empty() {
        rules.push(format!("the tenants {ruled}"));
    }
    if !rules.is_empty() {
        changes.push(format!(
            "The network rules of {} also hold below the isolation level `full`, and refuse gangs and `api_access`. \
             The rule `host` lifts them.",
            rules.join(" and of ")
        ));
    }
    changes
}

fn is_rule(widest_network: Option<&str>) -> bool {
    widest_network.is_some_and(|network| network != "host")
}

/// The changes between the level in force and the newest one that all servers understand.
pub async fn list(client: &Client) -> Result<Vec<Change>, Error> {
    let status = client.call(calls::get_cluster()).await?;
    if status.feature_level >= SAFETY_LEVEL || status.understood_by_all < SAFETY_LEVEL {
        return Ok(Vec::new());
    }
    let tenants = client.call(calls::list_tenants()).await?.tenants;
    let ruled = tenants.iter().filter(|tenant| is_rule(tenant.widest_network.as_deref()));
    let messages = of_safety_level(&status, &names(ruled.map(|tenant| &tenant.name)));
    Ok(messages.into_iter().map(|message| Change { feature_level: SAFETY_LEVEL, message }).collect())
}

pub fn text(changes: &[Change]) -> String {
    let Some(first) = changes.first() else { return "no behaviour changes\n".to_owned() };
    let mut text = format!("feature level {} changes this cluster:\n", first.feature_level);
    for change in changes {
        text.push_str(&format!("- {}\n", change.message));
    }
    text
}
