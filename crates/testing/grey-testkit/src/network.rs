//! A separate network for the nodes of a cluster: each host is a network namespace, with a cable to one bridge.
//! Faults of a cable affect packets, so that connections stall as they do between machines, without a signal to
//! either end. The bridge has a namespace of its own, too: a firewall of this machine, such as Docker's, would
//! drop its packets.

use std::fs::File;
use std::os::fd::AsFd;
use std::process::Command;
use std::sync::Mutex;

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use serde_json::Value;

use crate::machine::within;

/// Name of the bridge, and suffix of its namespace.
const BRIDGE: &str = "hub";
/// The bridge drops packets, because a sender would notice a drop by its own kernel and repeat it at once.
const FILTER: &str = "table bridge faults {
    set cuts { type ipv4_addr . ipv4_addr; }
    chain cut { type filter hook forward priority -200; ip saddr . ip daddr @cuts drop; }
    chain loss { type filter hook forward priority -100; }
}";

pub struct Network {
    /// Prefix of the names of namespaces and links. It differs between processes that run at the same time.
    prefix: String,
    subnet: String,
    /// In the order of their addresses.
    hosts: Mutex<Vec<String>>,
}

/// Keeps the current thread on a host until it is dropped. New threads and processes begin there, too.
pub struct Visit {
    home: File,
}

fn output_of(command: &mut Command) -> String {
    let ran = command.output().unwrap();
    assert!(ran.status.success(), "{command:?}: {}", String::from_utf8_lossy(&ran.stderr));
    String::from_utf8(ran.stdout).unwrap()
}

fn ip(arguments: &str) -> String {
    output_of(Command::new("ip").args(arguments.split(' ')))
}

fn move_into(namespace: &File) {
    move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network)).unwrap();
}

impl Network {
    /// A network without hosts, and without a way to this machine. `None` if this machine cannot make one.
    pub fn isolated() -> Option<Network> {
        (crate::require("network-namespaces") && crate::require("nft")).then_some(())?;
        let process = std::process::id();
        let subnet = format!("10.{}.{}", 192 + process / 256 % 32, process % 256);
        let network = Network { prefix: format!("g{process}"), subnet, hosts: Mutex::default() };
        let hub = network.namespace(BRIDGE);
        ip(&format!("netns add {hub}"));
        ip(&format!("-n {hub} link add {BRIDGE} type bridge"));
        ip(&format!("-n {hub} link set {BRIDGE} up"));
        network.nft(BRIDGE, FILTER);
        Some(network)
    }

    /// Hosts for 3 servers and 2 workers, and a cable to this machine for the operator.
    pub fn lay() -> Option<Network> {
        let network = Network::isolated()?;
        for host in ["s1", "s2", "s3", "w1", "w2"] {
            network.add_host(host);
        }
        let (Network { prefix, subnet, .. }, hub) = (&network, network.namespace(BRIDGE));
        ip(&format!("link add {prefix} type veth peer name op netns {hub}"));
        ip(&format!("-n {hub} link set op master {BRIDGE} up"));
        ip(&format!("addr add {subnet}.254/24 dev {prefix}"));
        ip(&format!("link set {prefix} up"));
        Some(network)
    }

    fn namespace(&self, host: &str) -> String {
        format!("{}{host}", self.prefix)
    }

    pub fn hosts(&self) -> Vec<String> {
        self.hosts.lock().unwrap().clone()
    }

    /// Adds a host, unless it exists.
    pub fn add_host(&self, host: &str) {
        if self.hosts().iter().any(|known| known == host) {
            return;
        }
        self.hosts.lock().unwrap().push(host.to_owned());
        let (hub, space) = (self.namespace(BRIDGE), self.namespace(host));
        ip(&format!("netns add {space}"));
        ip(&format!("-n {hub} link add name {host} type veth peer name eth0 netns {space}"));
        ip(&format!("-n {hub} link set dev {host} master {BRIDGE} up"));
        ip(&format!("-n {space} link set lo up"));
        ip(&format!("-n {space} addr add {}/24 dev eth0", self.address(host)));
        ip(&format!("-n {space} link set eth0 up"));
    }

    pub fn address(&self, host: &str) -> String {
        format!("{}.{}", self.subnet, 1 + self.hosts().iter().position(|known| known == host).unwrap())
    }

    /// The same command, to be started on a host. `ip netns exec` would hide the cgroups from it.
    pub fn enter(&self, host: &str, command: &Command) -> Command {
        within(&["nsenter", &format!("--net=/run/netns/{}", self.namespace(host))], command)
    }

    #[must_use]
    pub fn visit(&self, host: &str) -> Visit {
        let home = File::open("/proc/thread-self/ns/net").unwrap();
        move_into(&File::open(format!("/run/netns/{}", self.namespace(host))).unwrap());
        Visit { home }
    }

