//! Ranges of IP addresses, and the addresses that lead to this machine or to a private network.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

/// A range of addresses, such as `10.1.0.0/16`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AddressRange {
    first: IpAddr,
    /// The number of leading bits that all of its addresses share.
    length: u8,
}

/// The bits of an address, from the highest place of 128 on.
fn bits(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => u128::from(address.to_bits()) << 96,
        IpAddr::V6(address) => address.to_bits(),
    }
}

impl AddressRange {
    const fn v4(a: u8, b: u8, c: u8, d: u8, length: u8) -> AddressRange {
        AddressRange { first: IpAddr::V4(Ipv4Addr::new(a, b, c, d)), length }
    }

    const fn v6(first: [u16; 8], length: u8) -> AddressRange {
        let [a, b, c, d, e, f, g, h] = first;
        AddressRange { first: IpAddr::V6(Ipv6Addr::new(a, b, c, d, e, f, g, h)), length }
    }

    /// The range with these first address and length; `None` if other addresses of the range come before.
    pub fn new(first: IpAddr, length: u8) -> Option<AddressRange> {
        let most = if first.is_ipv4() { 32 } else { 128 };
        let is_first = bits(first).checked_shl(u32::from(length)).unwrap_or(0) == 0;
        (length <= most && is_first).then_some(AddressRange { first, length })
    }

    pub fn parts(self) -> (IpAddr, u8) {
        (self.first, self.length)
    }

    pub fn contains(self, address: IpAddr) -> bool {
        let differ = bits(self.first) ^ bits(address);
        let is_within = differ.checked_shr(128 - u32::from(self.length)).unwrap_or(0) == 0;
        self.first.is_ipv4() == address.is_ipv4() && is_within
    }
}

impl fmt::Display for AddressRange {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}/{}", self.first, self.length)
    }
}

impl FromStr for AddressRange {
    type Err = String;

    /// Reads a range. An address without a length is a range of its own.
    fn from_str(text: &str) -> Result<AddressRange, String> {
        let shown: String = text.chars().take(64).collect();
        let wrong = |reason: &str| format!("`{shown}` is not a range of addresses: {reason}");
        let (address, length) = text.split_once('/').unwrap_or((text, ""));
        let first: IpAddr = address.parse().map_err(|_| wrong("write it as 10.1.0.0/16 or fd00:1::/32"))?;
        let most = if first.is_ipv4() { 32 } else { 128 };
        let length = match length {
            "" if !text.contains('/') => most,
            length => length
                .parse()
                .ok()
                .filter(|length| *length <= most)
                .ok_or_else(|| wrong(&format!("the number after `/` must be from 0 to {most}")))?,
        };
        AddressRange::new(first, length).ok_or_else(|| {
            let mask = u128::MAX.checked_shl(128 - u32::from(length)).unwrap_or(0);
            let begin = bits(first) & mask;
            let begin = match first {
                IpAddr::V4(_) => IpAddr::V4(Ipv4Addr::from_bits(u32::try_from(begin >> 96).unwrap_or(0))),
                IpAddr::V6(_) => IpAddr::V6(Ipv6Addr::from_bits(begin)),
            };
            wrong(&format!("it begins at another address; write {begin}/{length}, or {first} for 1 address"))
        })
    }
}

/// Addresses that no operator can allow: they lead to the machine itself, to its neighbours without a router, or to
/// services that trust whoever asks on this machine.
const NEVER: &[AddressRange] = &[
    // "This network": 0.0.0.0 means the machine itself.
    AddressRange::v4(0, 0, 0, 0, 8),
    AddressRange::v4(127, 0, 0, 0, 8),
    // Link-local, with the metadata services of most clouds.
    AddressRange::v4(169, 254, 0, 0, 16),
    // Multicast, reserved addresses, and the broadcast address.
    AddressRange::v4(224, 0, 0, 0, 3),
    // Services for machines of Alibaba Cloud, Azure and Oracle Cloud.
    AddressRange::v4(100, 100, 100, 200, 32),
    AddressRange::v4(168, 63, 129, 16, 32),
    AddressRange::v4(192, 0, 0, 192, 32),
    // The unspecified address, loopback, and the former form of embedded addresses.
    AddressRange::v6([0, 0, 0, 0, 0, 0, 0, 0], 96),
    AddressRange::v6([0xfe80, 0, 0, 0, 0, 0, 0, 0], 10),
    AddressRange::v6([0xfec0, 0, 0, 0, 0, 0, 0, 0], 10),
    AddressRange::v6([0xff00, 0, 0, 0, 0, 0, 0, 0], 8),
    // Metadata services of AWS and Google Cloud.
    AddressRange::v6([0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254], 128),
    AddressRange::v6([0xfd20, 0xce, 0, 0, 0, 0, 0, 0x254], 128),
];

