//! Releases up to 0.5.0 replaced the bad bytes of a text, so a published study can have a `requirements.txt` with a
//! comment in Latin-1. Only `grey verify` may read files in that way.

use std::cell::Cell;

thread_local! {
    static REPLACES_BAD_BYTES: Cell<bool> = const { Cell::new(false) };
}

/// Runs a function in which this thread reads texts as those releases did. An argument would have to pass through
/// nearly every function of this crate.
pub fn with_released_texts<T>(read: impl FnOnce() -> T) -> T {
    let earlier = REPLACES_BAD_BYTES.replace(true);
    let result = read();
    REPLACES_BAD_BYTES.set(earlier);
    result
}

pub(crate) fn replaces_bad_bytes() -> bool {
    REPLACES_BAD_BYTES.get()
}
