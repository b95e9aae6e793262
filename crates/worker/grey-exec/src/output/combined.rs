//! Both streams of an attempt, with the order in which the worker reads them.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::sync::{Arc, Weak};

use grey_agent::{StreamOrder, Tail};
use grey_core::limits::STREAM_ORDER_BYTES;
use parking_lot::Mutex;
use rustix::fs::OFlags;

use super::capture::{Brought, create};
use crate::directory::{AttemptDirectory, STREAM_ORDER};
use crate::reading::open;

#[derive(Default)]
pub(crate) struct Combined {
    pub(crate) stdout: Arc<Brought>,
    pub(crate) stderr: Arc<Brought>,
    /// The order, and its copy for the next worker.
    order: Mutex<(StreamOrder, Option<File>)>,
}

impl Combined {
    /// Errors are measured first: output that arrives meanwhile has its mark by then.
    fn sizes(&self) -> [u64; 2] {
        let errors = self.stderr.size_bytes();
        [self.stdout.size_bytes(), errors]
    }

    /// Continues the order of an earlier worker, whose streams are known already.
    pub(crate) fn resume(&self, directory: &AttemptDirectory) {
        let mut bytes = Vec::new();
        if let Ok(file) = open(directory.descriptor(), STREAM_ORDER.as_bytes(), OFlags::empty()) {
            // The marks that cannot be read cost only the order.
            let _ = File::from(file).take(STREAM_ORDER_BYTES).read_to_end(&mut bytes);
        }
        self.order.lock().0 = StreamOrder::decode(&bytes, self.sizes());
    }

    /// Whether further output would follow errors.
    pub(crate) fn needs_mark(&self) -> bool {
        let (order, _) = &*self.order.lock();
        let [_, marked_errors] = order.last();
        !order.is_full() && self.stderr.size_bytes() > marked_errors
    }

    /// Notes that the output which is stored next follows all errors so far.
    pub(crate) fn mark(&self, directory: &AttemptDirectory) {
        let sizes = self.sizes();
        let (order, copy) = &mut *self.order.lock();
        let Some(position) = order.add(sizes) else { return };
        // Without the copy, only the next worker lacks the order.
        if let Some(file) = copy {
            let _ = file.write_all_at(sizes.map(u64::to_le_bytes).as_flattened(), position);
        } else if let Ok(file) = create(directory, STREAM_ORDER) {
            let _ = file.write_all_at(&order.encode(), 0);
            *copy = Some(file);
        }
    }

    /// The order for the result, unless all output came before all errors.
    pub(crate) fn encoded_order(&self) -> Option<Vec<u8>> {
        Some(self.order.lock().0.encode()).filter(|bytes| !bytes.is_empty())
    }

    pub(crate) fn end(&self) {
        self.stdout.end();
        self.stderr.end();
    }
}

impl Tail for Combined {
    fn read(&self, mut offset: u64, most: usize) -> io::Result<(Vec<u8>, bool)> {
        let has_ended = self.stdout.has_ended() && self.stderr.has_ended();
        let sizes = self.sizes();
        let mut piece = Vec::new();
        while piece.len() < most {
            let ([in_output, in_errors], [of_output, of_errors]) = {
                let (order, _) = &*self.order.lock();
                // Without further marks, the place of the errors is known only when the output is complete.
                order.locate(if order.is_full() && !has_ended { order.last() } else { sizes }, offset)
            };
            let (stream, position, length) = match of_output {
                0 => (&self.stderr, in_errors, of_errors),
                _ => (&self.stdout, in_output, of_output),
            };
            let length = usize::try_from(length).unwrap_or(usize::MAX).min(most.saturating_sub(piece.len()));
            let (part, _) = stream.read(position, length)?;
            if part.is_empty() {
                return Ok((piece, has_ended));
            }
            offset = offset.saturating_add(part.len() as u64);
            piece.extend(part);
        }
        Ok((piece, false))
    }

    fn wake_at_change(&self, wake: Weak<dyn Fn() + Send + Sync>) {
        self.stdout.wake_at_change(wake.clone());
        self.stderr.wake_at_change(wake);
    }
}
