//! Applies committed entries. Any input bytes lead to an answer and to a state that holds its invariants.

use std::collections::BTreeMap;

use grey_proof::utc;

use super::{Overlay, State};
use crate::command::{Command, Entry, EntryError};
use crate::fair_share::{Charges, PlacedPools, Released};
use crate::model::{Answer, Applied, Effect, JobId, OLDEST_FEATURE_LEVEL, Rejection, TaskRange};
use crate::quotas::HeldAmounts;

/// The reason why applying a command stopped.
pub(crate) enum Stop {
    /// The command is refused, and all its changes are discarded.
    Rejected(Rejection),
    /// An invariant of Grey's own is broken, and all changes of the entry are discarded.
    Bug(&'static str),
}

impl From<Rejection> for Stop {
    fn from(rejection: Rejection) -> Stop {
        Stop::Rejected(rejection)
    }
}

/// One entry being applied.
pub(crate) struct Transaction<'a> {
    pub(crate) rows: Overlay<'a>,
    pub(crate) effects: Vec<Effect>,
    /// Devices and output limits of the attempts that this entry has assigned so far.
    pub(crate) assigned: HeldAmounts,
    pub(crate) charges: Charges,
    pub(crate) released: Released,
    /// Tasks that have ended in this entry while others of their job wait at its gate, and whether they succeeded.
    pub(crate) ended_items: BTreeMap<JobId, Vec<(TaskRange, bool)>>,
    pub(crate) placed_pools: PlacedPools<'a>,
    /// The number of times that this entry has halved all service.
    pub(crate) halvings: u32,
    /// The time that the leader wrote into the entry.
    pub(crate) entry_time_ms: u64,
    pub(crate) term: u64,
    pub(crate) index: u64,
}

/// Applies the entry at `index`, which must follow the last applied one. `bytes` are as committed. Empty bytes are the
/// entry that Raft itself appends at the start of a term.
///
/// Fails only when a newer version wrote the entry. The node must then stop, because skipping the entry would make
/// replicas differ.
pub fn apply(state: &mut State, term: u64, index: u64, bytes: &[u8]) -> Result<Applied, EntryError> {
    if bytes.is_empty() {
        let changes = Overlay::new(state).into_changes();
        state.commit(index, term, changes);
        return Ok(Applied { answer: Ok(Answer::Done), effects: Vec::new() });
    }
    match Entry::decode(bytes) {
        Ok(entry) => Ok(apply_entry(state, term, index, entry)),
        Err(error) if error.must_halt() => Err(error),
        Err(_) => {
            let changes = Overlay::new(state).into_changes();
            state.commit(index, term, changes);
            Ok(Applied { answer: Err(Rejection::Malformed), effects: Vec::new() })
        }
    }
}

/// [`apply`] for an entry that is already decoded.
pub fn apply_entry(state: &mut State, term: u64, index: u64, entry: Entry) -> Applied {
    let mut transaction = Transaction::new(state, term, index);
    let outcome = transaction.pass_time(entry.time_ms).and_then(|()| transaction.run(entry.command));
    let (answer, transaction) = match outcome {
        Ok(answer) => (Ok(answer), transaction),
        Err(Stop::Rejected(rejection)) => {
            // The command changes nothing, but its time counts: apply that alone.
            let mut clock = Transaction::new(state, term, index);
            match clock.pass_time(entry.time_ms) {
                Ok(()) => (Err(rejection), clock),
                Err(_) => (Err(rejection), Transaction::new(state, term, index)),
            }
        }
        Err(Stop::Bug(what)) => {
            let mut discarded = Transaction::new(state, term, index);
            discarded.rows.meta.internal_bugs = discarded.rows.meta.internal_bugs.saturating_add(1);
            (Err(Rejection::InternalBug { index, what: what.to_owned() }), discarded)
        }
    };
    let Transaction { rows, effects, .. } = transaction;
    let changes = rows.into_changes();
    state.commit(index, term, changes);
    Applied { answer, effects }
}

impl<'a> Transaction<'a> {
    fn new(state: &'a State, term: u64, index: u64) -> Transaction<'a> {
        let (rows, assigned) = (Overlay::new(state), HeldAmounts::default());
        let (effects, charges) = (Vec::new(), Charges::default());
        Transaction {
            rows,
            effects,
            assigned,
            charges,
            released: Default::default(),
            ended_items: BTreeMap::new(),
            placed_pools: Default::default(),
            halvings: 0,
            entry_time_ms: 0,
            term,
            index,
        }
    }

    fn run(&mut self, command: Command) -> Result<Answer, Stop> {
        if self.rows.meta.cluster.is_none() && !matches!(command, Command::Bootstrap(_)) {
            return Err(Rejection::NotFounded.into());
        }
        let (requester, requester_level, command) = match command {
            Command::Requested(requested) => {
                let level = requested.feature_level();
                (Some(requested.requester), level, requested.command)
            }
            command => (None, 0, command),
        };
        let in_force = self.rows.meta.feature_level;
        let needed =
            if matches!(command, Command::RaiseFeatureLevel(_)) { 0 } else { command.feature_level() };
        let needed = needed.max(requester_level);
        if needed > in_force.max(OLDEST_FEATURE_LEVEL) {
            return Err(Rejection::FeatureLevel { needed, in_force }.into());
        }
        if let Some(requester) = &requester
            && !self.old_rules().ignores_loss_time()
            && utc(requester.wall_ms).is_some()
        {
            self.rows.meta.wall_ms = self.rows.meta.wall_ms.max(requester.wall_ms);
        }
        let description = command.describe(self);
        let answer = command.execute(self)?;
        if let Some(description) = description {
            self.record_change(description, requester.as_ref())?;
        }
        Ok(answer)
    }
}
