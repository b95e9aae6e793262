//! Real projects: local environments, defaults, terminals, and the views of a submitter.

mod complete_results;
mod data_sets;
mod decisions;
mod defaults;
mod detached;
mod interactive;
mod kept_changes;
mod like_shell;
mod local;
mod one_layout;
mod output_order;
mod same_as_shell;
mod stable_path;
mod standard_input;
mod stopping;
mod times_and_modes;
mod variables;
mod work_tree;
mod wrappers;
