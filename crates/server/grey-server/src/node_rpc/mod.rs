//! The service for other nodes: admission, messages between servers and workers, and transfers of data.

mod admission;
mod appraisal;
mod batches;
mod calls;
mod connection;
mod frames;
mod gate;
mod relay;
mod rights;
mod server_links;
mod service;
mod session;
mod transfers;
mod worker_addresses;

pub use admission::Admission;
pub use connection::Connection;
pub use gate::Gate;
pub use rights::Rights;
pub use server_links::{OwnHello, dial_servers};
pub use service::{MAX_STANDING_REQUESTS, Plane};
pub use worker_addresses::WorkerAddresses;
