//! The condition `history_damaged`. Any thread may meet a damaged record, and a process has one history.
//! Nothing repairs it, so the condition lasts as long as the process.

use grey_disk::StoreError;
use parking_lot::{Mutex, MutexGuard};

static DAMAGE: Mutex<Option<String>> = Mutex::new(None);

/// The detail of the condition.
pub(crate) fn damage() -> MutexGuard<'static, Option<String>> {
    DAMAGE.lock()
}

/// Raises the condition if a read of history has failed because of damage.
pub(crate) fn note(error: &StoreError) {
    if matches!(error, StoreError::Damaged { .. }) {
        *damage() = Some(error.to_string());
    }
}
