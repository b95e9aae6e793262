//! Keeps the snapshot of a broken connection open, with the pieces that may have been lost, so that its receiver can
//! continue at any of them. Writing it a second time would yield other bytes, because history expires meanwhile.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt};
use grey_node::node_client::MAX_PATIENCE;
use grey_node::spawn::spawn_future;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::mpsc::Receiver;
use tokio_stream::wrappers::ReceiverStream;

/// More than the window and the buffers of a connection hold.
const KEPT_BYTES: u64 = 32 << 20;
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// The receiving server, and its number for the transfer.
type Key = (u64, u64);
type Content = BoxStream<'static, io::Result<Bytes>>;

struct Replay {
    writer: Receiver<io::Result<Bytes>>,
    /// The latest pieces, each with its offset.
    kept: VecDeque<(u64, Bytes)>,
    end: u64,
}

type SharedReplay = Arc<tokio::sync::Mutex<Replay>>;

impl Replay {
    async fn piece_at(&mut self, offset: u64) -> io::Result<Option<Bytes>> {
        while offset == self.end {
            let Some(piece) = self.writer.recv().await.transpose()? else { return Ok(None) };
            self.kept.retain(|(at, kept)| at + kept.len() as u64 + KEPT_BYTES > offset);
            self.end += piece.len() as u64;
            self.kept.push_back((offset, piece));
        }
        let found = self.kept.iter().rfind(|(at, _)| *at == offset).map(|(_, piece)| piece.clone());
        found.map(Some).ok_or_else(|| io::Error::other("this server no longer has this part of the snapshot"))
    }
}

fn content(replay: SharedReplay, offset: u64) -> Content {
    let next = |(replay, offset): (SharedReplay, u64)| async move {
        let piece = replay.lock().await.piece_at(offset).await?;
        let next = offset + piece.as_ref().map_or(0, |piece| piece.len() as u64);
        Ok(piece.map(|piece| (piece, (replay, next))))
    };
    stream::try_unfold((replay, offset), next).boxed()
}

/// The latest snapshot for each other server, with the time of its last use.
#[derive(Default)]
pub(crate) struct Replays(Mutex<BTreeMap<Key, (SharedReplay, Instant)>>);

impl Replays {
    fn all(&self) -> MutexGuard<'_, BTreeMap<Key, (SharedReplay, Instant)>> {
        self.0.lock()
    }

    /// The pieces of a new snapshot. A transfer with the number 0 cannot be continued.
    pub(crate) fn begin(self: &Arc<Self>, key: Key, writer: Receiver<io::Result<Bytes>>) -> Content {
        if key.1 == 0 {
            return ReceiverStream::new(writer).boxed();
        }
        let (replay, mut all) =
            (SharedReplay::new(Replay { writer, kept: VecDeque::new(), end: 0 }.into()), self.all());
        all.retain(|(server, _), _| *server != key.0);
        all.insert(key, (replay.clone(), Instant::now()));
        spawn_future(expire(Arc::downgrade(self), key));
        content(replay, 0)
    }

    pub(crate) fn resume(&self, key: Key, offset: u64) -> Option<Content> {
        let mut all = self.all();
        let (replay, used_at) = all.get_mut(&key)?;
        *used_at = Instant::now();
        Some(content(replay.clone(), offset))
    }
}

/// Closes a snapshot when its receiver no longer waits for it.
async fn expire(replays: Weak<Replays>, key: Key) {
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let Some(replays) = replays.upgrade() else { return };
        let mut all = replays.all();
        match all.get_mut(&key) {
            Some((replay, used_at)) if Arc::strong_count(replay) > 1 => *used_at = Instant::now(),
            Some((_, used_at)) if used_at.elapsed() < MAX_PATIENCE + POLL_INTERVAL => {}
            _ => return drop(all.remove(&key)),
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::TryStreamExt;

    use super::*;

    #[tokio::test]
    async fn snapshot_continues_at_a_recent_piece_and_only_for_its_receiver() {
        let (replays, (writer, pieces)) = (Arc::<Replays>::default(), tokio::sync::mpsc::channel(5));
        for piece in [b"a".to_vec(), vec![0; KEPT_BYTES as usize], Vec::new(), b"b".to_vec(), b"c".to_vec()] {
            writer.try_send(Ok(piece.into())).unwrap();
        }
        drop(writer);
        assert_eq!(replays.begin((2, 7), pieces).take(3).count().await, 3);
        let rest = |offset| replays.resume((2, 7), offset).unwrap().try_collect::<Vec<Bytes>>();
        assert_eq!(rest(1 + KEPT_BYTES).await.unwrap(), ["b", "c"]);
        assert!(rest(0).await.is_err() && rest(u64::MAX).await.is_err());
        assert!(replays.resume((3, 7), 1).is_none() && replays.resume((2, 8), 1).is_none());
    }
}
