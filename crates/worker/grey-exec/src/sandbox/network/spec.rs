//! The network of one attempt at the isolation level `full`: what the worker decides, and how its guard gets it.
//!
//! It follows the surroundings in a plan.

use std::io::Read;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use grey_core::{TaskNetwork, TaskSpec};
use parking_lot::Mutex;

use super::destinations::Destinations;
use crate::encoding::{put, put_length, take, take_byte, take_list, take_u32};
use crate::sandbox::spec::{Confinement, Entry, EntryContent};
use crate::sandbox::sysfs;
use grey_machine::addresses::AddressRange;

/// The addresses of a task and of its gateway. They are reserved for translators of addresses (RFC 7335), so no other
/// machine has them.
pub(crate) const TASK_V4: Ipv4Addr = Ipv4Addr::new(192, 0, 0, 2);
pub(crate) const GATEWAY_V4: Ipv4Addr = Ipv4Addr::new(192, 0, 0, 1);
/// The length of their common prefix.
pub(crate) const PREFIX_V4: u8 = 29;
/// The same for version 6: local addresses. Programs therefore prefer version 4, which more networks have.
pub(crate) const TASK_V6: Ipv6Addr = Ipv6Addr::new(0xfd67, 0x7265, 0x7900, 0, 0, 0, 0, 2);
pub(crate) const GATEWAY_V6: Ipv6Addr = Ipv6Addr::new(0xfd67, 0x7265, 0x7900, 0, 0, 0, 0, 1);
pub(crate) const PREFIX_V6: u8 = 64;
/// The addresses at which the gateway answers for the machine's resolvers. The C library asks 3 at most.
const RESOLVER_ADDRESSES: [Ipv4Addr; 3] =
    [GATEWAY_V4, Ipv4Addr::new(192, 0, 0, 3), Ipv4Addr::new(192, 0, 0, 4)];
pub(crate) const RESOLVER_PORT: u16 = 53;

pub(crate) const RESOLVER_FILE: &str = "/etc/resolv.conf";
const HOSTS_FILE: &str = "/etc/hosts";
const SOURCES_FILE: &str = "/etc/nsswitch.conf";
/// Names of ports and protocols.
const NAMES: [&str; 2] = ["/etc/protocols", "/etc/services"];
/// The most bytes of one of these files.
const FILE_BYTES: u64 = 1024 * 1024;
/// The most addresses of a cluster's nodes.
const CLUSTER_ADDRESSES: usize = 16_384;

/// The operator's rules for the network `internet`.
#[derive(Debug, Clone, Default)]
pub struct NetworkOptions {
    /// Addresses that are not public, which tasks may reach.
    pub allow: Vec<AddressRange>,
    /// Addresses that tasks may not reach.
    pub cluster: ClusterAddresses,
}

/// Addresses of the cluster's servers and workers. They can change while a worker runs, and apply to later attempts.
#[derive(Debug, Clone, Default)]
pub struct ClusterAddresses(Arc<Mutex<Vec<IpAddr>>>);

impl ClusterAddresses {
    /// Replaces the addresses.
    pub fn set(&self, mut addresses: Vec<IpAddr>) {
        addresses.sort_unstable();
        addresses.dedup();
        addresses.truncate(CLUSTER_ADDRESSES);
        *self.0.lock() = addresses;
    }

    fn get(&self) -> Vec<IpAddr> {
        self.0.lock().clone()
    }
}

/// The network of an attempt that has one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Network {
    /// The worker's own network.
    Host,
    /// A namespace of its own, with a gateway.
    Internet(Gateway),
}

/// The instructions for a gateway.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Gateway {
    pub(crate) destinations: Destinations,
    /// The resolvers of the machine.
    pub(crate) resolvers: Vec<SocketAddr>,
}

impl Gateway {
    pub(crate) fn new(options: &NetworkOptions) -> Gateway {
        let mut destinations = Destinations { allowed: options.allow.clone(), cluster: Vec::new() };
        // The other rules refuse most private addresses already.
        let nodes = options.cluster.get();
        destinations.cluster = nodes.into_iter().filter(|address| destinations.allow(*address)).collect();
        Gateway { destinations, resolvers: resolvers(&read(RESOLVER_FILE)) }
    }

    /// The task's `resolv.conf`, which names the gateway's addresses for the machine's resolvers.
    pub(crate) fn resolver_file(&self) -> String {
        let asked = RESOLVER_ADDRESSES.iter().take(self.resolvers.len());
        let lines: String = asked.map(|address| format!("nameserver {address}\n")).collect();
        lines + &other_lines(&read(RESOLVER_FILE))
    }

