//! The rows of a page, which the table owns or shares with an unfinished checkpoint. Sharing costs the same for any
//! number of rows. A page is copied only if it is written before the checkpoint has finished.

use core::ops::Deref;
use std::sync::Arc;

/// Neighbouring rows without gaps.
#[derive(Clone)]
pub(crate) struct PageRows<K, V> {
    /// Empty while the rows are shared.
    own: Vec<(K, V)>,
    shared: Option<Arc<Vec<(K, V)>>>,
}

impl<K, V> PageRows<K, V> {
    pub(super) const EMPTY: PageRows<K, V> = PageRows { own: Vec::new(), shared: None };

    /// Shares the present rows for reading elsewhere.
    pub(super) fn share(&mut self) -> Arc<Vec<(K, V)>> {
        let own = &mut self.own;
        self.shared.get_or_insert_with(|| Arc::new(core::mem::take(own))).clone()
    }
}

impl<K: Clone, V: Clone> PageRows<K, V> {
    /// The rows for writing. Copies them if a checkpoint still uses them.
    pub(super) fn own(&mut self) -> &mut Vec<(K, V)> {
        if let Some(shared) = self.shared.take() {
            self.own = Arc::unwrap_or_clone(shared);
        }
        &mut self.own
    }
}

impl<K, V> Deref for PageRows<K, V> {
    type Target = [(K, V)];

    fn deref(&self) -> &[(K, V)] {
        self.shared.as_ref().map_or(&self.own, |shared| shared)
    }
}

/// A page with changed rows, as it was when the checkpoint began.
pub(crate) struct ChangedPage<K, V> {
    /// The number of its first position.
    pub(super) first: u64,
    /// The positions that have rows.
    pub(super) present: u32,
    /// The positions that changed.
    pub(super) changed: u32,
    pub(super) rows: Arc<Vec<(K, V)>>,
}

impl<K, V> ChangedPage<K, V> {
    /// Calls `show` for each changed row, ascending by number. `None` marks a deleted row.
    pub(crate) fn show(&self, mut show: impl FnMut(u64, Option<&V>)) {
        let (mut rows, mut left) = (self.rows.iter(), self.present | self.changed);
        while left != 0 {
            let bit = left.trailing_zeros();
            left &= left - 1;
            let row = if self.present >> bit & 1 == 1 { rows.next() } else { None };
            if self.changed >> bit & 1 == 1 {
                show(self.first + u64::from(bit), row.map(|(_, value)| value));
            }
        }
    }
}
