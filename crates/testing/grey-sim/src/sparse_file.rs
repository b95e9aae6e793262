//! The bytes of a simulated file. Most of a new database is never written, and a disk holds each file twice. So
//! unwritten pages take no memory, and copies share their pages.

use std::ops::Range;
use std::sync::Arc;

/// The size of most writes of the database.
const PAGE_BYTES: usize = 4_096;

#[derive(Debug, Clone, Default)]
pub struct SparseFile {
    length: usize,
    /// `None` is a page of zeros. The bytes behind `length` are zeros.
    pages: Vec<Option<Arc<[u8]>>>,
}

/// Splits a range of the file into pages: each one's number, the part of it, and the same part of the range.
fn parts(offset: usize, length: usize) -> impl Iterator<Item = (usize, Range<usize>, Range<usize>)> {
    let end = offset + length;
    (offset / PAGE_BYTES..end.div_ceil(PAGE_BYTES)).map(move |page| {
        let start = page * PAGE_BYTES;
        let (from, to) = (offset.max(start), end.min(start + PAGE_BYTES));
        (page, from - start..to - start, from - offset..to - offset)
    })
}

impl SparseFile {
    pub fn length(&self) -> usize {
        self.length
    }

    /// Appends zeros, or truncates.
    pub fn set_length(&mut self, length: usize) {
        self.pages.resize(length.div_ceil(PAGE_BYTES), None);
        if length < self.length
            && let Some(Some(last)) = self.pages.get_mut(length / PAGE_BYTES)
        {
            Arc::make_mut(last)[length % PAGE_BYTES..].fill(0);
        }
        self.length = length;
    }

    /// Fills `out`. Returns `None` if the file ends before.
    pub fn read(&self, offset: usize, out: &mut [u8]) -> Option<()> {
        if offset.checked_add(out.len())? > self.length {
            return None;
        }
        for (page, of_page, of_out) in parts(offset, out.len()) {
            match &self.pages[page] {
                Some(page) => out[of_out].copy_from_slice(&page[of_page]),
                None => out[of_out].fill(0),
            }
        }
        Some(())
    }

    pub fn write(&mut self, offset: usize, data: &[u8]) {
        self.grow_to(offset + data.len());
        for (page, of_page, of_data) in parts(offset, data.len()) {
            let page = self.pages[page].get_or_insert_with(|| Arc::from([0u8; PAGE_BYTES].as_slice()));
            Arc::make_mut(page)[of_page].copy_from_slice(&data[of_data]);
        }
    }

    /// [`SparseFile::write`], without a copy if `data` is exactly 1 page.
    pub fn write_shared(&mut self, offset: usize, data: &Arc<[u8]>) {
        if data.len() == PAGE_BYTES && offset.is_multiple_of(PAGE_BYTES) {
            self.grow_to(offset + PAGE_BYTES);
            self.pages[offset / PAGE_BYTES] = Some(data.clone());
        } else {
            self.write(offset, data);
        }
    }

    fn grow_to(&mut self, length: usize) {
        if self.length < length {
            self.set_length(length);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::random::Stream;

    /// A position at the bound of a page, next to one, or anywhere.
    fn position(chance: &mut Stream) -> usize {
        let within = [0, 0, 1, PAGE_BYTES - 1, chance.index(PAGE_BYTES)];
        chance.index(3) * PAGE_BYTES + within[chance.index(within.len())]
    }

    #[test]
    fn sparse_file_and_its_copy_match_vectors() {
        let mut chance = Stream::new(1, 1);
        let mut files: [(SparseFile, Vec<u8>); 2] = Default::default();
        for step in 0..2_000 {
            let (offset, length) = (position(&mut chance), position(&mut chance));
            let (file, plain) = &mut files[chance.index(2)];
            match chance.below(4) {
                0 => {
                    file.set_length(length);
                    plain.resize(length, 0);
                }
                1 => files[1] = files[0].clone(),
                _ => {
                    let data: Arc<[u8]> = (0..length).map(|at| ((at + step) % 251) as u8).collect();
                    file.write_shared(offset, &data);
                    plain.resize(plain.len().max(offset + length), 0);
                    plain[offset..offset + length].copy_from_slice(&data);
                }
            }
            for (file, plain) in &files {
                assert_eq!(file.length(), plain.len());
                for (offset, length) in [(0, plain.len()), (position(&mut chance), position(&mut chance))] {
                    let mut out = vec![255; length];
                    let found = file.read(offset, &mut out).map(|()| out.as_slice());
                    assert!(found == plain.get(offset..offset + length), "step {step}");
                }
            }
        }
    }
}
