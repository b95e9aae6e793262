//! Which tasks are separated from other attempts, from Grey's files and from the account of their worker.

use crate::jobs::Submit;
use crate::model::{ExecutorKind, RunAs};
use crate::state::State;
use crate::tokens::TokenRole;

/// The submitter's name of the owner of a local cluster.
const OWNER: &str = "owner";

impl Submit {
    /// Decides about the separation of a job that has got its user. `earlier_user` is the one that its tasks had before,
    /// in a schedule or an earlier job.
    ///
    /// A job never gains the worker's rights by being started again, since its author has chosen its programs.
    pub fn decide_separation(&mut self, is_of_operator: bool, earlier_user: Option<&RunAs>) {
        let is_mapped = self.run_as().is_some();
        let is_stranger = !is_of_operator || earlier_user.is_some();
        for group in &mut self.groups {
            let was_separated = group.spec.options.separated.is_some();
            let runs_programs = group.spec.executor == ExecutorKind::Process;
            let is_separated = runs_programs && !is_mapped && (is_stranger || was_separated);
            // Writing to shared options would copy them.
            if is_separated != was_separated {
                group.spec.options.separated = is_separated.then_some(());
            }
        }
    }
}

impl State {
    /// Whether a server has decided about the separation of a schedule's job, or its author counts as an operator. A
    /// schedule from before [`SAFETY_LEVEL`](crate::SAFETY_LEVEL) has only the name of its author, so all tokens with that
    /// name must be those of operators.
    pub(crate) fn is_decided_or_of_operator(&self, job: &Submit) -> bool {
        if job.groups.iter().any(|group| group.spec.options.person.is_some()) {
            return true;
        }
        let mut tokens = self.tokens().filter(|token| token.name == job.submitter).peekable();
        if tokens.peek().is_none() {
            let is_local = self.nodes().next().is_none();
            return is_local && job.submitter == OWNER;
        }
        tokens.all(|token| token.role == TokenRole::Operator)
    }
}
