//! The files of a job that is being deleted, which nobody may read by their digests afterwards.

use std::collections::BTreeSet;

use grey_api::{ErrorCode, Problem};
use grey_core::{
    AttemptResult, BlobReference, Content, DeletedFiles, JobId, JobInputs, RemovalTimes, TenantId,
};
use grey_node::blobs::item_lists;
use grey_node::spawn::spawn_blocking;
use grey_proof::Digest;
use grey_server::auth::blob_access::{Basis, OPERATORS};
use grey_server::node::StoredWork;

/// The most inputs, and the most outputs, that a deletion names. The state knows by itself which others a tenant can read.
const MAX_FILES: usize = 20_480;
/// The most lists and directories of each kind that are read.
const MAX_LISTS: usize = 256;

/// The largest files of one kind.
#[derive(Default)]
pub(super) struct Files {
    largest: BTreeSet<(u64, Digest)>,
    lists: BTreeSet<Digest>,
}

impl Files {
    fn add(&mut self, BlobReference { digest, size_bytes }: BlobReference) {
        if size_bytes > 0 && self.largest.insert((size_bytes, digest)) && self.largest.len() > MAX_FILES {
            self.largest.pop_first();
        }
    }

    pub(super) fn add_list(&mut self, list: BlobReference) {
        self.add(list);
        if self.lists.len() < MAX_LISTS {
            self.lists.insert(list.digest);
        }
    }

    pub(super) fn add_result(&mut self, result: &AttemptResult) {
        result.blobs().for_each(|(_, blob)| self.add(blob));
        for content in
            [&result.stdout, &result.stderr].into_iter().chain(result.files.iter().map(|file| &file.content))
        {
            match content {
                Content::Inline(bytes) if !bytes.is_empty() => {
                    self.add(BlobReference { digest: content.digest(), size_bytes: content.size_bytes() });
                }
                Content::Directory(directory) => self.add_list(directory.index),
                Content::Inline(_) | Content::Blob(_) => {}
            }
        }
    }

    /// Adds the files of the lists. A deletion must also work if a list has expired, or the disk is full.
    pub(super) async fn with_listed(mut self, stored: &StoredWork) -> Result<Files, Problem> {
        let mut paths = Vec::new();
        for list in core::mem::take(&mut self.lists) {
            if stored.blobs.load_own_copy(&list).await.is_err_and(|error| !error.is_absent()) {
                break;
            }
            paths.push(stored.blobs.local.path_of(&list));
        }
        let read = spawn_blocking(move || {
            paths.iter().for_each(|path| drop(item_lists::files(path, |file| self.add(file))));
            self
        });
        read.await.map_err(|error| Problem::new(ErrorCode::Internal, error.to_string()))
    }

    fn digests(self) -> Vec<Digest> {
        self.largest.into_iter().map(|(_, digest)| digest).collect()
    }
}

/// Drops the leader's claims to the files of a job, and returns the files for its deletion. Claims whose rows stay,
/// because other jobs have the same files, are learnt again.
pub(super) fn forget(
    stored: &StoredWork,
    (tenant, job): (TenantId, JobId),
    (named, inputs, mut outputs): (&JobInputs, Files, Files),
    times: RemovalTimes,
) -> DeletedFiles {
    for (digest, claim) in
        stored.claims.take(tenant, |claim| claim.basis != Basis::Row && claim.payer == Some(job))
    {
        outputs.add(BlobReference { digest, size_bytes: claim.size_bytes });
    }
    stored.claims.expire_rows(tenant);
    let (inputs, mut outputs) = (inputs.digests(), outputs.digests());
    for digest in named.blobs().map(|blob| blob.digest).chain(inputs.iter().copied()) {
        if stored.claims.get(tenant, &digest).is_some_and(|claim| claim.basis != Basis::Row) {
            stored.claims.forget(tenant, &digest);
        }
        stored.claims.forget(OPERATORS, &digest);
    }
    // An upload, or a file of another job, may only have the same content.
    let is_claimed = |owner, digest: &Digest| {
        stored
            .claims
            .get(owner, digest)
            .is_some_and(|claim| matches!(claim.basis, Basis::Pool | Basis::Memory))
    };
    outputs.retain(|digest| !is_claimed(tenant, digest) && !is_claimed(OPERATORS, digest));
    DeletedFiles { times, inputs, outputs }
}
