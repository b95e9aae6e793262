//! Appends audit records to the cluster's log.

use core::fmt::Write;

use grey_proof::{AuditOutcome, AuditRecord, Digest, leaf_hash, utc};

use super::exec::ExecEvent;
use super::rows::{AuditRow, CLUSTER_ACTOR, RecordRefusals, Requester, audit_text};
use crate::cluster::NodeStanding;
use crate::command::Command;
use crate::model::{
    AUDIT_LEVEL, Answer, AttemptId, AuditLeaf, Effect, HistoryRecord, Rejection, SandboxLevel, TaskNetwork,
    TenantId, limits,
};
use crate::state::{ClusterKey, ClusterRow, Stop, Transaction};
use crate::tokens::TokenRow;

/// The audited part of a command: the action, its target, and the new values.
#[derive(Default)]
pub(crate) struct Description {
    action: &'static str,
    target: String,
    tenant: String,
    change: String,
}

/// Appends `name value` to a list.
fn add(list: &mut String, name: &str, value: impl core::fmt::Display) {
    let separator = if list.is_empty() { "" } else { ", " };
    // Writing to a string does not fail.
    let _ = write!(list, "{separator}{name} {value}");
}

fn time(unix_ms: u64) -> String {
    utc(unix_ms).unwrap_or_else(|| "never".to_owned())
}

