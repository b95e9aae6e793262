//! The service for other nodes: admission, messages between servers and workers, and transfers of data.

mod admission;
mod appraisal;
mod batches;
mod calls;
mod frames;
mod gate;
mod listener;
mod relay;
mod rights;
mod server_links;
mod service;
mod session;
mod transfers;
mod worker_addresses;

pub(crate) use admission::Admission;
pub(crate) use gate::Gate;
pub(crate) use listener::{Connection, Connections, ListenerTls, listen};
pub(crate) use rights::Rights;
pub(crate) use server_links::{OwnHello, dial_servers};
pub(crate) use service::{MAX_STANDING_REQUESTS, Plane};
pub(crate) use worker_addresses::WorkerAddresses;
