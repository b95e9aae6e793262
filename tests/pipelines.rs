//! Sweeps, graphs, the result cache and provenance, as users type them.

mod by_item;
mod cache;
mod cache_model;
mod comparison;
mod flag_sweeps;
mod graphs;
mod project;
mod provenance;
mod reads;
mod stage_files;
mod sweeps;
mod variations;
