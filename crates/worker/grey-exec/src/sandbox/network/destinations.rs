//! The addresses that a task with the network `internet` may reach.

use std::net::IpAddr;

use grey_machine::addresses::{AddressRange, is_machine_local, is_public, meant};

/// The rules of a gateway.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Destinations {
    /// Ranges of addresses that are not public, which the operator allows.
    pub(crate) allowed: Vec<AddressRange>,
    /// Addresses of the cluster's servers and workers.
    pub(crate) cluster: Vec<IpAddr>,
}

impl Destinations {
    /// Whether tasks may reach an address. The caller checks that it is not an address of this machine.
    pub(crate) fn allow(&self, address: IpAddr) -> bool {
        let address = meant(address);
        if is_machine_local(address) || self.cluster.iter().any(|server| meant(*server) == address) {
            return false;
        }
        is_public(address) || self.allowed.iter().any(|range| range.contains(address))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    #[test]
    fn only_public_addresses_are_allowed_without_a_rule() {
        let destinations = Destinations { allowed: Vec::new(), cluster: vec![address("1.2.3.4")] };
        for (text, expected) in [
            ("8.8.8.8", true),
            ("1.2.3.5", true),
            ("1.2.3.4", false),
            ("::ffff:1.2.3.4", false),
            ("0.0.0.0", false),
            ("0.1.2.3", false),
            ("127.0.0.1", false),
            ("127.255.255.254", false),
            ("169.254.169.254", false),
            ("169.253.255.255", true),
            ("169.255.0.0", true),
            ("224.0.0.1", false),
            ("223.255.255.255", true),
            ("240.0.0.1", false),
            ("255.255.255.255", false),
            ("10.0.0.1", false),
            ("11.0.0.1", true),
            ("100.63.255.255", true),
            ("100.64.0.1", false),
            ("100.127.255.255", false),
            ("100.128.0.0", true),
            ("100.100.100.200", false),
            ("168.63.129.16", false),
            ("168.63.129.17", true),
            ("172.15.255.255", true),
            ("172.16.0.1", false),
            ("172.31.255.255", false),
            ("172.32.0.0", true),
            ("192.0.0.1", false),
            ("192.0.0.192", false),
            ("192.168.1.1", false),
            ("198.18.0.1", false),
            ("198.20.0.0", true),
            ("203.0.113.9", false),
            ("::", false),
            ("::1", false),
            ("::127.0.0.1", false),
            ("::ffff:127.0.0.1", false),
            ("::ffff:8.8.8.8", true),
            ("64:ff9b::169.254.169.254", false),
            ("64:ff9b::8.8.8.8", true),
            ("2002:7f00:1::", false),
            ("2002:808:808::1", true),
            ("2001:0:1::", false),
            ("2001:db8::1", false),
            ("2606:4700::1111", true),
            ("2a00::1", true),
            ("3fff::1", false),
            ("4000::1", false),
            ("fd00::1", false),
            ("fd00:ec2::254", false),
            ("fe80::1", false),
            ("ff02::1", false),
        ] {
            assert_eq!(destinations.allow(address(text)), expected, "{text}");
        }
    }

    #[test]
    fn a_rule_allows_private_addresses_and_no_others() {
        let allowed = ["0.0.0.0/0", "::/0"].map(|text| text.parse().unwrap()).to_vec();
        let all = Destinations { allowed, cluster: vec![address("10.0.0.7"), address("fd00::7")] };
        for text in ["10.0.0.1", "192.168.1.1", "198.51.100.2", "fd00::1", "2001:db8::1", "8.8.8.8"] {
            assert!(all.allow(address(text)), "{text}");
        }
        for text in [
            "10.0.0.7",
            "fd00::7",
            "127.0.0.1",
            "169.254.169.254",
            "100.100.100.200",
            "fd00:ec2::254",
            "fe80::1",
            "::1",
            "::ffff:169.254.169.254",
            "224.0.0.1",
        ] {
            assert!(!all.allow(address(text)), "{text}");
        }
        let one = Destinations { allowed: vec!["10.1.0.0/16".parse().unwrap()], cluster: Vec::new() };
        assert!(one.allow(address("10.1.255.1")) && !one.allow(address("10.2.0.1")));
        // A rule for version 4 does not cover the same bits of version 6.
        assert!(!one.allow(address("a01::1")));
    }
}
