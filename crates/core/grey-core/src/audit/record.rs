//! Appends audit records to the cluster's log.

use grey_proof::{AuditOutcome, AuditRecord, leaf_hash, utc};

use super::description::Description;
use super::rows::{AuditRow, CLUSTER_ACTOR, RecordRefusals, Requester, audit_text};
use crate::model::{Answer, AuditLeaf, Effect, HistoryRecord, Rejection, limits};
use crate::state::{ClusterKey, ClusterRow, Stop, Transaction};

impl Transaction<'_> {
    /// Appends the record of an applied command. The state's clock stands in for a missing requester: the cluster itself
    /// made the change.
    pub(crate) fn record_change(
        &mut self,
        description: Description,
        requester: Option<&Requester>,
    ) -> Result<(), Stop> {
        if self.old_rules().lacks_audit_records() {
            return Ok(());
        }
        let Description { action, target, tenant, change } = description;
        let mut record = self.record_of(requester)?;
        record.action = action.to_owned();
        record.target = target;
        record.change = change;
        if !tenant.is_empty() {
            record.tenant = tenant;
        }
        self.append_record(record)
    }

    /// A record with the requester's texts, and with a time that has a text.
    fn record_of(&self, requester: Option<&Requester>) -> Result<AuditRecord, Stop> {
        let now_ms = self.rows.meta.wall_ms.max(self.rows.meta.founded_at_ms);
        let at_ms = requester.map(|requester| requester.wall_ms).filter(|at_ms| utc(*at_ms).is_some());
        // Retention counts from this time, so a clock that is far behind must not set it.
        let confirmed_ms = self.read_time().map_or(0, |time| time.confirmed_ms());
        let earliest_ms = confirmed_ms.saturating_sub(crate::model::MAX_CLOCK_SKEW_MS);
        let mut record = AuditRecord::at(at_ms.unwrap_or(now_ms).max(earliest_ms))
            .map_err(|_| Stop::Bug("the state's wall clock is out of range"))?;
        let Some(requester) = requester else {
            record.actor = CLUSTER_ACTOR.to_owned();
            return Ok(record);
        };
        record.actor = audit_text(&requester.name).to_owned();
        record.role = audit_text(&requester.role).to_owned();
        record.origin = audit_text(&requester.origin).to_owned();
        record.request = audit_text(&requester.request).to_owned();
        record.tenant = requester.tenant.map(|tenant| self.tenant_name(tenant)).unwrap_or_default();
        Ok(record)
    }

    fn append_record(&mut self, mut record: AuditRecord) -> Result<(), Stop> {
        let before = match self.rows.cluster.get(&ClusterKey::Audit) {
            Some(ClusterRow::Audit(row)) => row.records,
            _ => 0,
        };
        let records = before.saturating_add(1);
        (record.number, record.term, record.index) = (records, self.term, self.index);
        let bytes = record.encode_v1().map_err(|_| Stop::Bug("an audit record's number is out of range"))?;
        self.rows.cluster.insert(ClusterKey::Audit, ClusterRow::Audit(AuditRow { records }));
        let position = self.rows.meta.log.size();
        let hashes = self.rows.meta.log.append(leaf_hash(&bytes));
        self.effects.push(Effect::LogGrew { position, hashes });
        let leaf = AuditLeaf { number: records, position, bytes };
        self.effects.push(Effect::History(HistoryRecord::Audit(Box::new(leaf))));
        Ok(())
    }

    pub(crate) fn record_refusals(&mut self, body: RecordRefusals) -> Result<Answer, Stop> {
        if body.refusals.len() > limits::REFUSALS {
            return Err(Rejection::OutOfBounds {
                field: "refusals".to_owned(),
                problem: "are too many".to_owned(),
                limit: limits::REFUSALS as u64,
            }
            .into());
        }
        for refusals in body.refusals {
            let mut record = self.record_of(Some(&refusals.requester))?;
            record.outcome = AuditOutcome::Refused;
            record.action = audit_text(&refusals.action).to_owned();
            record.change = audit_text(&refusals.code).to_owned();
            record.count = refusals.count.clamp(1, grey_proof::MAX_INTEGER);
            self.append_record(record)?;
        }
        Ok(Answer::Done)
    }
}
