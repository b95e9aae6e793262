//! Tells a local cluster that has stopped about a task that it must not start again.

use std::fs::File;
use std::io::{self, Write};

use grey_api::{ABANDONED_FILE, Address, Client};

/// The cluster cancels the task when it starts, before its worker does.
pub fn abandon(client: &Client, task: &str) -> io::Result<()> {
    let Address::Unix(socket) = client.address() else { return Err(io::ErrorKind::Unsupported.into()) };
    let mut file = File::options().create(true).append(true).open(socket.with_file_name(ABANDONED_FILE))?;
    file.write_all(format!("{task}\n").as_bytes())?;
    file.sync_all()
}
