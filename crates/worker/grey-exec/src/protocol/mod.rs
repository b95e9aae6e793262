//! The messages and files that a worker, its shim and the guards exchange. They may be of different versions.

pub(crate) mod exec_order;
pub(crate) mod input_record;
pub(crate) mod message;
pub(crate) mod plan;
pub(crate) mod record;