    /// Runs a script on a host, and returns its output.
    pub fn shell(&self, host: &str, script: &str) -> String {
        output_of(&mut self.enter(host, Command::new("sh").args(["-ec", script])))
    }

    /// Changes the packet filter of a host.
    pub fn nft(&self, host: &str, rules: &str) {
        output_of(&mut self.enter(host, Command::new("nft").arg(rules)));
    }

    /// Offers a port of a host's loopback interface at its address.
    pub fn publish(&self, host: &str, port: u16) {
        self.shell(host, "echo 1 > /proc/sys/net/ipv4/conf/eth0/route_localnet");
        let rule = format!("type nat hook prerouting priority -100; tcp dport {port} dnat to 127.0.0.1");
        self.nft(host, &format!("table ip published {{ chain ports {{ {rule}; }}; }}"));
    }

    /// Drops all packets to and from a host, until `plug_in`.
    pub fn pull_cable(&self, host: &str) {
        ip(&format!("-n {} link set dev {host} down", self.namespace(BRIDGE)));
    }

    pub fn plug_in(&self, host: &str) {
        ip(&format!("-n {} link set dev {host} up", self.namespace(BRIDGE)));
    }

    fn drop_packets(&self, from: &str, to: &str) {
        let (from, to) = (self.address(from), self.address(to));
        self.nft(BRIDGE, &format!("add element bridge faults cuts {{ {from} . {to} }}"));
    }

    /// Drops all packets between a host and some others, until `heal`.
    pub fn cut(&self, host: &str, others: &[&str]) {
        for other in others {
            self.drop_packets(host, other);
            self.drop_packets(other, host);
        }
    }

    /// Drops packets from a host to all others, until `heal`. Packets from them still arrive.
    pub fn mute(&self, host: &str) {
        self.hosts().iter().for_each(|other| self.drop_packets(host, other));
    }

    /// Drops packets of all hosts at random, in each direction, until `heal`.
    pub fn lose(&self, percent: u32) {
        let rule = format!("ether type ip numgen random mod 100 < {percent} drop");
        self.nft(BRIDGE, &format!("flush chain bridge faults loss; add rule bridge faults loss {rule}"));
    }

    pub fn heal(&self) {
        self.nft(BRIDGE, "flush set bridge faults cuts; flush chain bridge faults loss");
    }

    /// Resets each connection of a host when it has carried so many bytes.
    pub fn reset_connections_after(&self, host: &str, bytes: u64) {
        let rule = format!("priority 0; meta l4proto tcp ct bytes > {bytes} reject with tcp reset");
        let chains =
            ["input", "output"].map(|hook| format!("chain {hook} {{ type filter hook {hook} {rule}; }};"));
        self.nft(host, &format!("table ip resets {{ {} }}", chains.concat()));
    }

    /// Limits a host to so many kilobits per second each way. Packets that do not fit into a short queue are lost.
    pub fn narrow(&self, host: &str, kilobits: u32) {
        for (place, device) in [(host, "eth0"), (BRIDGE, host)] {
            let limit = format!("tbf rate {kilobits}kbit burst 64kb latency 50ms");
            self.shell(place, &format!("tc qdisc replace dev {device} root {limit}"));
        }
    }

    pub fn widen(&self, host: &str) {
        for (place, device) in [(host, "eth0"), (BRIDGE, host)] {
            self.shell(place, &format!("tc qdisc del dev {device} root"));
        }
    }

    fn counter(&self, host: &str, direction: &str) -> u64 {
        let links = ip(&format!("-n {} -json -stats link show eth0", self.namespace(host)));
        serde_json::from_str::<Value>(&links).unwrap()[0]["stats64"][direction]["bytes"].as_u64().unwrap()
    }

    pub fn sent_bytes(&self, host: &str) -> u64 {
        self.counter(host, "tx")
    }

    pub fn received_bytes(&self, host: &str) -> u64 {
        self.counter(host, "rx")
    }

    /// The processes on a host, except this one.
    pub fn processes(&self, host: &str) -> Vec<i32> {
        let (all, own) =
            (ip(&format!("netns pids {}", self.namespace(host))), std::process::id().to_string());
        let others = all.lines().filter(|process| *process != own).map(|process| process.parse().unwrap());
        // The list has `ip` itself if this thread is on that host.
        others.filter(|process| crate::is_alive(*process)).collect()
    }
}

impl Drop for Visit {
    fn drop(&mut self) {
        move_into(&self.home);
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        // Ignore errors: a part of the network may be missing. A cable disappears with its namespace.
        for name in self.hosts().iter().map(String::as_str).chain([BRIDGE]) {
            drop(Command::new("ip").args(["netns", "del", &self.namespace(name)]).output());
        }
    }
}
