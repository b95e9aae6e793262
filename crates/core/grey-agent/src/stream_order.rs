//! The order in which a worker has read the standard output and the standard error of an attempt.
//!
//! It is a list of marks. Each has the sizes of both streams at a moment when output followed errors, as 2 little-endian
//! numbers of 8 bytes. Between two marks, and after the last one, the output comes before the errors.

use grey_core::limits::STREAM_ORDER_BYTES;

const MARK_BYTES: usize = 16;

/// Sizes of standard output and standard error, or positions in them.
type Sizes = [u64; 2];

fn total([output, errors]: Sizes) -> u64 {
    output.saturating_add(errors)
}

#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct StreamOrder(Vec<Sizes>);

impl StreamOrder {
    /// Reads the marks up to the first that does not fit streams of these sizes.
    pub fn decode(bytes: &[u8], [output, errors]: Sizes) -> StreamOrder {
        let mut order = StreamOrder::default();
        let (numbers, _) = bytes.as_chunks::<8>();
        for mark in numbers.as_chunks::<2>().0 {
            let [own_output, own_errors] = mark.map(u64::from_le_bytes);
            let [last_output, last_errors] = order.last();
            if !(last_output..=output).contains(&own_output) || !(last_errors..=errors).contains(&own_errors)
            {
                break;
            }
            order.add([own_output, own_errors]);
        }
        order
    }

    pub fn encode(&self) -> Vec<u8> {
        self.0.iter().flatten().flat_map(|size| size.to_le_bytes()).collect()
    }

    /// The last mark, or the start of both streams.
    pub fn last(&self) -> Sizes {
        self.0.last().copied().unwrap_or_default()
    }

    pub fn is_full(&self) -> bool {
        self.0.len().saturating_mul(MARK_BYTES) as u64 >= STREAM_ORDER_BYTES
    }

    /// Adds a mark, and returns its position in the encoding. `None` if the list is full.
    pub fn add(&mut self, sizes: Sizes) -> Option<u64> {
        let position = self.0.len().saturating_mul(MARK_BYTES) as u64;
        (!self.is_full()).then(|| self.0.push(sizes)).map(|()| position)
    }

    /// The positions in streams of these sizes at an offset in their combination, and the bytes that follow there
    /// without a change: first of the output, and then of the errors.
    pub fn locate(&self, sizes: Sizes, offset: u64) -> (Sizes, Sizes) {
        let passed = self.0.partition_point(|mark| total(*mark) <= offset);
        let start = passed.checked_sub(1).and_then(|last| self.0.get(last)).copied().unwrap_or_default();
        let [end_of_output, end_of_errors] = self.0.get(passed).copied().unwrap_or(sizes);
        let [start_of_output, start_of_errors] = start;
        let within = offset.saturating_sub(total(start));
        let of_output = within.min(end_of_output.saturating_sub(start_of_output));
        let output = start_of_output.saturating_add(of_output);
        let errors = start_of_errors.saturating_add(within.saturating_sub(of_output));
        ([output, errors], [end_of_output.saturating_sub(output), end_of_errors.saturating_sub(errors)])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn locate_rebuilds_the_written_order_from_every_offset() {
        let written = "ABcdEfgHIJk";
        let (output, errors) = ("ABEHIJ", "cdfgk");
        let mut order = StreamOrder::default();
        order.add([2, 2]);
        order.add([3, 4]);
        let order = StreamOrder::decode(&order.encode(), [6, 5]);
        for start in 0..=written.len() {
            let mut text = String::new();
            while start + text.len() < written.len() {
                let (at, left) = order.locate([6, 5], (start + text.len()) as u64);
                text += &output[at[0] as usize..][..left[0] as usize];
                text += &errors[at[1] as usize..][..left[1] as usize];
            }
            assert_eq!(text, written[start..]);
        }
    }

    #[test]
    fn decode_stops_at_a_mark_that_goes_back_or_beyond_the_streams() {
        for wrong in [[1, 3], [3, 9]] {
            let bytes = StreamOrder(vec![[2, 2], wrong, [4, 4]]).encode();
            assert_eq!(StreamOrder::decode(&bytes, [5, 5]), StreamOrder(vec![[2, 2]]));
        }
    }
}
