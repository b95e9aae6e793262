//! A separate network for the nodes of a cluster: each is in a network namespace, with a cable to one bridge.
//! Faults of a cable affect packets, so that connections stall as they do between machines, without a signal to
//! either end. The bridge has a namespace of its own, too: a firewall of this machine, such as Docker's, would
//! drop its packets.

use std::collections::BTreeMap;
use std::process::Command;

use crate::machine::within;

/// The nodes there is room for, and the last byte of each one's address.
const NODES: [(&str, u8); 5] = [("s1", 1), ("s2", 2), ("s3", 3), ("w1", 11), ("w2", 12)];
/// Name of the operator's cable, and the last byte of the operator's address.
const OPERATOR: (&str, u8) = ("op", 254);
/// Name of the bridge, and suffix of its namespace.
const BRIDGE: &str = "hub";

pub struct Network {
    /// Prefix of the names of namespaces and links. It differs between tests that run at the same time.
    prefix: String,
    subnet: String,
}

fn ip(arguments: &str) -> Result<(), String> {
    let ran = Command::new("ip").args(arguments.split(' ')).output().map_err(|error| error.to_string())?;
    if ran.status.success() {
        return Ok(());
    }
    Err(format!("ip {arguments}: {}", String::from_utf8_lossy(&ran.stderr)))
}

impl Network {
    /// Creates the network. `None` without the capability `network-namespaces`.
    pub fn lay() -> Option<Network> {
        crate::require("network-namespaces").then_some(())?;
        let process = std::process::id();
        let (prefix, subnet) =
            (format!("g{process}"), format!("10.{}.{}", 192 + process / 256 % 32, process % 256));
        let network = Network { prefix, subnet };
        network.connect().unwrap();
        Some(network)
    }

    fn connect(&self) -> Result<(), String> {
        let Network { prefix, subnet } = self;
        let hub = format!("{prefix}{BRIDGE}");
        ip(&format!("netns add {hub}"))?;
        ip(&format!("-n {hub} link add {BRIDGE} type bridge"))?;
        ip(&format!("-n {hub} link set {BRIDGE} up"))?;
        let plug = |node: &str| {
            ip(&format!("-n {hub} link set {node} master {BRIDGE}"))?;
            ip(&format!("-n {hub} link set {node} up"))
        };
        for (node, byte) in NODES {
            let space = format!("{prefix}{node}");
            ip(&format!("netns add {space}"))?;
            ip(&format!("-n {hub} link add {node} type veth peer name eth0 netns {space}"))?;
            plug(node)?;
            ip(&format!("-n {space} link set lo up"))?;
            ip(&format!("-n {space} addr add {subnet}.{byte}/24 dev eth0"))?;
            ip(&format!("-n {space} link set eth0 up"))?;
        }
        let (node, byte) = OPERATOR;
        ip(&format!("link add {prefix} type veth peer name {node} netns {hub}"))?;
        plug(node)?;
        ip(&format!("addr add {subnet}.{byte}/24 dev {prefix}"))?;
        ip(&format!("link set {prefix} up"))
    }

    pub fn address(&self, node: &str) -> String {
        let bytes: BTreeMap<&str, u8> = NODES.into();
        format!("{}.{}", self.subnet, bytes[node])
    }

    /// The same command, to be started on the machine of a node.
    pub fn enter(&self, node: &str, command: &Command) -> Command {
        within(&["ip", "netns", "exec", &format!("{}{node}", self.prefix)], command)
    }

    /// Drops all packets to and from a node, until `plug_in`.
    pub fn pull_cable(&self, node: &str) {
        ip(&format!("-n {}{BRIDGE} link set {node} down", self.prefix)).unwrap();
    }

    pub fn plug_in(&self, node: &str) {
        ip(&format!("-n {}{BRIDGE} link set {node} up", self.prefix)).unwrap();
    }

    fn for_others(&self, node: &str, what: &str) {
        for (other, _) in NODES.into_iter().filter(|(other, _)| *other != node) {
            ip(&format!("-n {}{node} route {what} blackhole {}/32", self.prefix, self.address(other)))
                .unwrap();
        }
    }

    /// Drops packets from a node to other nodes. Packets from them still arrive.
    pub fn mute(&self, node: &str) {
        self.for_others(node, "add");
    }

    pub fn unmute(&self, node: &str) {
        self.for_others(node, "del");
    }

    fn shape(&self, node: &str, what: &str) {
        let arguments = format!("netns exec {}{node} tc qdisc {what} dev eth0 root", self.prefix);
        ip(&arguments).unwrap();
    }

    /// Limits a node to so many kilobits per second. Packets that do not fit into a short queue are lost.
    pub fn narrow(&self, node: &str, kilobits: u32) {
        let arguments = format!(
            "netns exec {}{node} tc qdisc add dev eth0 root tbf rate {kilobits}kbit burst 16kb latency 50ms",
            self.prefix
        );
        ip(&arguments).unwrap();
    }

    pub fn widen(&self, node: &str) {
        self.shape(node, "del");
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        // Ignore errors: a part of the network may be missing. A cable disappears with its namespace.
        for name in NODES.map(|(node, _)| node).into_iter().chain([BRIDGE]) {
            drop(ip(&format!("netns del {}{name}", self.prefix)));
        }
    }
}
