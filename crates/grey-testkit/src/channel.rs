//! A gRPC connection to a server of a cluster.

use std::io;
use std::sync::Arc;

use grey_proof::Digest;
use grey_trust::{IdentityHandle, Trust, client_config};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::ServerName;
use tonic::codegen::http::Uri;
use tonic::transport::{Channel, Endpoint};
use tower::service_fn;

pub async fn connect(
    (cluster, address): (Digest, &str),
    identity: Option<&IdentityHandle>,
) -> Result<Channel, tonic::transport::Error> {
    let tls = Arc::new(client_config(&Trust::of_cluster(cluster), identity).unwrap());
    let connector = service_fn(move |uri: Uri| {
        let tls = tls.clone();
        async move {
            let host = uri.host().unwrap().to_owned();
            let stream = TcpStream::connect((host.as_str(), uri.port_u16().unwrap())).await?;
            let name = ServerName::try_from(host).map_err(io::Error::other)?;
            Ok::<_, io::Error>(TokioIo::new(TlsConnector::from(tls).connect(name, stream).await?))
        }
    });
    let uri: Uri = format!("http://{address}").parse().unwrap();
    Endpoint::from(uri).connect_with_connector(connector).await
}
