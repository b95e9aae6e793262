//! The rows of a table that an entry changed, in the order of their first change, with a small index by number. An
//! entry accesses its changed rows many times.

use super::row_key::Numbered;

/// Up to this many rows are searched one by one. Most entries change fewer and need no index.
const LISTED_ROWS: usize = 8;

/// Rows after the changes of an entry. `None` marks a removed row.
pub(crate) struct Changed<K, V> {
    rows: Vec<(K, Option<V>)>,
    /// The positions of the rows, counted from 1, in a hash table with open addressing. 0 marks a free place. The
    /// order of the places is never used. At least half of them are free, and their number is a power of two. The
    /// index is empty up to [`LISTED_ROWS`] rows.
    places: Vec<u32>,
}

impl<K, V> Default for Changed<K, V> {
    fn default() -> Changed<K, V> {
        Changed { rows: Vec::new(), places: Vec::new() }
    }
}

/// The place at which the search for a number begins. Numbers at equal distances, such as those of equal arrays, spread
/// over all places.
fn first_place(number: u64) -> usize {
    let mixed = (number ^ number >> 32).wrapping_mul(0x9E37_79B9_7F4A_7C15);
    let mixed = (mixed ^ mixed >> 29).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    (mixed >> 32) as usize
}

impl<K: Numbered, V> Changed<K, V> {
    fn find(&self, key: K) -> Option<usize> {
        if self.places.is_empty() {
            return self.rows.iter().position(|(row, _)| *row == key);
        }
        let mut at = first_place(key.number());
        loop {
            let place = *self.places.get(at & (self.places.len() - 1))?;
            let row = (place as usize).checked_sub(1)?;
            if self.rows.get(row)?.0 == key {
                return Some(row);
            }
            at = at.wrapping_add(1);
        }
    }

    /// Adds a row to the index.
    fn note(&mut self, row: usize) {
        let Some((key, _)) = self.rows.get(row) else { return };
        let mut at = first_place(key.number());
        let last = self.places.len() - 1;
        while let Some(place) = self.places.get_mut(at & last) {
            if *place == 0 {
                // An entry has a few megabytes, so its changed rows are far fewer than `u32::MAX`.
                *place = u32::try_from(row + 1).unwrap_or(u32::MAX);
                return;
            }
            at = at.wrapping_add(1);
        }
    }

    fn add(&mut self, key: K, value: Option<V>) -> usize {
        let row = self.rows.len();
        self.rows.push((key, value));
        if row < LISTED_ROWS {
            return row;
        }
        if self.places.len() < 2 * self.rows.len() {
            self.places = vec![0; (4 * self.rows.len()).next_power_of_two()];
            (0..row).for_each(|row| self.note(row));
        }
        self.note(row);
        row
    }

    /// The changed row of a number. The inner option is `None` if the row was removed.
    pub(crate) fn get(&self, key: K) -> Option<&Option<V>> {
        self.rows.get(self.find(key)?).map(|(_, value)| value)
    }

    /// The row of a number, for writing. `row` supplies the value of an unchanged row. Nothing changes if it returns
    /// `None`.
    pub(crate) fn get_or_add(&mut self, key: K, row: impl FnOnce() -> Option<V>) -> Option<&mut Option<V>> {
        let place = match self.find(key) {
            Some(place) => place,
            None => self.add(key, Some(row()?)),
        };
        self.rows.get_mut(place).map(|(_, value)| value)
    }

    pub(crate) fn set(&mut self, key: K, value: Option<V>) {
        match self.find(key).and_then(|place| self.rows.get_mut(place)) {
            Some((_, row)) => *row = value,
            None => drop(self.add(key, value)),
        }
    }

    /// Removes the row of a number. A row that is neither changed nor in the state leaves no trace.
    pub(crate) fn remove(&mut self, key: K, is_in_state: impl FnOnce() -> bool) {
        match self.find(key).and_then(|place| self.rows.get_mut(place)) {
            Some((_, row)) => *row = None,
            None if is_in_state() => drop(self.add(key, None)),
            None => {}
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// The rows in the order of their first change.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (K, Option<&V>)> {
        self.rows.iter().map(|(key, value)| (*key, value.as_ref()))
    }

    /// The rows, ascending by number.
    pub(crate) fn into_ascending(mut self) -> impl Iterator<Item = (K, Option<V>)> {
        // Rows can be large, so only their positions are sorted.
        let mut order: Vec<(K, usize)> = self.rows.iter().map(|(key, _)| *key).zip(0..).collect();
        order.sort_unstable();
        order.into_iter().filter_map(move |(key, row)| Some((key, self.rows.get_mut(row)?.1.take())))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::model::TaskId;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn changed_rows_iterate_in_change_order_and_key_order(
            steps in proptest::collection::vec((0u64..60, 0u8..5, any::<u8>()), 0..80),
            far in any::<u64>(),
        ) {
            let mut changed = Changed::default();
            let mut model: BTreeMap<u64, Option<u8>> = BTreeMap::new();
            let mut touched = Vec::new();
            for (number, what, value) in steps {
                // Some numbers are far apart.
                let number = if number % 7 == 0 { far.wrapping_add(number) } else { number };
                prop_assert_eq!(changed.get(TaskId(number)), model.get(&number));
                if what < 3 && !model.contains_key(&number) {
                    touched.push(number);
                }
                match what {
                    0 => {
                        changed.set(TaskId(number), Some(value).filter(|value| *value > 40));
                        model.insert(number, Some(value).filter(|value| *value > 40));
                    }
                    1 => {
                        let found = changed.get_or_add(TaskId(number), || Some(value));
                        prop_assert_eq!(found.copied(), Some(*model.entry(number).or_insert(Some(value))));
                    }
                    2 => {
                        changed.remove(TaskId(number), || true);
                        model.insert(number, None);
                    }
                    3 => {
                        changed.remove(TaskId(number), || false);
                        model.entry(number).and_modify(|row| *row = None);
                    }
                    _ => {
                        let found = changed.get_or_add(TaskId(number), || None).copied();
                        prop_assert_eq!(found, model.get(&number).copied(), "nothing is added that is not there");
                    }
                }
            }
            let in_touched = touched.iter().map(|number| (TaskId(*number), model[number]));
            prop_assert!(changed.iter().map(|(key, value)| (key, value.copied())).eq(in_touched));
            prop_assert!(changed.into_ascending().map(|(key, value)| (key.0, value)).eq(model));
        }
    }
}
