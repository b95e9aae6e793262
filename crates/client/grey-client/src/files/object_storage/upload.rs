//! The upload of an object. The library's writer leaves the parts of a failed one on the server, which bills them.

use std::sync::Arc;

use bytes::Bytes;
use object_store::path::Path;
use object_store::{Error, MultipartUpload, ObjectStore, ObjectStoreExt, PutPayloadMut};
use tokio::task::JoinSet;

/// Parts of an upload that are sent at once.
const PARTS_IN_FLIGHT: usize = 2;

/// The parts of an object.
pub(super) struct Parts {
    store: Arc<dyn ObjectStore>,
    path: Path,
    /// Some servers demand this same size of all parts but the last.
    part_bytes: usize,
    buffer: PutPayloadMut,
    /// `None` while the object fits into 1 part.
    multipart: Option<Box<dyn MultipartUpload>>,
    sending: JoinSet<Result<(), Error>>,
}

impl Parts {
    pub(super) fn new(store: Arc<dyn ObjectStore>, path: Path, part_bytes: usize) -> Parts {
        Parts {
            store,
            path,
            part_bytes,
            buffer: PutPayloadMut::new(),
            multipart: None,
            sending: JoinSet::new(),
        }
    }

    pub(super) async fn put(&mut self, mut piece: Bytes) -> Result<(), Error> {
        loop {
            let room_bytes = self.part_bytes.saturating_sub(self.buffer.content_length());
            if piece.len() <= room_bytes {
                self.buffer.push(piece);
                return Ok(());
            }
            self.buffer.push(piece.split_to(room_bytes));
            self.send_part().await?;
        }
    }

    async fn send_part(&mut self) -> Result<(), Error> {
        self.wait_until_in_flight(PARTS_IN_FLIGHT - 1).await?;
        let multipart = match &mut self.multipart {
            Some(multipart) => multipart,
            none => none.insert(self.store.put_multipart(&self.path).await?),
        };
        self.sending.spawn(multipart.put_part(std::mem::take(&mut self.buffer).freeze()));
        Ok(())
    }

    async fn wait_until_in_flight(&mut self, parts: usize) -> Result<(), Error> {
        while self.sending.len() > parts
            && let Some(sent) = self.sending.join_next().await
        {
            sent??;
        }
        Ok(())
    }

    pub(super) async fn finish(&mut self) -> Result<(), Error> {
        if self.multipart.is_some() {
            self.send_part().await?;
            self.wait_until_in_flight(0).await?;
        }
        match &mut self.multipart {
            Some(multipart) => multipart.complete().await.map(drop),
            None => self.store.put(&self.path, std::mem::take(&mut self.buffer).freeze()).await.map(drop),
        }
    }

    /// Removes the parts from the server. The user reads the error that came before, and none of this.
    pub(super) async fn abandon(&mut self) {
        self.sending.shutdown().await;
        if let Some(multipart) = &mut self.multipart {
            drop(multipart.abort().await);
        }
    }
}