    /// The resolver behind an address of the gateway. The outer `None` means that the address is not the gateway's.
    pub(crate) fn resolver(&self, asked: SocketAddr) -> Option<Option<SocketAddr>> {
        let mut addresses = RESOLVER_ADDRESSES.iter();
        let position = addresses.position(|address| asked.ip() == IpAddr::V4(*address))?;
        Some(self.resolvers.get(position).copied().filter(|_| asked.port() == RESOLVER_PORT))
    }
}

impl Network {
    /// The network that a task asks for, if it is more than none.
    pub(crate) fn of(spec: &TaskSpec, options: &NetworkOptions) -> Option<Network> {
        spec.options.full_isolation?;
        match spec.network() {
            TaskNetwork::None => None,
            TaskNetwork::Internet => Some(Network::Internet(Gateway::new(options))),
            TaskNetwork::Host => Some(Network::Host),
        }
    }

    pub(crate) fn encode(&self, bytes: &mut Vec<u8>) {
        let Network::Internet(Gateway { destinations, resolvers }) = self else { return bytes.push(0) };
        bytes.push(1);
        put_length(bytes, destinations.allowed.len());
        for (first, length) in destinations.allowed.iter().map(|range| range.parts()) {
            put_address(bytes, first);
            bytes.push(length);
        }
        put_length(bytes, destinations.cluster.len());
        destinations.cluster.iter().for_each(|address| put_address(bytes, *address));
        put_length(bytes, resolvers.len());
        for resolver in resolvers {
            put_address(bytes, resolver.ip());
            bytes.extend_from_slice(&u32::from(resolver.port()).to_le_bytes());
        }
    }

    pub(crate) fn decode(rest: &mut &[u8]) -> Option<Network> {
        match take_byte(rest)? {
            0 => return Some(Network::Host),
            1 => {}
            _ => return None,
        }
        let allowed = take_list(rest, |rest| AddressRange::new(take_address(rest)?, take_byte(rest)?))?;
        let cluster = take_list(rest, take_address)?;
        let resolvers = take_list(rest, |rest| {
            Some(SocketAddr::new(take_address(rest)?, u16::try_from(take_u32(rest)?).ok()?))
        })?;
        Some(Network::Internet(Gateway { destinations: Destinations { allowed, cluster }, resolvers }))
    }

    /// Replaces the files of a task without a network that say where names come from. With the worker's network, the
    /// task also sees its interfaces.
    pub(crate) fn describe_names(&self, confinement: &mut Confinement) {
        let written = |path: &str, text: String| Entry {
            path: path.into(),
            content: EntryContent::File(text.into_bytes()),
        };
        let sources = "passwd: files\ngroup: files\nhosts: files dns\nservices: files\nprotocols: files\n";
        let mut entries = vec![written(SOURCES_FILE, sources.to_owned())];
        match self {
            Network::Host => {
                entries.push(written(RESOLVER_FILE, read(RESOLVER_FILE)));
                entries.push(written(HOSTS_FILE, read(HOSTS_FILE)));
                entries.extend(sysfs::views());
            }
            Network::Internet(gateway) => {
                entries.push(written(RESOLVER_FILE, gateway.resolver_file()));
            }
        }
        let exists = NAMES.iter().map(PathBuf::from).filter(|path| path.is_file());
        entries.extend(exists.map(|path| Entry { content: EntryContent::View(path.clone()), path }));
        confinement.entries.retain(|entry| entries.iter().all(|new| new.path != entry.path));
        confinement.entries.extend(entries);
    }
}

fn put_address(bytes: &mut Vec<u8>, address: IpAddr) {
    match address {
        IpAddr::V4(address) => put(bytes, &address.octets()),
        IpAddr::V6(address) => put(bytes, &address.octets()),
    }
}

fn take_address(rest: &mut &[u8]) -> Option<IpAddr> {
    let octets = take(rest)?;
    let v4 = || <[u8; 4]>::try_from(octets).map(IpAddr::from).ok();
    v4().or_else(|| <[u8; 16]>::try_from(octets).map(IpAddr::from).ok())
}

/// The text of a file; empty if it cannot be read.
fn read(path: &str) -> String {
    let mut bytes = Vec::new();
    let file = std::fs::File::open(Path::new(path));
    let _ = file.and_then(|file| file.take(FILE_BYTES).read_to_end(&mut bytes));
    String::from_utf8_lossy(&bytes).into_owned()
}

