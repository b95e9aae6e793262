//! A connection inside a `Relay` call. It has its own TLS, so the server in between can neither read nor change it.

use std::io;

use bytes::Bytes;
use futures_util::{FutureExt, Stream, StreamExt, stream};
use grey_proof::Digest;
use grey_wire::{NodePlaneClient, RelayPiece};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream};
use tonic::Streaming;
use tonic::transport::Channel;

use crate::spawn::spawn_future;

const BUFFER_BYTES: usize = 32 << 10;

/// Asks a server for a connection to the one with `key`.
pub(super) async fn open(mut relay: NodePlaneClient<Channel>, key: Digest) -> io::Result<DuplexStream> {
    let (near, far) = tokio::io::duplex(BUFFER_BYTES);
    let (reader, writer) = tokio::io::split(far);
    let first = RelayPiece { tls_key: Bytes::copy_from_slice(&key.0), data: Bytes::new() };
    let answer = relay.relay(stream::iter([first]).chain(read_pieces(reader))).boxed().await;
    let pieces = answer.map_err(|status| io::Error::other(status.message().to_owned()))?.into_inner();
    spawn_future(async move {
        write_pieces(pieces, writer).await;
        drop(relay);
    });
    Ok(near)
}

/// The bytes of a connection, until it ends or fails.
pub fn read_pieces(reader: impl AsyncRead + Unpin + Send) -> impl Stream<Item = RelayPiece> + Send {
    stream::unfold((reader, vec![0; BUFFER_BYTES]), |(mut reader, mut buffer)| async move {
        let count = reader.read(&mut buffer).await.ok().filter(|count| *count > 0)?;
        let piece = RelayPiece { tls_key: Bytes::new(), data: Bytes::copy_from_slice(buffer.get(..count)?) };
        Some((piece, (reader, buffer)))
    })
}

/// Writes pieces to a connection until either side ends. The TLS inside reports an early end.
pub async fn write_pieces(mut pieces: Streaming<RelayPiece>, mut writer: impl AsyncWrite + Unpin) {
    while let Ok(Some(piece)) = pieces.message().await {
        if writer.write_all(&piece.data).await.is_err() {
            break;
        }
    }
    drop(writer.shutdown().await);
}
