//! Socket options and secrets that both ends of a connection share.

use std::os::fd::AsFd;
use std::time::Duration;

use axum::http::Uri;
use grey_trust::JOIN_EXPORTER_LABEL;
use tokio::net::TcpStream;

/// The interval of pings on an idle connection, and the timeout for their answer.
pub const KEEP_ALIVE: Duration = Duration::from_secs(2);
/// How long sent data may stay unacknowledged before the system closes a connection, in milliseconds. Otherwise, a
/// connection that waits for its next retransmission would stay silent after a partition has healed, for as long again.
const UNACKNOWLEDGED_MS: u32 = 4_000;

/// Sets the socket options of a connection.
pub fn prepare(stream: &TcpStream) -> std::io::Result<()> {
    grey_api::tcp::tune(stream)?;
    rustix::net::sockopt::set_tcp_user_timeout(stream.as_fd(), UNACKNOWLEDGED_MS)?;
    Ok(())
}

/// Opens a TCP connection to a server's host and port.
pub async fn open_socket(address: &str) -> std::io::Result<TcpStream> {
    let (host, port) = host_and_port(address)?;
    let stream = grey_api::tcp::connect(&host, port).await?;
    prepare(&stream).map(|()| stream)
}

pub(super) fn uri_of(address: &str) -> std::io::Result<Uri> {
    format!("http://{address}").parse().map_err(std::io::Error::other)
}

pub(super) fn host_and_port(address: &str) -> std::io::Result<(String, u16)> {
    let uri = uri_of(address)?;
    let host = uri.host().unwrap_or_default().trim_start_matches('[').trim_end_matches(']');
    Ok((host.to_owned(), uri.port_u16().unwrap_or(grey_api::DEFAULT_PORT)))
}

/// The secret of a connection that a join is bound to.
pub fn exporter<Data>(
    connection: &tokio_rustls::rustls::ConnectionCommon<Data>,
) -> std::io::Result<[u8; 32]> {
    let exported = connection.export_keying_material([0; 32], JOIN_EXPORTER_LABEL, None);
    exported.map_err(std::io::Error::other)
}
