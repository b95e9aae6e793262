//! Applies committed entries. Any input bytes lead to an answer and to a state that holds its invariants.

use grey_proof::utc;

use super::{Overlay, State};
use crate::command::{Command, Entry, EntryError};
use crate::fair_share::{Charges, PlacedPools, Released};
use crate::model::{Answer, Applied, Effect, LOSS_TIME_LEVEL, OLDEST_FEATURE_LEVEL, Rejection};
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
            && in_force >= LOSS_TIME_LEVEL
            && utc(requester.wall_ms).is_some()
        {
            self.rows.meta.wall_ms = self.rows.meta.wall_ms.max(requester.wall_ms);
        }
        let description = self.describe(&command);
        let answer = self.execute(command)?;
        if let Some(description) = description {
            self.record_change(description, requester.as_ref())?;
        }
        Ok(answer)
    }

    fn execute(&mut self, command: Command) -> Result<Answer, Stop> {
        match command {
            Command::Bootstrap(body) => self.bootstrap(body),
            Command::Submit(body) => self.submit(body),
            Command::RegisterWorker(body) => self.register_worker(body),
            Command::Plan(body) => self.plan(&body),
            Command::Report(body) => self.report(body),
            Command::Cancel(body) => self.cancel(&body),
            Command::Revoked(body) => self.revoked(&body),
            Command::ChangeTimeout(body) => self.change_timeout(&body),
            Command::SuspectWorker(body) => self.suspect_worker(&body),
            Command::LoseWorker(body) => self.lose_worker(&body),
            Command::QuarantineWorker(body) => self.quarantine_worker(&body),
            Command::SetQuarantine(body) => self.set_quarantine(&body),
            Command::EnrolFounder(body) => self.enrol_founder(body),
            Command::AdmitNode(body) => self.admit_node(body),
            Command::RenewNode(body) => self.renew_node(body),
            Command::SetNodeStanding(body) => self.set_node_standing(&body),
            Command::CordonNode(body) => self.cordon_node(&body),
            Command::SetNodeAddress(body) => self.set_node_address(body),
            Command::ForgetNode(body) => self.forget_node(&body),
            Command::CreateJoinToken(body) => self.create_join_token(body),
            Command::RevokeJoinToken(body) => self.revoke_join_token(&body),
            Command::CreateToken(body) => self.create_token(body),
            Command::CreateLoginToken(body) => self.create_login_token(*body),
            Command::RevokeToken(body) => self.revoke_token(&body),
            Command::CreateTenant(body) => self.create_tenant(body),
            Command::SetTenantSuspended(body) => self.set_tenant_suspended(&body),
            Command::Recover(body) => self.recover(body),
            Command::SetNodeVersion(body) => self.set_node_version(body),
            Command::RaiseFeatureLevel(body) => self.raise_feature_level(&body),
            Command::SetTenantQuota(body) => self.set_tenant_quota(&body),
            Command::SetResourceQuota(body) => self.set_resource_quota(&body),
            Command::SetIssuingAuthority(body) => self.set_issuing_authority(body),
            Command::SetServiceHalfLife(body) => self.set_service_half_life(&body),
            Command::SetIsolation(body) => self.set_isolation(&body),
            Command::SetNetwork(body) => self.set_network(&body),
            // Its audit record is all that remains of it.
            Command::RecordExec(_) => Ok(Answer::Done),
            Command::SetRetention(body) => self.set_retention(&body),
            Command::ReleaseStorage(body) => self.release_storage(&body),
            Command::DeleteContent(body) => self.delete_content(&body),
            Command::VerifyTask(body) => self.verify_task(body),
            Command::StartVerification(body) => self.start_verification(*body),
            Command::AbandonVerification(body) => self.abandon_verification(body),
            Command::SetTrustPolicy(body) => self.set_trust_policy(body),
            Command::AppraiseNode(body) => self.appraise_node(body),
            Command::SetSpare(body) => self.set_spare(&body),
            Command::SetSecret(body) => self.set_secret(*body),
            Command::RemoveSecret(body) => self.remove_secret(body),
            Command::LockSecrets(body) => self.lock_secrets(&body),
            Command::SetSchedule(body) => self.set_schedule(*body),
            Command::RemoveSchedule(body) => self.remove_schedule(body),
            Command::PauseSchedule(body) => self.pause_schedule(body),
            Command::Fire(body) => self.fire(body),
            Command::SkipRuns(body) => self.skip_runs(body),
            Command::ReplaceSecretsKey(body) => self.replace_secrets_key(&body),
            Command::ReencryptSecrets(body) => self.reencrypt_secrets(body),
            Command::FinishSecretsKey(body) => self.finish_secrets_key(&body),
            Command::RecordRefusals(body) => self.record_refusals(body),
            Command::RecordWebhooks(body) => self.record_webhooks(body),
            Command::Requested(_) => Err(Rejection::Malformed.into()),
            Command::Tick => Ok(Answer::Done),
        }
    }
}
