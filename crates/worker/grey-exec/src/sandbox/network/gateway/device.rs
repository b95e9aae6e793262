//! The network device of the task, as the TCP stack sees it.

use std::io;
use std::os::fd::OwnedFd;

use rustix::io::Errno;
use smoltcp::phy::{self, Checksum, DeviceCapabilities, Medium};
use smoltcp::time::Instant;

/// The most bytes of a packet with TCP. Several fit into the buffer of a connection.
const TCP_MTU: usize = 16 * 1024;

pub(super) struct Device {
    packets: OwnedFd,
    /// A packet of the task for the TCP stack.
    incoming: Option<Vec<u8>>,
}

impl Device {
    pub(super) fn new(packets: OwnedFd) -> Device {
        Device { packets, incoming: None }
    }

    pub(super) fn descriptor(&self) -> &OwnedFd {
        &self.packets
    }

    /// Reads a packet of the task; `None` if there is none.
    pub(super) fn read(&self, buffer: &mut [u8]) -> io::Result<Option<usize>> {
        loop {
            match rustix::io::read(&self.packets, &mut *buffer) {
                Ok(length) => return Ok(Some(length)),
                Err(Errno::INTR) => {}
                Err(Errno::AGAIN) => return Ok(None),
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Sends a packet to the task.
    pub(super) fn write(&self, packet: &[u8]) {
        // A packet that does not fit is lost, as on any network.
        while rustix::io::write(&self.packets, packet) == Err(Errno::INTR) {}
    }

    /// Gives the TCP stack a packet, which it takes with its next step.
    pub(super) fn pass(&mut self, packet: &[u8]) {
        self.incoming = Some(packet.to_vec());
    }
}

pub(super) struct Received(Vec<u8>);

impl phy::RxToken for Received {
    fn consume<R, F: FnOnce(&[u8]) -> R>(self, take: F) -> R {
        take(&self.0)
    }
}

pub(super) struct Room<'a>(&'a Device);

impl phy::TxToken for Room<'_> {
    fn consume<R, F: FnOnce(&mut [u8]) -> R>(self, length: usize, fill: F) -> R {
        let mut packet = vec![0; length];
        let result = fill(&mut packet);
        self.0.write(&packet);
        result
    }
}

impl phy::Device for Device {
    type RxToken<'a> = Received;
    type TxToken<'a> = Room<'a>;

    fn receive(&mut self, _: Instant) -> Option<(Received, Room<'_>)> {
        let packet = self.incoming.take()?;
        Some((Received(packet), Room(self)))
    }

    fn transmit(&mut self, _: Instant) -> Option<Room<'_>> {
        Some(Room(self))
    }

    fn capabilities(&self) -> DeviceCapabilities {
        let mut capabilities = DeviceCapabilities::default();
        capabilities.medium = Medium::Ip;
        capabilities.max_transmission_unit = TCP_MTU;
        // Packets come from the kernel of this machine, which does not change them on the way.
        capabilities.checksum.ipv4 = Checksum::Tx;
        capabilities.checksum.tcp = Checksum::Tx;
        capabilities
    }
}
