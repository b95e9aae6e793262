//! The memory that input from outside may take in this process.

mod accounts;
mod connection;
mod history_reads;

pub(crate) use accounts::is_metered;
pub use accounts::{
    briefly, carried, decoder_turn, held_by, hold, of_background, of_stranger, of_tenant, take, within,
};
pub use connection::{ConnectionMemory, MeteredStream};
pub use history_reads::read_history;
