//! The facts about a user's shell that travel beside the inputs of a task, and that no digest covers.

use grey_proof::Digest;
use serde::{Deserialize, Serialize};

/// The way in which a task gets the data that its client has on standard input.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum OfferedInput {
    /// The client sends it over a channel while the task runs.
    Streamed,
    /// The task does not get it, and fails if it reads its standard input.
    Withheld,
}

/// The order of the modification times of a cached task's inputs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimeOrder {
    pub digest: Digest,
    /// In a task: whether its inputs have a file of `make`, Snakemake or ninja. In a result: whether it has used one.
    pub may_matter: bool,
}

impl TimeOrder {
    /// Whether a task with the order `own` may take a result with the order `stored`.
    pub fn allows_hit(own: Option<&TimeOrder>, stored: Option<&TimeOrder>) -> bool {
        match (own, stored) {
            (_, Some(stored)) => !stored.may_matter || own.is_some_and(|own| own.digest == stored.digest),
            // Nobody knows whether that run has looked at the times.
            (Some(own), None) => !own.may_matter,
            (None, None) => true,
        }
    }
}

impl super::spec::TaskSpec {
    /// Whether its cluster has the result fields of [`crate::COMMAND_LEVEL`]. From that level on, servers give every
    /// process a list of private inputs, which may be empty.
    pub fn takes_command_results(&self) -> bool {
        self.options.private_inputs.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_order_counts_only_where_it_may_have_mattered() {
        let order =
            |name: &str, may_matter| Some(TimeOrder { digest: Digest::of(name.as_bytes()), may_matter });
        for (own, stored, is_hit) in [
            (order("a", true), order("a", true), true),
            (order("a", true), order("b", true), false),
            (order("a", false), order("b", true), false),
            (order("a", true), order("b", false), true),
            (None, order("b", true), false),
            (None, order("b", false), true),
            (order("a", true), None, false),
            (order("a", false), None, true),
        ] {
            assert_eq!(TimeOrder::allows_hit(own.as_ref(), stored.as_ref()), is_hit, "{own:?} {stored:?}");
        }
    }
}