/// Addresses that are not public. An operator can allow them.
const PRIVATE: &[AddressRange] = &[
    AddressRange::v4(10, 0, 0, 0, 8),
    AddressRange::v4(100, 64, 0, 0, 10),
    AddressRange::v4(172, 16, 0, 0, 12),
    AddressRange::v4(192, 0, 0, 0, 24),
    AddressRange::v4(192, 0, 2, 0, 24),
    AddressRange::v4(192, 88, 99, 0, 24),
    AddressRange::v4(192, 168, 0, 0, 16),
    AddressRange::v4(198, 18, 0, 0, 15),
    AddressRange::v4(198, 51, 100, 0, 24),
    AddressRange::v4(203, 0, 113, 0, 24),
    // Protocols of the IETF, such as Teredo, and documentation.
    AddressRange::v6([0x2001, 0, 0, 0, 0, 0, 0, 0], 23),
    AddressRange::v6([0x2001, 0xdb8, 0, 0, 0, 0, 0, 0], 32),
    AddressRange::v6([0x3fff, 0, 0, 0, 0, 0, 0, 0], 20),
];

/// All public addresses of version 6.
const PUBLIC_V6: AddressRange = AddressRange::v6([0x2000, 0, 0, 0, 0, 0, 0, 0], 3);
/// Addresses of version 6 that stand for one of version 4, which begins at this bit.
const EMBEDDING: &[(AddressRange, u32)] = &[
    (AddressRange::v6([0, 0, 0, 0, 0, 0xffff, 0, 0], 96), 96),
    (AddressRange::v6([0x64, 0xff9b, 0, 0, 0, 0, 0, 0], 96), 96),
    (AddressRange::v6([0x2002, 0, 0, 0, 0, 0, 0, 0], 16), 16),
];

/// The address that packets to `address` finally reach.
pub fn meant(address: IpAddr) -> IpAddr {
    let embedding = EMBEDDING.iter().find(|(range, _)| range.contains(address));
    embedding.map_or(address, |(_, begin)| {
        let after = bits(address).checked_shl(*begin).unwrap_or(0);
        IpAddr::V4(Ipv4Addr::from_bits(u32::try_from(after >> 96).unwrap_or(0)))
    })
}

/// Whether an address leads to this machine, to its neighbours without a router, or to a service that trusts whoever asks
/// on this machine.
pub fn is_machine_local(address: IpAddr) -> bool {
    let address = meant(address);
    NEVER.iter().any(|range| range.contains(address))
}

/// Whether an address is one of the internet, and of no private or reserved network.
pub fn is_public(address: IpAddr) -> bool {
    let address = meant(address);
    let is_reserved = NEVER.iter().chain(PRIVATE).any(|range| range.contains(address));
    !is_reserved && (address.is_ipv4() || PUBLIC_V6.contains(address))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_read_as_people_write_them() {
        for (text, shown) in [
            ("10.1.0.0/16", "10.1.0.0/16"),
            ("10.1.2.3", "10.1.2.3/32"),
            ("0.0.0.0/0", "0.0.0.0/0"),
            ("fd00:1::/32", "fd00:1::/32"),
            ("::1", "::1/128"),
        ] {
            assert_eq!(text.parse::<AddressRange>().unwrap().to_string(), shown);
        }
        for (text, advice) in [
            ("10.1.2.3/16", "write 10.1.0.0/16, or 10.1.2.3 for 1 address"),
            ("fd00::1/64", "write fd00::/64"),
            ("10.0.0.0/33", "from 0 to 32"),
            ("10.0.0.0/", "from 0 to 32"),
            ("10.0.0.0/-1", "from 0 to 32"),
            ("intranet", "write it as 10.1.0.0/16"),
            ("", "write it as 10.1.0.0/16"),
        ] {
            let error = text.parse::<AddressRange>().unwrap_err();
            assert!(error.contains(advice), "{error}");
        }
    }
}
