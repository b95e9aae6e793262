//! Jobs with their records and files, whether they still run or have finished.

use std::sync::Arc;

use grey_api::Problem;
use grey_node::attempts::items::ItemLists;
use grey_node::blobs::Blobs;

use super::live_state::LiveState;
use crate::audit::AuditRecords;
use crate::auth::blob_access::BlobAccess;
use crate::auth::shown_outputs::ShownOutputs;
use crate::history::records::Records;
use crate::retention::RetentionState;
use crate::samples::RunningSeries;
use crate::threads::DiskRoom;

/// The data that a server keeps. A task moves from the state into history, so a reader needs both.
pub struct StoredWork {
    pub live: Arc<LiveState>,
    pub records: Records,
    pub audit: AuditRecords,
    pub blobs: Arc<Blobs>,
    pub claims: Arc<BlobAccess>,
    pub(crate) shown: ShownOutputs,
    pub retention: Arc<RetentionState>,
    pub items: Arc<ItemLists>,
    pub samples: Arc<RunningSeries>,
    pub disk: Arc<DiskRoom>,
}

impl StoredWork {
    /// Whether the disk has room for new work.
    pub fn must_have_room(&self) -> Result<(), Problem> {
        self.disk.refusal().map_or(Ok(()), Err)
    }
}
