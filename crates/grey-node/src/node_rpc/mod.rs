//! The service for other nodes: admission, messages between servers and workers, and transfers of data.

mod admission;
mod appraisal;
mod listener;
mod server_links;
mod service;
mod worker_addresses;

pub(crate) use admission::Admission;
pub(crate) use listener::{Connection, Connections, ListenerTls, listen};
pub(crate) use server_links::{OwnHello, dial_servers};
pub(crate) use service::{MAX_STANDING_REQUESTS, Plane, Served};
pub(crate) use worker_addresses::WorkerAddresses;
