//! The effects of quotas on tasks: the caps that they set, and the waits that they cause.

pub(crate) mod caps;
pub(super) mod wait;
