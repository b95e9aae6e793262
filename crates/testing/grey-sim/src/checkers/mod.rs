//! Checkers: each observes facts and reports a broken promise. No checker reads a node directly.

mod agreement;
mod capacity;
pub(crate) mod charges;
mod completions;
mod conservation;
mod exclusion;
mod fairness;
pub(crate) mod forgeries;
mod gangs;
mod held_quotas;
mod history;
mod leaders;
mod leadership;
mod leases;
mod linearizability;
mod quotas;
pub(crate) mod retention;
mod separation;
mod service;
mod starts;
mod submissions;
mod tree;
mod turns;

use crate::fact::Fact;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Broken {
    /// The checker's name, or that of a check outside the checkers.
    pub promise: &'static str,
    /// The violation, for the report.
    pub what: String,
}

/// Checks one promise.
pub trait Checker {
    /// The name of the promise.
    fn promise(&self) -> &'static str;

    /// Observes a fact. The error describes how the promise is broken.
    fn observe(&mut self, at_us: u64, fact: &Fact<'_>) -> Result<(), String>;

    /// Number of undecided checks.
    fn undecided(&self) -> u64 {
        0
    }
}

/// All checkers.
pub struct Checkers(Vec<Box<dyn Checker>>);

impl Checkers {
    /// All checkers, before the first fact. A plan places at most `planned_tasks` tasks.
    pub fn new(planned_tasks: u32) -> Checkers {
        Checkers(vec![
            Box::new(leaders::Leaders::default()),
            Box::new(agreement::Agreement::default()),
            Box::new(tree::Tree::default()),
            Box::new(submissions::Submissions::default()),
            Box::new(completions::Completions::default()),
            Box::new(conservation::Conservation::default()),
            Box::new(capacity::Capacity::default()),
            Box::new(leases::Leases::default()),
            Box::new(history::History::default()),
            Box::new(exclusion::Exclusion::default()),
            Box::new(quotas::Quotas::default()),
            Box::new(held_quotas::HeldQuotas::default()),
            Box::new(charges::Charges::default()),
            Box::new(retention::Cache),
            Box::new(retention::Retention::default()),
            Box::new(separation::Separation),
            Box::new(forgeries::Forgeries),
            Box::new(service::Service::default()),
            Box::new(fairness::Fairness::default()),
            Box::new(starts::Starts::new(planned_tasks)),
            Box::new(leadership::Leadership::default()),
            Box::new(gangs::Gangs::default()),
            Box::new(turns::Turns),
        ])
    }

    /// Passes a fact to all checkers. Returns the first broken promise.
    pub fn observe(&mut self, at_us: u64, fact: &Fact<'_>) -> Result<(), Broken> {
        for checker in &mut self.0 {
            let promise = checker.promise();
            checker.observe(at_us, fact).map_err(|what| Broken { promise, what })?;
        }
        Ok(())
    }

    /// Number of undecided checks of all checkers.
    pub fn undecided(&self) -> u64 {
        self.0.iter().map(|checker| checker.undecided()).sum()
    }
}
