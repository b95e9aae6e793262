//! How a guard enters the network of its task.

use std::fs::OpenOptions;
use std::io;
use std::net::IpAddr;
use std::os::fd::OwnedFd;
use std::os::unix::fs::OpenOptionsExt;

use grey_core::UnixUser;
use rustix::thread::{LinkNameSpaceType, UnshareFlags};

use super::gateway::{self, DEVICE_MTU, Started};
use super::loopback;
use super::netlink::Netlink;
use super::spec::{Gateway, Network, PREFIX_V4, PREFIX_V6, TASK_V4, TASK_V6};
use crate::cgroup::handles::CgroupHandles;
use crate::os::namespace_file::NamespaceFile;
use crate::os::system::{self, SingleThread};

/// The file that creates network devices for programs.
const DEVICES: &str = "/dev/net/tun";
/// The task's device in its namespace.
const DEVICE: &str = "grey0";

/// Enters the network namespace of a task. `cgroups` are those of its cgroups. Returns its gateway, if it
/// has one.
pub(crate) fn enter(
    thread: &SingleThread,
    user: Option<UnixUser>,
    network: Option<&Network>,
    prepared: Option<&NamespaceFile>,
    cgroups: &CgroupHandles,
) -> io::Result<Option<Started>> {
    match (network, prepared) {
        (Some(Network::Host), _) => Ok(None),
        (Some(Network::Internet(gateway)), _) => connect(thread, user, gateway, cgroups).map(Some),
        (None, Some(file)) => file.enter(LinkNameSpaceType::Network).map(|()| None),
        (None, None) => {
            system::unshare(thread, UnshareFlags::NEWNET).and_then(|()| loopback::turn_on()).map(|()| None)
        }
    }
}

/// Opens the file that creates network devices.
pub(crate) fn open_devices() -> io::Result<OwnedFd> {
    let flags = rustix::fs::OFlags::NONBLOCK.bits().cast_signed();
    Ok(OpenOptions::new().read(true).write(true).custom_flags(flags).open(DEVICES)?.into())
}

/// Creates a network namespace whose only way out is a gateway, which stays in this one.
fn connect(
    thread: &SingleThread,
    user: Option<UnixUser>,
    plan: &Gateway,
    cgroups: &CgroupHandles,
) -> io::Result<Started> {
    let gateway = gateway::start(thread, user, plan, cgroups)?;
    system::unshare(thread, UnshareFlags::NEWNET)?;
    // The device belongs to the namespace in which the file was opened.
    let packets = open_devices()?;
    system::create_network_device(&packets, DEVICE)?;
    loopback::turn_on()?;
    let netlink = Netlink::open()?;
    let device = netlink.device(DEVICE)?;
    netlink.turn_on(device, Some(DEVICE_MTU))?;
    netlink.add_address(device, IpAddr::V4(TASK_V4), PREFIX_V4)?;
    netlink.add_default_route(device, IpAddr::V4(TASK_V4))?;
    // Some systems have no version 6. A task then reaches addresses of version 4 only.
    let _ = netlink
        .add_address(device, IpAddr::V6(TASK_V6), PREFIX_V6)
        .and_then(|()| netlink.add_default_route(device, IpAddr::V6(TASK_V6)));
    gateway.hand_over(&packets).map(|()| gateway)
}
