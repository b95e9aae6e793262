//! The switch for the rules by which releases up to 0.5.0 chose and read the files of an environment. A published study
//! keeps them, and only `grey verify` may use them.

use std::cell::Cell;

thread_local! {
    static APPLY: Cell<bool> = const { Cell::new(false) };
}

/// Runs a function in which this thread follows those rules. An argument would have to pass through nearly every
/// function of this crate.
pub fn with_released_rules<T>(read: impl FnOnce() -> T) -> T {
    let earlier = APPLY.replace(true);
    let result = read();
    APPLY.set(earlier);
    result
}

pub(crate) fn apply() -> bool {
    APPLY.get()
}
