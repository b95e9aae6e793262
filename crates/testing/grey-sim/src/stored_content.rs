//! The operator of stored content. It sets the cluster's retention times, ends the retention of earlier content, and
//! deletes the content of some ended jobs. For a deletion it takes the facts from the job's records, as a node does.

use std::collections::BTreeMap;

use grey_core::{
    Applied, Command, DeleteContent, Effect, HistoryRecord, JobId, JobRecord, ReleaseStorage, Retained,
    SetRetention, State, StoredBytes,
};

use crate::checkers::charges::stored_by;
use crate::network::NodeIndex;
use crate::workload::WALL_MS;
use crate::world::{Node, World};

const DAY_MS: u64 = 24 * 3_600 * 1_000;
/// The retention time of all data: the shortest one of inputs.
const RETENTION_MS: u64 = DAY_MS;
/// The retention of earlier content ends whenever more than this is stored, in bytes.
const MAX_STORED: u64 = 8 << 20;
/// One of this many ended jobs loses its content early.
const DELETED_ONE_OF: u64 = 4;

/// The content of jobs, from the records of their results.
#[derive(Debug, Default)]
pub struct StoredContent {
    live: BTreeMap<JobId, StoredBytes>,
    /// Ended jobs whose content is to be deleted.
    to_delete: Vec<DeleteContent>,
}

impl StoredContent {
    /// Notes the results and ends of jobs in an entry.
    pub fn note(&mut self, applied: &Applied) {
        let records = || {
            applied.effects.iter().filter_map(|effect| match effect {
                Effect::History(record) => Some(record),
                _ => None,
            })
        };
        // A cancelled job ends before the record of the report that ends its last attempt.
        for record in records() {
            let HistoryRecord::Report(report) = record else { continue };
            for run in &report.runs {
                let Some(context) = &run.context else { continue };
                let stored = stored_by(run);
                if stored.total() > 0 {
                    let sum = self.live.entry(context.job).or_default();
                    *sum = sum.plus(stored);
                }
            }
        }
        for record in records() {
            if let HistoryRecord::Job(job, record) = record {
                self.end(*job, record);
            }
        }
    }

    fn end(&mut self, job: JobId, record: &JobRecord) {
        let Some(stored) = self.live.remove(&job) else { return };
        if job.0.is_multiple_of(DELETED_ONE_OF) {
            let (tenant, tasks, ended_at_ms) = (record.info.tenant, record.info.tasks, record.ended_at_ms);
            self.to_delete.push(DeleteContent {
                tenant,
                job,
                tasks,
                ended_at_ms,
                stored,
                added: Default::default(),
            });
        }
    }
}

fn total(state: &State) -> u64 {
    state.tenants().keys().map(|tenant| state.stored_by(*tenant).total()).sum()
}

impl World {
    /// The next commands about stored content.
    pub fn storage_commands(&mut self, index: NodeIndex) -> Vec<Command> {
        let Some(state) = self.nodes.get(index).and_then(Node::server).map(|server| server.replica().state())
        else {
            return Vec::new();
        };
        if state.retention().is_none() {
            let times_ms = Retained::ALL.into_iter().map(|retained| (retained, RETENTION_MS)).collect();
            return vec![Command::SetRetention(SetRetention { times_ms })];
        }
        let mut commands: Vec<Command> = Vec::new();
        let stored = total(state);
        if stored > if self.calm { 0 } else { MAX_STORED } {
            // Wall clocks jump by up to 62 days, so this is later than the end of every job. Each release has another
            // time, so that checkers see it.
            let until_ms = WALL_MS + 90 * DAY_MS + self.now_us / 1_000;
            let retained = [Retained::Logs, Retained::Results, Retained::Inputs];
            let until_ms = retained.into_iter().map(|retained| (retained, until_ms)).collect();
            commands.push(Command::ReleaseStorage(ReleaseStorage { until_ms }));
        }
        if self.node_mutant == Some(crate::NodeMutant::DeleteForAnother) {
            for body in &mut self.content.to_delete {
                body.tenant = grey_core::TenantId(1 + body.tenant.0 % crate::workload::TENANTS);
            }
        }
        commands.extend(self.content.to_delete.drain(..).map(Command::DeleteContent));
        commands
    }

    /// A tenant that is still charged for content.
    pub fn charged_for_content(&self, leader: NodeIndex) -> Option<String> {
        let state = self.nodes.get(leader).and_then(Node::server)?.replica().state();
        let is_charged = |tenant: &&grey_core::TenantId| state.stored_by(**tenant).total() > 0;
        let tenant = state.tenants().keys().find(is_charged)?;
        Some(format!("tenant {tenant} is charged for content whose retention has ended"))
    }
}
