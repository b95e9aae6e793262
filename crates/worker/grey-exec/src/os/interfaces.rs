//! The network interfaces of this machine.
#![allow(unsafe_code, reason = "rustix has no getifaddrs")]

use std::ffi::CStr;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, ToSocketAddrs, UdpSocket};

/// The name of the interface that has this address.
pub(crate) fn with_address(wanted: IpAddr) -> Option<String> {
    let mut first = std::ptr::null_mut();
    // SAFETY: the call only writes the pointer.
    if unsafe { libc::getifaddrs(&raw mut first) } != 0 {
        return None;
    }
    // SAFETY: entries and their names are valid until the list is freed, and the name is copied before that.
    unsafe {
        let mut entries = std::iter::successors(first.as_ref(), |entry| entry.ifa_next.as_ref());
        let found = entries.find(|entry| ip_address(entry.ifa_addr) == Some(wanted.to_canonical()));
        let name = found.map(|entry| CStr::from_ptr(entry.ifa_name).to_string_lossy().into_owned());
        libc::freeifaddrs(first);
        name
    }
}

/// # Safety
/// `address` is null, or points to the whole structure of its family.
unsafe fn ip_address(address: *const libc::sockaddr) -> Option<IpAddr> {
    // SAFETY: the caller guarantees the size.
    unsafe {
        match i32::from(address.as_ref()?.sa_family) {
            libc::AF_INET => Some(
                address.cast::<libc::sockaddr_in>().read_unaligned().sin_addr.s_addr.to_ne_bytes().into(),
            ),
            libc::AF_INET6 => {
                Some(address.cast::<libc::sockaddr_in6>().read_unaligned().sin6_addr.s6_addr.into())
            }
            _ => None,
        }
    }
}

/// The name of the interface from whose address this machine would reach a host. Nothing is sent to that host.
pub(crate) fn towards(host: &str, port: u16) -> Option<String> {
    (host, port).to_socket_addrs().ok()?.find_map(|peer| {
        let any: IpAddr =
            if peer.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
        let socket = UdpSocket::bind((any, 0)).ok()?;
        socket.connect(peer).ok()?;
        with_address(socket.local_addr().ok()?.ip())
    })
}
