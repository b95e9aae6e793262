//! A gRPC connection to a server of a cluster.

use std::io;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use grey_proof::{Digest, derive_seed};
use grey_trust::{IdentityHandle, JOIN_EXPORTER_LABEL, TlsIdentity, Trust, client_config};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::ClientConfig;
use tokio_rustls::rustls::pki_types::{ServerName, UnixTime};
use tokio_rustls::rustls::time_provider::TimeProvider;
use tonic::codegen::http::Uri;
use tonic::transport::{Channel, Endpoint};
use tower::service_fn;

/// The credentials in a node's data directory.
pub fn credentials(directory: &Path) -> IdentityHandle {
    let secret = std::fs::read_to_string(directory.join("node.key")).unwrap();
    let secret: Digest = secret.trim_end().parse().unwrap();
    let chain = std::fs::read(directory.join("tls.chain")).unwrap();
    IdentityHandle::new(&TlsIdentity::decode(derive_seed(&secret.0, "tls"), &chain).unwrap()).unwrap()
}

pub async fn connect(
    server: (Digest, &str),
    identity: Option<&IdentityHandle>,
) -> Result<Channel, tonic::transport::Error> {
    Ok(connect_to_join(server, identity).await?.0)
}

/// Also returns the secret of the connection, to which a node binds its evidence.
pub async fn connect_to_join(
    (cluster, address): (Digest, &str),
    identity: Option<&IdentityHandle>,
) -> Result<(Channel, [u8; 32]), tonic::transport::Error> {
    connect_with(client_config(&Trust::of_cluster(cluster), identity).unwrap(), address).await
}

/// Connects to a server that runs with another clock, whose certificate may have expired by this machine's.
pub async fn connect_at(
    (cluster, address): (Digest, &str),
    now: Duration,
) -> Result<Channel, tonic::transport::Error> {
    let mut tls = client_config(&Trust::of_cluster(cluster), None).unwrap();
    tls.time_provider = Arc::new(StoppedClock(now));
    Ok(connect_with(tls, address).await?.0)
}

#[derive(Debug)]
struct StoppedClock(Duration);

impl TimeProvider for StoppedClock {
    fn current_time(&self) -> Option<UnixTime> {
        Some(UnixTime::since_unix_epoch(self.0))
    }
}

async fn connect_with(
    tls: ClientConfig,
    address: &str,
) -> Result<(Channel, [u8; 32]), tonic::transport::Error> {
    let (tls, exporter) = (Arc::new(tls), Arc::new(OnceLock::new()));
    let learned = exporter.clone();
    let connector = service_fn(move |uri: Uri| {
        let (tls, learned) = (tls.clone(), learned.clone());
        async move {
            let host = uri.host().unwrap().to_owned();
            let stream = TcpStream::connect((host.as_str(), uri.port_u16().unwrap())).await?;
            let name = ServerName::try_from(host).map_err(io::Error::other)?;
            let stream = TlsConnector::from(tls).connect(name, stream).await?;
            let secret = stream.get_ref().1.export_keying_material([0; 32], JOIN_EXPORTER_LABEL, None);
            learned.get_or_init(|| secret.unwrap());
            Ok::<_, io::Error>(TokioIo::new(stream))
        }
    });
    let uri: Uri = format!("http://{address}").parse().unwrap();
    let channel = Endpoint::from(uri).connect_with_connector(connector).await?;
    Ok((channel, *exporter.get().unwrap()))
}
