//! Copies that a read has found damaged. They stay in the bucket, because the fault may be on the way from it, and it has
//! no second copy. Until one reads well, clients send its file again, and readers prefer other copies.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::{TryStreamExt, future};
use grey_api::health::Condition;
use parking_lot::{Mutex, MutexGuard};

use super::{BlobCopy, Bucket};
use crate::spawn::spawn_future;
use crate::troubles::{Raised, Troubles};

/// The most copies that are remembered. A later read finds the others again.
const MAX_DAMAGED: usize = 1_024;
/// The pause before a copy is read again doubles, because it may be large.
const FIRST_PAUSE: Duration = Duration::from_secs(2);
const MAX_PAUSE: Duration = Duration::from_secs(6 * 3_600);

#[derive(Default)]
pub(super) struct Damage {
    /// The operator learns of a copy after its second bad read.
    copies: Mutex<BTreeMap<BlobCopy, Option<Raised>>>,
    troubles: OnceLock<Troubles>,
}

impl Damage {
    fn copies(&self) -> MutexGuard<'_, BTreeMap<BlobCopy, Option<Raised>>> {
        self.copies.lock()
    }

    pub(super) fn has(&self, copy: &BlobCopy) -> bool {
        self.copies().contains_key(copy)
    }

    pub(super) fn forget(&self, copy: &BlobCopy) {
        self.copies().remove(copy);
    }
}

impl Bucket {
    pub(crate) fn report_damage_to(&self, troubles: &Troubles) {
        self.damage.troubles.get_or_init(|| troubles.clone());
    }

    pub(super) fn note_damage(self: &Arc<Bucket>, copy: BlobCopy) {
        tracing::warn!(blob = %copy.digest, copy = copy.name(), "the bucket has returned a damaged copy");
        self.note_size(copy.digest, None);
        let mut copies = self.damage.copies();
        if let Some(raised) = copies.get_mut(&copy) {
            let detail = format!("the bucket returns a damaged copy of {} ({})", copy.digest, copy.name());
            *raised = self
                .damage
                .troubles
                .get()
                .map(|troubles| troubles.raise(Condition::FilesDamaged, None, detail));
        } else if copies.len() < MAX_DAMAGED {
            copies.insert(copy, None);
            spawn_future(self.clone().read_again(copy));
        }
    }

    /// Reads a copy until it is good or gone. Another server may have replaced or removed it.
    async fn read_again(self: Arc<Bucket>, copy: BlobCopy) {
        let mut pause = FIRST_PAUSE;
        while self.damage.has(&copy) {
            tokio::time::sleep(pause).await;
            pause = (2 * pause).min(MAX_PAUSE);
            match self.is_whole(&copy).await {
                // The reader notes the outcome.
                Ok(true) => drop(self.reader(copy, 0).try_for_each(|_| future::ok(())).await),
                Ok(false) => self.damage.forget(&copy),
                Err(_) => {}
            }
        }
    }
}
