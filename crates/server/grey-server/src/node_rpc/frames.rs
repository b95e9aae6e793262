//! Limits the messages of a call by their announced length, before the decoder reserves memory for them.

use std::collections::BTreeMap;
use std::sync::Arc;

use grey_proof::Digest;
use parking_lot::Mutex;
use tonic::Status;

use super::calls::Call;

/// A flag for compression, and the length of the message.
pub(super) const HEADER_BYTES: usize = 5;
/// The buffers of all open calls of one worker, or of all strangers: 256 uploads and a few reports.
const MAX_BUFFERED_BYTES: usize = 96 << 20;

/// The size of the decoders' buffers by worker; `None` stands for strangers.
pub type Buffers = Arc<Mutex<BTreeMap<Option<Digest>, usize>>>;

/// Follows the messages in the body of a request.
pub(super) struct Frames {
    call: &'static Call,
    /// The account of the buffer. Servers have none.
    account: Option<(Buffers, Option<Digest>)>,
    header: Vec<u8>,
    /// The rest of the present message.
    left_bytes: usize,
    /// The decoder keeps a buffer of this size until the call ends.
    largest_bytes: usize,
}

impl Frames {
    pub(super) fn new(call: &'static Call, account: Option<(Buffers, Option<Digest>)>) -> Frames {
        Frames { call, account, header: Vec::new(), left_bytes: 0, largest_bytes: 0 }
    }

    /// Checks the next bytes of the body.
    pub(super) fn pass(&mut self, mut bytes: &[u8]) -> Result<(), Status> {
        loop {
            let skipped = self.left_bytes.min(bytes.len());
            self.left_bytes -= skipped;
            let Some((byte, rest)) = bytes.split_at(skipped).1.split_first() else { return Ok(()) };
            self.header.push(*byte);
            bytes = rest;
            if let [_, a, b, c, d] = self.header[..] {
                self.header.clear();
                self.left_bytes = u32::from_be_bytes([a, b, c, d]) as usize;
                self.reserve(self.left_bytes)?;
            }
        }
    }

    fn reserve(&mut self, size_bytes: usize) -> Result<(), Status> {
        let Call { name, max_bytes, .. } = *self.call;
        if size_bytes > max_bytes {
            return Err(Status::out_of_range(format!(
                "a message of the call {name} has {size_bytes} bytes; the limit is {max_bytes}"
            )));
        }
        if let Some((buffers, caller)) = self.account.as_ref().filter(|_| size_bytes > self.largest_bytes) {
            let mut buffers = buffers.lock();
            let total = buffers.get(caller).unwrap_or(&0) + (size_bytes - self.largest_bytes);
            if total > MAX_BUFFERED_BYTES {
                return Err(Status::unavailable(format!(
                    "the caller's open calls have messages of more than {} MiB together; try again later",
                    MAX_BUFFERED_BYTES >> 20
                )));
            }
            buffers.insert(*caller, total);
            self.largest_bytes = size_bytes;
        }
        Ok(())
    }
}

impl Drop for Frames {
    fn drop(&mut self) {
        let Some((buffers, caller)) = &self.account else { return };
        let mut buffers = buffers.lock();
        let rest = buffers.remove(caller).unwrap_or(0).saturating_sub(self.largest_bytes);
        buffers.extend((rest > 0).then_some((*caller, rest)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header(size_bytes: usize) -> Vec<u8> {
        [&[0][..], &u32::try_from(size_bytes).unwrap().to_be_bytes()].concat()
    }

    #[test]
    fn large_message_is_refused_by_its_header_however_the_body_is_cut() {
        let call = Call::at("/grey.node.v1.NodePlane/Standing").unwrap();
        for (last_bytes, passes) in [(call.max_bytes, true), (call.max_bytes + 1, false)] {
            let body = [header(0), header(7), vec![255; 7], header(last_bytes)].concat();
            for step in 1..=body.len() {
                let mut frames = Frames::new(call, None);
                assert_eq!(
                    body.chunks(step).try_for_each(|bytes| frames.pass(bytes)).is_ok(),
                    passes,
                    "{step}"
                );
            }
        }
    }

    #[test]
    fn open_calls_of_one_caller_share_a_limit_that_others_do_not_feel() {
        let (call, buffers) = (Call::at("/grey.node.v1.NodePlane/Work").unwrap(), Buffers::default());
        let open = |caller| {
            let mut frames = Frames::new(call, Some((buffers.clone(), caller)));
            frames.pass(&header(call.max_bytes)).ok().map(|()| frames)
        };
        let calls: Vec<Frames> = (0..100).filter_map(|_| open(None)).collect();
        assert_eq!(calls.len(), MAX_BUFFERED_BYTES / call.max_bytes);
        assert!(open(Some(Digest::ZERO)).is_some());
        drop(calls);
        assert!(buffers.lock().is_empty());
    }
}
