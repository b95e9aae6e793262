//! The port to the software that runs containers. A *set* is a number of equal nodes: a StatefulSet,
//! Deployment or DaemonSet of Kubernetes. Unit tests keep sets in memory.

use std::process::Command;

/// The servers of an environment, which are the blue ones in staging, and the green ones.
pub const SERVERS: &str = "grey-server";
pub const GREEN_SERVERS: &str = "grey-server-green";
/// The workers, those that try a new version in production, and the green ones of staging.
pub const WORKERS: &str = "grey-worker";
pub const CANARY: &str = "grey-worker-canary";
pub const GREEN_WORKERS: &str = "grey-worker-green";
/// The workers on edge nodes.
pub const EDGE: &str = "grey-edge";
/// The pod for the operator's commands. It has a version, but is no member of the cluster.
pub const ADMIN: &str = "grey-admin";

/// Notes on sets: the version before the last update; the feature level that it understands; the size before a canary
/// took some of the workers' places; and the role of a colour in staging.
pub const PREVIOUS_VERSION: &str = "grey/previous-version";
pub const PREVIOUS_LEVEL: &str = "grey/previous-level";
pub const WHOLE_SIZE: &str = "grey/whole-size";
pub const ROLE: &str = "grey/role";
/// The version whose rollout or rollback has begun and not ended.
pub const UNFINISHED: &str = "grey/unfinished";
/// The feature level that the last rollout put in force, for a rollback while no server answers.
pub const RAISED_LEVEL: &str = "grey/raised-level";
/// Roles of colours: the one that runs the tasks, the one that did so before it, and one that is being removed. A colour
/// that joins has none.
pub const ACTIVE: &str = "active";
pub const EARLIER: &str = "earlier";
pub const LEAVING: &str = "leaving";

/// Exit status of a server whose state differs from that of the others.
pub const DIVERGED_STATUS: i64 = 3;

/// A node as the engine sees it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Node {
    pub name: String,
    pub set: String,
    /// The tag of its image.
    pub version: String,
    pub is_ready: bool,
    pub restarts: u32,
    /// Exit status of its last process that ended.
    pub last_exit: Option<i64>,
    /// An image of it that cannot be pulled.
    pub missing_image: Option<String>,
}

impl Node {
    pub fn is_server(&self) -> bool {
        self.set == SERVERS || self.set == GREEN_SERVERS
    }

    pub fn is_worker(&self) -> bool {
        !self.is_server() && self.set != ADMIN
    }

    /// Whether it is a server that does not start with the state on its disk.
    pub fn refuses_its_state(&self) -> bool {
        self.is_server() && !self.is_ready && self.last_exit == Some(DIVERGED_STATUS)
    }
}

/// The disk with which a server starts again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Disk {
    Kept,
    Empty,
}

/// A set's version and size, as they are asked for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Set {
    pub version: String,
    pub size: u32,
}

/// A container where `grey-operate` reaches a cluster.
pub trait Operator: Sync {
    /// Runs a script of `sh` there, and returns its standard output.
    fn operate(&self, script: &str) -> Result<String, String>;
}

