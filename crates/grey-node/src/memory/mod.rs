//! The memory that input from outside may take in this process.

mod accounts;
mod connection;
mod history_reads;

pub(crate) use accounts::{
    briefly, carried, decoder_turn, held_by, hold, is_metered, of_background, of_stranger, of_tenant, take,
    within,
};
pub(crate) use connection::{ConnectionMemory, MeteredStream};
pub(crate) use history_reads::read_history;
