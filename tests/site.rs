//! A shared site: its users, accounts, partitions and parallel jobs.

mod access;
mod allocations;
mod gpus;
mod neighbours;
mod people;
mod placement;
mod queue;
mod run_as;
mod steps;
