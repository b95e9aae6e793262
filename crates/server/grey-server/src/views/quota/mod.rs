//! The effects of quotas on tasks: the caps that they set, and the waits that they cause.

pub mod caps;
pub(super) mod wait;
