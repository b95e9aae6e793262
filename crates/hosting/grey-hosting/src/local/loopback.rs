//! The loopback listener of a local cluster. The background process opens it for its web page, and for tasks with
//! `api_access`.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use axum::serve::{Listener, ListenerExt};
use grey_node::attempts::messages::Opened;
use grey_node::files::secret;
use grey_proof::Digest;
use grey_server::node::Node;
use tokio::net::TcpListener;
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::task::JoinSet;

/// The file in the data directory with the listener's last port.
const PORT_FILE: &str = "loopback.port";

/// The token for the loopback interface. It stays the same for a data directory.
pub(crate) fn token(data_dir: &Path) -> Result<String, grey_node::error::NodeError> {
    Ok(Digest(secret(data_dir, "token")?).to_string())
}

/// A listener whose connections send small frames at once. Otherwise an answer of several frames waits for 40 ms.
pub(crate) fn without_delay(listener: TcpListener) -> impl Listener<Addr = SocketAddr> {
    // A connection works without it.
    listener.tap_io(|stream| drop(stream.set_nodelay(true)))
}

/// Listens on the port of the last time if it is free, so that pages that are still open work again after a restart.
async fn listen(data_dir: &Path) -> std::io::Result<TcpListener> {
    let path = data_dir.join(PORT_FILE);
    if let Ok(text) = std::fs::read_to_string(&path)
        && let Ok(port) = text.parse::<u16>()
        && let Ok(listener) = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await
    {
        return Ok(listener);
    }
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    // Without the file, the next start only gets another port.
    drop(grey_io::atomic_file::write_cached(&path, listener.local_addr()?.port().to_string().as_bytes()));
    Ok(listener)
}

/// Answers requests for the listener, and opens it at the first one. It ends with the node.
pub(crate) async fn open_on_request(
    mut requests: mpsc::Receiver<oneshot::Sender<Opened>>,
    mut opened: Option<(SocketAddr, String)>,
    (node, data_dir): (Arc<Node>, PathBuf),
    stopping: Arc<Notify>,
) -> std::io::Result<()> {
    let mut servers = JoinSet::new();
    loop {
        let reply = tokio::select! {
            request = requests.recv() => match request {
                Some(reply) => reply,
                None => break,
            },
            () = stopping.notified() => break,
        };
        if let Some(place) = &opened {
            drop(reply.send(Ok(place.clone())));
            continue;
        }
        let begun = async {
            let token = token(&data_dir).map_err(|error| error.to_string())?;
            let listener = listen(&data_dir).await;
            let listener = listener.map_err(|error| format!("no loopback port can be opened: {error}"))?;
            let address = listener.local_addr().map_err(|error| error.to_string())?;
            Ok::<_, String>((listener, address, token))
        };
        drop(reply.send(begun.await.map(|(listener, address, token)| {
            let wait = stopping.clone();
            let served =
                axum::serve(without_delay(listener), grey_http::for_loopback(node.clone(), token.clone()));
            servers.spawn(served.with_graceful_shutdown(async move { wait.notified().await }).into_future());
            opened = Some((address, token.clone()));
            (address, token)
        })));
    }
    while servers.join_next().await.is_some() {}
    Ok(())
}