impl Transaction<'_> {
    fn node_name(&self, node: &Digest) -> String {
        match self.rows.cluster.get(&ClusterKey::Node(*node)) {
            Some(ClusterRow::Node(row)) => format!("node {} ({node})", row.name),
            _ => format!("node {node}"),
        }
    }

    fn tenant_name(&self, tenant: TenantId) -> String {
        self.rows.tenants.get(&tenant).map_or_else(|| tenant.to_string(), |row| row.name.to_string())
    }

    fn describe_token(&self, token: &TokenRow) -> Description {
        let mut change = String::new();
        add(&mut change, "role", token.role.name());
        add(&mut change, "expires", time(token.expires_wall_ms));
        let tenant = token.tenant.map(|tenant| self.tenant_name(tenant)).unwrap_or_default();
        let target = format!("token {} ({})", token.name, token.id);
        Description { action: "token.create", target, tenant, change }
    }

    /// Describes an audited command before it is applied, while the state still has the rows that it removes. `None` for
    /// all other commands.
    pub(crate) fn describe(&self, command: &Command) -> Option<Description> {
        if !command.is_audited() {
            return None;
        }
        let mut change = String::new();
        let (mut tenant, mut own) = (String::new(), None);
        let (action, target) = match command {
            Command::EnrolFounder(body) => {
                ("node.admit", format!("node {} ({})", body.node.name, body.node.node))
            }
            Command::Recover(_) => ("cluster.recover", "cluster".to_owned()),
            Command::AdmitNode(body) => {
                add(&mut change, "role", body.node.role.name());
                add(&mut change, "tier", body.node.tier.name());
                if !body.node.address.is_empty() {
                    add(&mut change, "address", &body.node.address);
                }
                ("node.admit", format!("node {} ({})", body.node.name, body.node.node))
            }
            Command::RenewNode(body) => {
                add(&mut change, "tier", body.tier.name());
                add(&mut change, "serial", body.serial);
                ("node.renew", self.node_name(&body.node))
            }
            Command::SetNodeStanding(body) => {
                let action = match body.standing {
                    NodeStanding::Admitted => "node.readmit",
                    NodeStanding::Leaving => "node.remove",
                    NodeStanding::Blocked => "node.block",
                };
                (action, self.node_name(&body.node))
            }
            Command::CordonNode(body) => {
                let action = if body.cordoned { "node.cordon" } else { "node.uncordon" };
                (action, self.node_name(&body.node))
            }
            Command::SetNodeAddress(body) => {
                add(&mut change, "address", &body.address);
                ("node.address", self.node_name(&body.node))
            }
            Command::ForgetNode(body) => ("node.forget", self.node_name(&body.node)),
            Command::SetQuarantine(body) => {
                let action = if body.quarantined { "node.quarantine" } else { "node.release" };
                (action, self.node_name(&body.node))
            }
            Command::SetSpare(body) => {
                if let Some(replaced) = &body.replaces {
                    add(&mut change, "replaces", self.node_name(replaced));
                }
                (if body.spare { "node.spare" } else { "node.promote" }, self.node_name(&body.node))
            }
            Command::CreateJoinToken(body) => {
                add(&mut change, "role", body.token.role.name());
                add(&mut change, "expires", time(body.token.expires_wall_ms));
                ("join-token.create", format!("join token {}", body.token.id))
            }
            Command::RevokeJoinToken(body) => ("join-token.revoke", format!("join token {}", body.id)),
            Command::CreateToken(body) => {
                own = Some(self.describe_token(&body.token));
                ("token.create", String::new())
            }
            Command::CreateLoginToken(body) => {
                let mut described = self.describe_token(&body.token);
                add(&mut described.change, "issuer", audit_text(&body.issuer));
                add(&mut described.change, "subject", audit_text(&body.subject));
                own = Some(Description { action: "token.login", ..described });
                ("token.login", String::new())
            }
            Command::RevokeToken(body) => match self.rows.cluster.get(&ClusterKey::Token(body.id)) {
                Some(ClusterRow::Token(row)) => {
                    tenant = row.tenant.map(|tenant| self.tenant_name(tenant)).unwrap_or_default();
                    ("token.revoke", format!("token {} ({})", row.name, row.id))
                }
                _ => ("token.revoke", format!("token {}", body.id)),
            },
            Command::CreateTenant(body) => {
                add(&mut change, "weight_milli", body.weight_milli);
                tenant.clone_from(&body.name);
                ("tenant.create", format!("tenant {}", body.name))
            }
            Command::SetTenantSuspended(body) => {
                tenant = self.tenant_name(body.tenant);
                let action = if body.suspended { "tenant.suspend" } else { "tenant.resume" };
                (action, format!("tenant {tenant}"))
            }
            Command::SetTenantQuota(body) => {
                tenant = self.tenant_name(body.tenant);
                if let Some(weight_milli) = body.weight_milli {
                    add(&mut change, "weight_milli", weight_milli);
                }
                match body.queued_tasks {
                    None => {}
                    Some(None) => add(&mut change, "queued_tasks", "unset"),
                    Some(Some(queued_tasks)) => add(&mut change, "queued_tasks", queued_tasks),
                }
                match body.rate {
                    None => {}
                    Some(None) => add(&mut change, "rate", "unset"),
                    Some(Some(rate)) => {
                        add(&mut change, "tasks_per_second", rate.tasks_per_second);
                        add(&mut change, "burst", rate.burst);
                    }
                }
                ("tenant.quota", format!("tenant {tenant}"))
            }
            Command::SetResourceQuota(body) => {
                tenant = body.tenant.map(|tenant| self.tenant_name(tenant)).unwrap_or_default();
                for (limited, amount) in &body.limits {
                    match amount {
                        Some(amount) => add(&mut change, &limited.name(), amount),
                        None => add(&mut change, &limited.name(), "unset"),
                    }
                }
                match body.tenant {
                    Some(_) => ("tenant.quota", format!("tenant {tenant}")),
                    None => ("cluster.quota", "cluster".to_owned()),
                }
            }
            Command::SetIssuingAuthority(body) => {
                add(&mut change, "serial", body.serial);
                add(&mut change, "expires", time(body.not_after_wall_ms));
                ("cluster.issuing-key", "cluster".to_owned())
            }
            Command::SetServiceHalfLife(body) => {
                match body.half_life_ms {
                    Some(half_life_ms) => add(&mut change, "half_life_ms", half_life_ms),
                    None => add(&mut change, "half_life_ms", "unset"),
                }
                ("cluster.half-life", "cluster".to_owned())
            }
            Command::SetIsolation(body) => {
                add(&mut change, "least", body.least.map_or("unset", SandboxLevel::name));
                match body.tenant {
                    Some(id) => {
                        tenant = self.tenant_name(id);
                        ("tenant.isolation", format!("tenant {tenant}"))
                    }
                    None => ("cluster.isolation", "cluster".to_owned()),
                }
            }
            Command::SetNetwork(body) => {
                add(&mut change, "widest", body.widest.map_or("unset", TaskNetwork::name));
                match body.tenant {
                    Some(id) => {
                        tenant = self.tenant_name(id);
                        ("tenant.network", format!("tenant {tenant}"))
                    }
                    None => ("cluster.network", "cluster".to_owned()),
                }
            }
            Command::RecordExec(body) => {
                tenant = self.tenant_name(body.tenant);
                add(&mut change, "program", audit_text(&body.program));
                let AttemptId { task, epoch } = body.attempt;
                let action = match body.event {
                    ExecEvent::Begun => "task.exec",
                    ExecEvent::Ended(exit_code) => {
                        match exit_code {
                            Some(exit_code) => add(&mut change, "exit_code", exit_code),
                            None => add(&mut change, "exit_code", "none"),
                        }
                        "task.exec-end"
                    }
                };
                (action, format!("task {task}, attempt {epoch}"))
            }
            Command::SetRetention(body) => {
                for (retained, time_ms) in &body.times_ms {
                    add(&mut change, &format!("{}_ms", retained.name()), time_ms);
                }
                ("cluster.retention", "cluster".to_owned())
            }
            Command::SetTrustPolicy(body) => {
                add(&mut change, "policy", Digest::of(&body.file));
                ("cluster.trust-policy", "cluster".to_owned())
            }
            Command::AppraiseNode(body) => {
                add(&mut change, "tier", body.appraisal.certified_tier());
                add(&mut change, "claimed", &body.appraisal.claimed);
                if !body.appraisal.note.is_empty() {
                    add(&mut change, "note", &body.appraisal.note);
                }
                ("node.appraise", self.node_name(&body.node))
            }
            Command::DeleteContent(body) => {
                tenant = self.tenant_name(body.tenant);
                ("job.delete", format!("job {}", body.job))
            }
            Command::SetSecret(body) => {
                tenant = self.tenant_name(body.tenant);
                add(&mut change, "version", body.secret.version);
                ("secret.set", format!("secret {}", audit_text(&body.name)))
            }
            Command::RemoveSecret(body) => {
                tenant = self.tenant_name(body.tenant);
                ("secret.remove", format!("secret {}", audit_text(&body.name)))
            }
            Command::SetSchedule(body) => {
                tenant = self.tenant_name(body.tenant);
                add(&mut change, "cron", audit_text(&body.definition.cron));
                add(&mut change, "zone", audit_text(&body.definition.zone));
                add(&mut change, "job", Digest::of(&body.definition.job));
                ("schedule.set", format!("schedule {}", audit_text(&body.name)))
            }
            Command::RemoveSchedule(body) => {
                tenant = self.tenant_name(body.tenant);
                ("schedule.remove", format!("schedule {}", audit_text(&body.name)))
            }
            Command::PauseSchedule(body) => {
                tenant = self.tenant_name(body.tenant);
                let action = if body.paused { "schedule.pause" } else { "schedule.resume" };
                (action, format!("schedule {}", audit_text(&body.name)))
            }
            Command::ReplaceSecretsKey(body) => {
                add(&mut change, "key", body.key);
                ("secret.rekey", "cluster".to_owned())
            }
            Command::FinishSecretsKey(body) => {
                add(&mut change, "key", body.key);
                ("secret.rekey-end", "cluster".to_owned())
            }
            Command::RaiseFeatureLevel(body) => {
                add(&mut change, "feature_level", body.level);
                ("cluster.upgrade", "cluster".to_owned())
            }
            _ => return None,
        };
        Some(own.unwrap_or(Description { action, target, tenant, change }))
    }

    /// Appends the record of an applied command. The state's clock stands in for a missing requester: the cluster itself
    /// made the change.
    pub(crate) fn record_change(
        &mut self,
        description: Description,
        requester: Option<&Requester>,
    ) -> Result<(), Stop> {
        if self.rows.meta.feature_level < AUDIT_LEVEL {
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
        let mut record = AuditRecord::at(at_ms.unwrap_or(now_ms))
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
