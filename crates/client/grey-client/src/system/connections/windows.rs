//! Windows lists the process of each socket, and a process has a user.
#![allow(unsafe_code, reason = "the standard library knows neither the table of sockets nor users")]

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::windows::io::{AsRawHandle, FromRawHandle, OwnedHandle};

use windows_sys::Win32::Foundation::{ERROR_INSUFFICIENT_BUFFER, NO_ERROR};
use windows_sys::Win32::NetworkManagement::IpHelper::{
    GetExtendedTcpTable, MIB_TCP6ROW_OWNER_PID, MIB_TCPROW_OWNER_PID, TCP_TABLE_OWNER_PID_ALL,
};
use windows_sys::Win32::Networking::WinSock::{ADDRESS_FAMILY, AF_INET, AF_INET6};
use windows_sys::Win32::Security::{GetLengthSid, GetTokenInformation, TOKEN_QUERY, TOKEN_USER, TokenUser};
use windows_sys::Win32::System::Threading::{
    OpenProcess, OpenProcessToken, PROCESS_QUERY_LIMITED_INFORMATION,
};

use super::is_same_end;

/// The table can grow between the call that tells its size and the one that reads it.
const SOCKET_TABLE_READS: usize = 8;

/// Whether the other end of a loopback connection belongs to this user.
pub fn is_own_connection(peer: SocketAddr, own: SocketAddr) -> bool {
    let user = process_of_socket(peer, own).and_then(user_of_process);
    user.is_some() && user == user_of_process(std::process::id())
}

/// The id of the process whose socket at `from` is connected to `to`.
fn process_of_socket(from: SocketAddr, to: SocketAddr) -> Option<u32> {
    let is_wanted =
        |local: SocketAddr, remote: SocketAddr| is_same_end(local, from) && is_same_end(remote, to);
    // Ports and addresses have the byte order of the network.
    let port = |number: u32| u16::from_be(number as u16);
    // SAFETY: the table of IPv4 has these rows.
    for row in unsafe { socket_table::<MIB_TCPROW_OWNER_PID>(AF_INET) } {
        let local = (Ipv4Addr::from(row.dwLocalAddr.to_ne_bytes()), port(row.dwLocalPort));
        let remote = (Ipv4Addr::from(row.dwRemoteAddr.to_ne_bytes()), port(row.dwRemotePort));
        if is_wanted(local.into(), remote.into()) {
            return Some(row.dwOwningPid);
        }
    }
    // SAFETY: the table of IPv6 has these rows.
    for row in unsafe { socket_table::<MIB_TCP6ROW_OWNER_PID>(AF_INET6) } {
        let local = (Ipv6Addr::from(row.ucLocalAddr), port(row.dwLocalPort));
        let remote = (Ipv6Addr::from(row.ucRemoteAddr), port(row.dwRemotePort));
        if is_wanted(local.into(), remote.into()) {
            return Some(row.dwOwningPid);
        }
    }
    None
}

/// The TCP sockets of all users.
///
/// # Safety
/// `Row` must be the type of the rows of this family.
unsafe fn socket_table<Row: Copy>(family: ADDRESS_FAMILY) -> Vec<Row> {
    // The first word is the number of rows. All rows have the alignment of a word.
    let mut words = vec![0_u32];
    for _ in 0..SOCKET_TABLE_READS {
        let mut size = size_of_val(words.as_slice()) as u32;
        let buffer = words.as_mut_ptr().cast();
        // SAFETY: the call writes at most `size` bytes.
        match unsafe { GetExtendedTcpTable(buffer, &mut size, 0, family.into(), TCP_TABLE_OWNER_PID_ALL, 0) }
        {
            ERROR_INSUFFICIENT_BUFFER => words.resize((size as usize).div_ceil(size_of::<u32>()), 0),
            NO_ERROR => {
                let rows = words[1..].as_ptr().cast::<Row>();
                // SAFETY: the call has written this many rows.
                return unsafe { std::slice::from_raw_parts(rows, words[0] as usize) }.to_vec();
            }
            _ => break,
        }
    }
    Vec::new()
}

/// The bytes of the security identifier. Without an administrator's rights, other users' processes do not tell it.
fn user_of_process(id: u32) -> Option<Vec<u8>> {
    // SAFETY: the call takes numbers.
    let process = unsafe { OpenProcess(PROCESS_QUERY_LIMITED_INFORMATION, 0, id) };
    if process.is_null() {
        return None;
    }
    // SAFETY: the handle is open, and has no other owner.
    let process = unsafe { OwnedHandle::from_raw_handle(process) };
    let mut token = std::ptr::null_mut();
    // SAFETY: the call writes one handle.
    if unsafe { OpenProcessToken(process.as_raw_handle(), TOKEN_QUERY, &mut token) } == 0 {
        return None;
    }
    // SAFETY: the handle is open, and has no other owner.
    let token = unsafe { OwnedHandle::from_raw_handle(token) };
    // An identifier of up to 68 bytes follows the structure.
    let mut buffer = [0_u64; 16];
    let mut size = size_of_val(&buffer) as u32;
    let start = buffer.as_mut_ptr();
    // SAFETY: the call writes at most `size` bytes, and one number.
    if unsafe { GetTokenInformation(token.as_raw_handle(), TokenUser, start.cast(), size, &mut size) } == 0 {
        return None;
    }
    // SAFETY: the buffer has the structure, which points to a valid identifier in the same buffer.
    unsafe {
        let identifier = (*start.cast::<TOKEN_USER>()).User.Sid;
        Some(std::slice::from_raw_parts(identifier.cast::<u8>(), GetLengthSid(identifier) as usize).to_vec())
    }
}
