//! The operator's view of a cluster, through `grey` in one of its containers.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use serde_json::Value;

use super::engine::{ADMIN, Engine, Node, Operator};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Restarts after which a node that is not ready is given up.
const MAX_FAILED_STARTS: u32 = 3;
/// How long the pull of an image may keep failing. Kubernetes tries again after 10 s.
const MAX_FAILED_PULLS: Duration = Duration::from_secs(30);
/// Begins a script that writes files.
pub const IN_SCRATCH: &str =
    r#"scratch=$(mktemp -d) && trap 'rm -r "$scratch"' EXIT && cd "$scratch" || exit 1"#;

/// Each line of a text as JSON. Other lines are left out.
pub fn rows(text: &str) -> Vec<Value> {
    text.lines().filter_map(|line| serde_json::from_str(line).ok()).collect()
}

pub fn text<'a>(value: &'a Value, key: &str) -> &'a str {
    value[key].as_str().unwrap_or_default()
}

/// Polls until something is there. Errors of single polls are expected while nodes restart; the last one is reported.
pub fn wait_for<T>(
    name: &str,
    limit: Duration,
    mut poll: impl FnMut() -> Result<Option<T>, String>,
) -> Result<T, String> {
    let begun = Instant::now();
    loop {
        let found = poll();
        match found {
            Ok(Some(found)) => return Ok(found),
            Ok(None) if begun.elapsed() < limit => {}
            Err(_) if begun.elapsed() < limit => {}
            Ok(None) => return Err(format!("{name}: not within {} s", limit.as_secs())),
            Err(error) => return Err(format!("{name}: not within {} s: {error}", limit.as_secs())),
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Refuses words that a shell would not take as they are. Nodes choose their names themselves.
fn check_words(words: &str) -> Result<(), String> {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || " -_.,:=/".contains(letter);
    match words.chars().all(is_plain) {
        true => Ok(()),
        false => Err(format!("`{}` has characters that a shell interprets", words.escape_debug())),
    }
}

/// Runs `grey` as the operator. While servers elect a leader, `grey` cannot reach the cluster and exits with 4. Then the
/// command runs again, at most 5 times.
pub fn grey(engine: &dyn Operator, arguments: &str) -> Result<String, String> {
    check_words(arguments)?;
    engine.operate(&format!(
        "for pause in 1 2 4 8 0; do
  grey-operate --quiet {arguments} && exit
  code=$?
  [ $code = 4 ] || exit $code
  sleep $pause
done
echo 'no leader has answered 5 calls of: grey {arguments}' >&2
exit 4"
    ))
}

/// Runs `grey` once and briefly, for a rollback, which must go on when the new version has stopped the cluster.
pub fn try_grey(engine: &dyn Operator, arguments: &str) -> Option<Vec<Value>> {
    check_words(arguments).ok()?;
    // A server that has just lost its address costs the client 3 s.
    let said = engine.operate(&format!("timeout 10 grey-operate --quiet {arguments} -o jsonl"));
    said.ok().map(|text| rows(&text))
}

pub fn members(engine: &dyn Operator) -> Result<Vec<Value>, String> {
    grey(engine, "node list -o jsonl").map(|text| rows(&text))
}

/// The name of the server that leads.
pub fn leader(engine: &dyn Operator) -> Result<Option<String>, String> {
    let members = members(engine)?;
    Ok(members.iter().find(|member| member["leads"] == true).map(|member| text(member, "name").to_owned()))
}

/// The feature level in force, and the newest one that all servers understand.
pub fn levels(engine: &dyn Operator) -> Result<(u64, u64), String> {
    let status = rows(&grey(engine, "cluster status -o jsonl")?);
    let level = |key: &str| status.first().and_then(|status| status[key].as_u64());
    level("feature_level")
        .zip(level("understood_by_all"))
        .ok_or_else(|| "the cluster does not tell its feature level".to_owned())
}

pub fn is_listed(members: &[Value], name: &str) -> bool {
    members.iter().any(|member| text(member, "name") == name)
}

/// Removes a server from the cluster, unless it has left already. Afterwards no majority counts on its disk.
pub fn remove_server(engine: &dyn Operator, server: &str, limit: Duration) -> Result<(), String> {
    wait_for(&format!("{server} leaves the cluster"), limit, || {
        if !is_listed(&members(engine)?, server) {
            return Ok(Some(()));
        }
        grey(engine, &format!("node remove {server}"))?;
        Ok((!is_listed(&members(engine)?, server)).then_some(()))
    })
}

/// Whether the cluster works with a node: a worker is present, or a server has all entries.
pub fn is_member(members: &[Value], name: &str) -> bool {
    members.iter().any(|member| {
        text(member, "name") == name
            && (member["presence"] == "present"
                || member["leads"] == true
                || member["replication"]["state"] == "in_step")
    })
}

/// Fails unless all nodes are ready and work in the cluster.
fn check_working(engine: &dyn Engine, nodes: &[Node]) -> Result<(), String> {
    if let Some(node) = nodes.iter().find(|node| !node.is_ready) {
        return Err(format!("{} is not ready", node.name));
    }
    let members = members(engine)?;
    match nodes.iter().find(|node| node.set != ADMIN && !is_member(&members, &node.name)) {
        Some(node) => Err(format!("{} does not work in the cluster", node.name)),
        None => Ok(()),
    }
}

/// Waits until a set has its size, at least so many of its nodes have a version, and all of them work in the cluster.
pub fn settle(
    engine: &dyn Engine,
    set: &str,
    size: u32,
    version: &str,
    updated: u32,
    limit: Duration,
) -> Result<(), String> {
    let name = format!("{set} with {updated} of {size} node(s) of version {version}");
    let mut first_failed_pull = None;
    wait_for(&name, limit, || {
        let nodes = engine.nodes_of(set)?;
        let new: Vec<&Node> = nodes.iter().filter(|node| node.version == version).collect();
        for node in new.iter().filter(|node| !node.is_ready) {
            let Node { name, restarts, .. } = node;
            if *restarts >= MAX_FAILED_STARTS {
                return Ok(Some(Err(format!("{name} has restarted {restarts} times and is not ready"))));
            }
            if let Some(image) = &node.missing_image
                && first_failed_pull.get_or_insert_with(Instant::now).elapsed() > MAX_FAILED_PULLS
            {
                return Ok(Some(Err(format!("{name} cannot pull the image {image}"))));
            }
        }
        if nodes.len() != size as usize || new.len() < updated as usize {
            return Err(format!("it has {} of {}", new.len(), nodes.len()));
        }
        check_working(engine, &nodes).map(|()| Some(Ok(())))
    })?
}

/// Cordons the workers of deleted pods. One that was just starting can miss its signal, and would take tasks until
/// Kubernetes kills it.
pub fn cordon_ending(engine: &dyn Engine, limit: Duration) -> Result<(), String> {
    wait_for("the workers of deleted pods are cordoned", limit, || {
        let (mut ending, mut open) = (engine.ending()?, members(engine)?);
        open.retain(|member| member["presence"] == "present" && member["cordoned"] != true);
        ending.retain(|name| is_listed(&open, name));
        if !ending.is_empty() {
            grey(engine, &format!("node cordon {}", ending.join(" ")))?;
        }
        Ok(Some(()))
    })
}

/// Checks that sets run a version and nothing else. Somebody may have changed a set since its step.
pub fn confirm(engine: &dyn Engine, sets: &[&str], version: &str, limit: Duration) -> Result<(), String> {
    for set in sets {
        let now = engine.existing(set)?;
        if now.version != version {
            return Err(format!("something else has given {set} the version {}", now.version));
        }
        settle(engine, set, now.size, version, now.size, limit)?;
    }
    cordon_ending(engine, limit)?;
    // Servers and workers have different images, of which one may have got the tag by mistake.
    let (nodes, members) = (engine.nodes()?, members(engine)?);
    let is_new = |name: &str| nodes.iter().any(|node| node.name == name && sets.contains(&node.set.as_str()));
    let new = members.iter().filter(|member| is_new(text(member, "name")));
    let reported: BTreeSet<&str> = new.filter_map(|member| member["version"].as_str()).collect();
    match Vec::from_iter(reported).as_slice() {
        several @ [_, _, ..] => Err(format!("the images of {version} hold Grey {}", several.join(" and "))),
        one => {
            println!("the nodes of {version} report Grey {}", one.concat());
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_nodes_cannot_become_commands() {
        assert_eq!(check_words("node remove grey-server-0.a_b"), Ok(()));
        for name in ["a;b", "$(a)", "`a`", "a\nb", "a|b", "a>b", "a&b", "'a'", "\"a", "a*", "~", "\\", "ä"] {
            assert!(check_words(name).is_err(), "{name}");
        }
    }
}
