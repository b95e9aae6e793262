//! Errors of the set-up and use of this crate's components.

use crate::options::OptionProblem;

/// The reason why a component cannot be created, or cannot register another peer.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HealthError {
    /// Options lie outside their bounds.
    #[error("invalid options of the {part}: {}", listed(problems))]
    Options {
        part: &'static str,
        /// Every option outside its bounds.
        problems: Vec<OptionProblem>,
    },
    /// The component has reached its limit of peers, workers or tenants.
    #[error("the {part} has reached its limit of {limit}; remove an entry, or raise the limit")]
    Full {
        part: &'static str,
        /// Maximum number of records of that component.
        limit: usize,
    },
}

fn listed(problems: &[OptionProblem]) -> String {
    problems.iter().map(OptionProblem::to_string).collect::<Vec<_>>().join("; ")
}