/// The resolvers that `resolv.conf` names. Without any, programs ask this machine.
fn resolvers(file: &str) -> Vec<SocketAddr> {
    let named = file.lines().filter_map(|line| {
        let mut words = line.split_ascii_whitespace();
        words.next().filter(|word| *word == "nameserver")?;
        words.next()?.parse::<IpAddr>().ok()
    });
    let mut found: Vec<SocketAddr> =
        named.take(RESOLVER_ADDRESSES.len()).map(|address| SocketAddr::new(address, RESOLVER_PORT)).collect();
    if found.is_empty() {
        found.push(SocketAddr::from((Ipv4Addr::LOCALHOST, RESOLVER_PORT)));
    }
    found
}

/// Search domains and options in `resolv.conf`.
fn other_lines(file: &str) -> String {
    let is_kept = |line: &&str| {
        let word = line.split_ascii_whitespace().next();
        word.is_some_and(|word| ["domain", "search", "options"].contains(&word))
    };
    file.lines().filter(is_kept).map(|line| format!("{line}\n")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn network() -> Network {
        let destinations = Destinations {
            allowed: vec!["10.1.0.0/16".parse().unwrap()],
            cluster: vec!["fd00::7".parse().unwrap()],
        };
        let resolvers = vec!["127.0.0.53:53".parse().unwrap()];
        Network::Internet(Gateway { destinations, resolvers })
    }

    #[test]
    fn network_keeps_its_form_and_refuses_parts() {
        let mut bytes = Vec::new();
        network().encode(&mut bytes);
        let expected =
            b"\x01\x01\0\0\0\x04\0\0\0\x0a\x01\0\0\x10\x01\0\0\0\x10\0\0\0\xfd\0\0\0\0\0\0\0\0\0\0\0\
            \0\0\0\x07\x01\0\0\0\x04\0\0\0\x7f\0\0\x35\x35\0\0\0";
        assert_eq!(bytes, expected);
        let mut rest = bytes.as_slice();
        assert_eq!(Network::decode(&mut rest), Some(network()));
        assert!(rest.is_empty());
        assert!((0..bytes.len()).all(|end| Network::decode(&mut &bytes[..end]).is_none()));
        let mut host = Vec::new();
        Network::Host.encode(&mut host);
        assert_eq!((host.as_slice(), Network::decode(&mut host.as_slice())), (&[0][..], Some(Network::Host)));
    }

    #[test]
    fn gateway_answers_for_as_many_resolvers_as_the_machine_has() {
        let file = "# x\nsearch a.example\nnameserver 127.0.0.53\nnameserver fe80::1%eth0\n nameserver\t10.0.0.2 \n\
                    options edns0\n";
        let found = resolvers(file);
        assert_eq!(found, ["127.0.0.53:53", "10.0.0.2:53"].map(|text| text.parse().unwrap()));
        assert_eq!(other_lines(file), "search a.example\noptions edns0\n");
        assert_eq!(resolvers(""), ["127.0.0.1:53".parse().unwrap()]);
        let gateway = Gateway { resolvers: found.clone(), ..Gateway::default() };
        let asked = |text: &str| gateway.resolver(text.parse().unwrap());
        assert_eq!(asked("192.0.0.1:53"), Some(Some(found[0])));
        assert_eq!(asked("192.0.0.3:53"), Some(Some(found[1])));
        assert_eq!(
            (asked("192.0.0.4:53"), asked("192.0.0.1:80"), asked("8.8.8.8:53")),
            (Some(None), Some(None), None)
        );
    }

    #[test]
    fn gateway_gets_the_nodes_that_the_other_rules_allow() {
        let options =
            NetworkOptions { allow: vec!["10.1.0.0/16".parse().unwrap()], ..NetworkOptions::default() };
        let nodes = ["203.0.114.7", "10.1.0.7", "10.2.0.7", "192.168.1.7", "2a00::7"];
        options.cluster.set(nodes.iter().map(|text| text.parse().unwrap()).collect());
        let destinations = Gateway::new(&options).destinations;
        let listed: Vec<String> = destinations.cluster.iter().map(ToString::to_string).collect();
        assert_eq!(listed, ["10.1.0.7", "203.0.114.7", "2a00::7"]);
        assert!(nodes.iter().all(|text| !destinations.allow(text.parse().unwrap())));
    }

    #[test]
    fn files_about_names_are_replaced() {
        let entry = |path: &str| Entry { path: path.into(), content: EntryContent::File(Vec::new()) };
        let mut confinement = Confinement {
            entries: vec![entry(SOURCES_FILE), entry("/etc/passwd")],
            ..Confinement::default()
        };
        network().describe_names(&mut confinement);
        let named =
            |path: &str| confinement.entries.iter().filter(|entry| entry.path == Path::new(path)).count();
        assert_eq!([SOURCES_FILE, RESOLVER_FILE, "/etc/passwd", HOSTS_FILE].map(named), [1, 1, 1, 0]);
    }
}