/// Changes return before the nodes are ready.
pub trait Engine: Operator {
    /// All nodes, without those that are ending.
    fn nodes(&self) -> Result<Vec<Node>, String>;
    /// The names of the nodes that have been told to exit, and have not yet.
    fn ending(&self) -> Result<Vec<String>, String>;
    fn set(&self, set: &str) -> Result<Option<Set>, String>;
    /// Creates a set like another one, of a version. Its servers join as spares. Its workers have the label
    /// `track=TRACK`.
    fn copy(&self, from: &str, to: &str, version: &str, size: u32, track: &str) -> Result<(), String>;
    /// From now on, servers of a copied set join with a vote, as one must that replaces a lost one.
    fn join_as_voters(&self, set: &str) -> Result<(), String>;
    /// Drains workers that are too many.
    fn resize(&self, set: &str, size: u32) -> Result<(), String>;
    /// Replaces nodes by those of another version: all, or the servers from a number on.
    fn update(&self, set: &str, version: &str, from: u32) -> Result<(), String>;
    /// Gives servers a version for their next restart, and restarts none until the next update.
    fn prepare(&self, set: &str, version: &str) -> Result<(), String>;
    fn restart(&self, server: &str, disk: Disk) -> Result<(), String>;
    /// Removes a set with its disks. Its workers are drained.
    fn delete(&self, set: &str) -> Result<(), String>;
    /// Keeps a note with a set, as an annotation. An empty value removes it.
    fn note(&self, set: &str, key: &str, value: &str) -> Result<(), String>;
    fn noted(&self, set: &str, key: &str) -> Result<Option<String>, String>;
    /// The metrics of a worker, as text for Prometheus.
    fn metrics(&self, worker: &str) -> Result<String, String>;

    fn nodes_of(&self, set: &str) -> Result<Vec<Node>, String> {
        Ok(self.nodes()?.into_iter().filter(|node| node.set == set).collect())
    }

    fn existing(&self, set: &str) -> Result<Set, String> {
        self.set(set)?
            .ok_or_else(|| format!("there is no {set}: check the context of kubectl, and GREY_NAMESPACE"))
    }

    /// The names of a set's servers, also of those that have no pod at the moment.
    fn servers_of(&self, set: &str) -> Result<Vec<String>, String> {
        Ok((0..self.existing(set)?.size).map(|number| format!("{set}-{number}")).collect())
    }
}

/// Runs a script in a container, and returns its standard output. An error has what the script says, without its text.
pub fn answer_of(command: &mut Command) -> Result<String, String> {
    let ran =
        command.output().map_err(|error| format!("{:?} does not run: {error}", command.get_program()))?;
    if ran.status.success() {
        return Ok(String::from_utf8_lossy(&ran.stdout).trim().to_owned());
    }
    let said = String::from_utf8_lossy(&ran.stderr);
    Err(format!("a command of the operator ended with {}: {}", ran.status, said.trim()))
}

/// The tag of an image, or the digest of one without a tag.
pub fn tag_of(image: &str) -> &str {
    let (named, digest) = image.split_once('@').map_or((image, ""), |(named, digest)| (named, digest));
    match named.rsplit_once(':') {
        // A colon before a slash belongs to the port of the registry.
        Some((_, tag)) if !tag.contains('/') => tag,
        _ => digest,
    }
}

/// The same image with another tag.
pub fn with_tag(image: &str, tag: &str) -> String {
    let named = image.split_once('@').map_or(image, |(named, _)| named);
    let name = match named.rsplit_once(':') {
        Some((name, old)) if !old.contains('/') => name,
        _ => named,
    };
    format!("{name}:{tag}")
}

/// Whether a text can be the tag of an image. Anything else could change a command or a manifest.
pub fn is_tag(text: &str) -> bool {
    let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "_.-".contains(letter);
    (1..=128).contains(&text.len()) && text.chars().all(is_allowed) && !text.starts_with(['.', '-'])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tags_are_found_and_replaced_behind_ports_and_digests() {
        for (image, tag, changed) in [
            ("grey:0.1.0", "0.1.0", "grey:2"),
            ("registry.example.com:5000/grey", "", "registry.example.com:5000/grey:2"),
            ("registry.example.com:5000/grey:a@sha256:ab", "a", "registry.example.com:5000/grey:2"),
            ("grey@sha256:ab", "sha256:ab", "grey:2"),
        ] {
            assert_eq!((tag_of(image), with_tag(image, "2")), (tag, changed.to_owned()), "{image}");
        }
        assert!(is_tag("0.2.0-rc_1") && is_tag("3f2a9c0b"));
        for text in ["", "-x", ".x", "a b", "a;b", "a/b", "ä", &"x".repeat(129)] {
            assert!(!is_tag(text), "{text}");
        }
    }
}
