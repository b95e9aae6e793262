//! Writes the packs and the index of a data set that the server puts together itself.

use grey_api::Problem;
use grey_core::{BlobReference, DirectoryReference, TenantId};
use grey_directory::{Builder, Kind, Summary};
use grey_node::clock::wall_ms;
use grey_replica::Replica;
use grey_request::{refuse, rejected};

use super::Files;
use crate::node::StoredWork;
use crate::problems::content_refused;
use crate::submission::outputs;

/// A directory whose entries arrive in the order of a walk.
pub(super) struct Packing<'a> {
    stored: &'a StoredWork,
    tenant: TenantId,
    builder: Builder,
    /// The blobs that its index will list.
    blobs: Vec<BlobReference>,
    /// The size of the written blobs for which the tenant does not pay yet.
    new_bytes: u64,
}

impl<'a> Packing<'a> {
    pub(super) fn new(stored: &'a StoredWork, tenant: TenantId) -> Packing<'a> {
        Packing { stored, tenant, builder: Builder::default(), blobs: Vec::new(), new_bytes: 0 }
    }

    pub(super) async fn add(&mut self, path: &[u8], kind: Kind<'_>) -> Result<(), Problem> {
        let added = self.builder.add(path, kind);
        added.map_err(|error| refuse("path", format!("the files cannot be a data set: {error}")))?;
        if let Kind::Named { blob, .. } = kind {
            self.blobs.push(blob);
        }
        self.store_completed().await
    }

    async fn store_completed(&mut self) -> Result<(), Problem> {
        for (blob, bytes) in self.builder.take_blobs() {
            self.store(blob, &bytes).await?;
            self.blobs.push(blob);
        }
        Ok(())
    }

    /// Stores a blob, unless the tenant's quota has no room for it beside the earlier ones.
    pub(super) async fn store(&mut self, blob: BlobReference, bytes: &[u8]) -> Result<(), Problem> {
        let tenant = self.tenant;
        let earlier_bytes = self.new_bytes;
        let check = move |replica: &Replica| {
            if replica.state().has_input(tenant, blob.digest) {
                return Ok(earlier_bytes);
            }
            let new_bytes = earlier_bytes.saturating_add(blob.size_bytes);
            replica.state().check_upload(tenant, new_bytes, wall_ms()).map(|()| new_bytes)
        };
        let checked = self.stored.live.control.read_local(check).await?;
        self.new_bytes = checked.map_err(|rejection| rejected(&rejection))?;
        // A request that is repeated after its timeout finds the first packs. Only a bucket is sure to have spread them.
        if self.stored.blobs.is_disk_a_cache() {
            let found = self.stored.blobs.retain_until(&blob.digest, self.stored.retention.promised_until());
            if found.await.map_err(content_refused)?.is_some() {
                return Ok(());
            }
        }
        outputs::store(self.stored, &blob.digest, bytes).await
    }

    pub(super) async fn finish(mut self) -> Result<Files, Problem> {
        let (Summary { digest, files, size_bytes }, index) = self.builder.finish();
        self.store_completed().await?;
        self.blobs.retain(|blob| *blob != index);
        let directory = DirectoryReference { digest, files, size_bytes, index };
        Ok(Files { directory, file: None, blobs: self.blobs })
    }
}
