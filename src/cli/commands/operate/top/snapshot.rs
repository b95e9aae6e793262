//! The data of a view of a cluster.

use std::collections::BTreeMap;

use grey_api::{
    Client, ClientError, ClusterStatus, EqualWorkers, GpuUsage, HealthStatus, JobStatus, NodeStatus,
    TaskStatus, TenantStatus, UsageSample, WorkerStatus, calls,
};
use grey_client::outcome::is_stopping;
use grey_client::waiting::job::waiting_reason;
use serde::Serialize;

use crate::cli::commands::operate::node::doing;
use crate::cli::output::jobs::title;

/// The most jobs in a view.
pub const JOBS_SHOWN: usize = 20;

/// The most active jobs that are counted for a member of a tenant.
pub const MAX_JOBS_COUNTED: u64 = 1_000;

/// The figures of a whole cluster, which only operators and auditors see.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ClusterView {
    /// The cluster's identity.
    pub cluster: String,
    /// Number of the leader, if known.
    pub leader: Option<u64>,
    pub term: u64,
    pub voters: Vec<u64>,
    pub applied_index: u64,
    /// Level of the leader's admission control.
    pub pressure: String,
    /// The reason why the leader refuses new work, if it does.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub refusing: Option<String>,
    pub health: HealthStatus,
    pub attempts_ended_in_last_minute: u64,
}

/// The state of a cluster at one time, as far as the user may see it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
pub struct Snapshot {
    #[serde(flatten)]
    pub whole: Option<ClusterView>,
    /// Jobs that have not ended.
    pub jobs_live: u64,
    /// The newest jobs that have not ended.
    pub jobs: Vec<JobView>,
    /// The running tasks that use the most CPU time.
    pub tasks: Vec<TaskView>,
    /// Tenants, the busiest first.
    pub tenants: Vec<TenantView>,
    /// Machines, servers first.
    pub nodes: Vec<NodeView>,
    /// For a member of a tenant, instead of `nodes`: the workers that it may use.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub workers: Vec<EqualWorkers>,
}

/// A job at work.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct JobView {
    pub id: String,
    pub name: String,
    /// Its name or else its command, with the work that its submitter has counted.
    pub title: String,
    pub submitted_at_ms: u64,
    pub tenant: String,
    pub tasks: u32,
    pub running_tasks: u64,
    pub waiting_tasks: u64,
    pub ended_tasks: u64,
    pub failed_tasks: u64,
    /// Why none of its tasks runs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waits_because: Option<String>,
}

impl JobView {
    fn new(job: &JobStatus, waits_because: Option<String>) -> JobView {
        let counts = &job.counts;
        JobView {
            id: job.id.clone(),
            name: job.name.clone(),
            title: title(job, false),
            submitted_at_ms: job.created_at_ms,
            tenant: job.tenant.clone(),
            tasks: job.tasks,
            running_tasks: counts.running,
            waiting_tasks: counts.pending + counts.assigned,
            ended_tasks: counts.completed + counts.failed + counts.cancelled,
            failed_tasks: counts.failed,
            waits_because,
        }
    }
}

/// A running task with its latest sample.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct TaskView {
    pub id: String,
    pub job: String,
    pub node: String,
    /// Its name, or its command.
    pub name: String,
    pub requested_cpu_millicores: u64,
    pub requested_memory_bytes: u64,
    #[serde(flatten)]
    pub usage: UsageSample,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gpu: Option<Box<GpuUsage>>,
}

impl TaskView {
    fn new(task: TaskStatus) -> Option<TaskView> {
        let (usage, asked) = task.usage.zip(task.resources)?;
        Some(TaskView {
            id: task.id,
            job: task.job,
            node: task.node.unwrap_or_default(),
            name: if task.name.is_empty() { task.command.join(" ") } else { task.name },
            requested_cpu_millicores: asked.cpu_millicores,
            requested_memory_bytes: asked.memory_bytes,
            usage,
            gpu: task.gpu,
        })
    }
}

/// A tenant at work.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct TenantView {
    pub name: String,
    pub suspended: bool,
    pub pending_tasks: u64,
    /// Tasks that workers hold.
    pub held_tasks: u64,
    /// Those of them that have started.
    pub running_tasks: u64,
    /// Dominant share of the tenant: its largest fraction of the cluster's CPU, memory or slots, in thousandths.
    pub share_permille: u64,
    /// Weight in the fair share, in thousandths.
    pub weight_milli: u32,
}

impl TenantView {
    pub fn waiting_tasks(&self) -> u64 {
        self.pending_tasks.saturating_add(self.held_tasks).saturating_sub(self.running_tasks)
    }
}

/// A machine at work.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct NodeView {
    pub name: String,
    /// `server`, `worker`, or both in one process.
    pub role: String,
    /// Short description of its state.
    pub state: String,
    /// Load of a worker that has registered.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub load: Option<Load>,
}

/// Used capacity of a worker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Load {
    /// Attempts that it holds.
    pub held: u32,
    /// Attempts that it requests.
    pub slots: u32,
    /// CPU that the held attempts request, in thousandths of the worker's CPU, at most 1,000.
    pub cpu_permille: u64,
    /// Memory that they request, likewise.
    pub memory_permille: u64,
}

/// A fraction in thousandths; 0 of 0.
pub fn permille(part: u64, all: u64) -> u64 {
    let found = (u128::from(part) * 1_000).checked_div(u128::from(all)).unwrap_or(0);
    u64::try_from(found).unwrap_or(u64::MAX)
}

fn load(worker: &WorkerStatus) -> Load {
    Load {
        held: worker.held,
        slots: worker.slots,
        cpu_permille: permille(worker.asked_cpu_millicores, worker.cpu_millicores).min(1_000),
        memory_permille: permille(worker.asked_memory_bytes, worker.memory_bytes).min(1_000),
    }
}

/// The nodes. A local cluster lists none, because one process is both server and worker.
fn nodes(cluster: &ClusterStatus, listed: &[NodeStatus]) -> Vec<NodeView> {
    if listed.is_empty() {
        let local = cluster.workers.iter().map(|worker| NodeView {
            name: worker.name.clone(),
            role: "server and worker".to_owned(),
            state: worker.presence.clone(),
            load: Some(load(worker)),
        });
        return local.collect();
    }
    let workers: BTreeMap<&str, &WorkerStatus> =
        cluster.workers.iter().map(|worker| (worker.id.as_str(), worker)).collect();
    let shown = listed.iter().map(|node| NodeView {
        name: node.name.clone(),
        role: node.role.clone(),
        state: doing(node),
        load: node.worker.as_deref().and_then(|id| workers.get(id)).map(|worker| load(worker)),
    });
    shown.collect()
}

fn tenants(cluster: &ClusterStatus, listed: &[TenantStatus]) -> Vec<TenantView> {
    let present = || cluster.workers.iter().filter(|worker| worker.presence != "lost");
    let all = |value: fn(&WorkerStatus) -> u64| present().map(value).fold(0, u64::saturating_add);
    let (cpu, memory) = (all(|worker| worker.cpu_millicores), all(|worker| worker.memory_bytes));
    with_shares(listed, cpu, memory, all(|worker| worker.slots.into()))
}

/// The tenants with their shares of this capacity. An amount of 0 does not count.
fn with_shares(listed: &[TenantStatus], cpu: u64, memory: u64, slots: u64) -> Vec<TenantView> {
    let mut shown: Vec<TenantView> = listed
        .iter()
        .map(|tenant| TenantView {
            name: tenant.name.clone(),
            suspended: tenant.suspended,
            pending_tasks: tenant.queued_tasks,
            held_tasks: tenant.held_tasks,
            running_tasks: tenant.running_tasks.unwrap_or(tenant.held_tasks),
            share_permille: permille(
                tenant.running_cpu_millicores.unwrap_or(tenant.used_cpu_millicores),
                cpu,
            )
            .max(permille(tenant.running_memory_bytes.unwrap_or(tenant.used_memory_bytes), memory))
            .max(permille(tenant.running_tasks.unwrap_or(tenant.held_tasks), slots)),
            weight_milli: tenant.weight_milli,
        })
        .collect();
    let rank = |tenant: &TenantView| (tenant.share_permille, tenant.held_tasks, tenant.pending_tasks);
    shown.sort_by(|left, right| rank(right).cmp(&rank(left)).then_with(|| left.name.cmp(&right.name)));
    shown
}

impl Snapshot {
    /// Fetches the state of a cluster from its leader. The API leaves out whatever belongs to other tenants.
    pub async fn of(client: &Client) -> Result<Snapshot, ClientError> {
        // Asking first keeps a refusal for each refresh out of the audit log.
        if client.call(calls::get_identity()).await?.tenant.is_some() {
            return Snapshot::of_member(client).await?.with_work(client).await;
        }
        let cluster = client.call(calls::get_cluster()).await?;
        let listed = client.call(calls::list_nodes()).await?;
        let tenants = client.call(calls::list_tenants()).await?;
        Snapshot::from_parts(cluster, &listed.nodes, &tenants.tenants).with_work(client).await
    }

    async fn of_member(client: &Client) -> Result<Snapshot, ClientError> {
        let workers = client.call(calls::get_capacity()).await?.workers;
        let own = client.call(calls::list_tenants()).await?.tenants;
        let active = client.call(calls::list_jobs().state("active").limit(MAX_JOBS_COUNTED)).await?;
        let all = |each: fn(&EqualWorkers) -> u64| {
            let present = workers.iter().filter(|equal| equal.present);
            present
                .map(|equal| each(equal).saturating_mul(equal.names.len() as u64))
                .fold(0, u64::saturating_add)
        };
        let tenants =
            with_shares(&own, all(|equal| equal.cpu_millicores), all(|equal| equal.memory_bytes), 0);
        Ok(Snapshot { jobs_live: active.jobs.len() as u64, tenants, workers, ..Snapshot::default() })
    }

    /// Adds the newest jobs and the busiest tasks.
    async fn with_work(self, client: &Client) -> Result<Snapshot, ClientError> {
        let (mut jobs, mut tasks) = (Vec::new(), Vec::new());
        if self.jobs_live > 0 {
            let busiest = client.call(calls::list_busiest_tasks()).await?;
            tasks = busiest.tasks.into_iter().filter_map(TaskView::new).collect();
            let page = calls::list_jobs().limit(JOBS_SHOWN as u64);
            let mut newest = client.call(page.clone().state("active")).await?;
            if newest.jobs.len() < JOBS_SHOWN && (newest.jobs.len() as u64) < self.jobs_live {
                // The filter leaves out jobs whose cancelled tasks still use their workers.
                let any = client.call(page).await?;
                let is_new = |job: &JobStatus| newest.jobs.iter().all(|listed| listed.id != job.id);
                let stopping: Vec<_> = any.jobs.into_iter().filter(is_stopping).filter(is_new).collect();
                newest.jobs.extend(stopping);
            }
            for job in newest.jobs.iter().filter(|job| !job.ended).take(JOBS_SHOWN) {
                let reason = match waiting_reason(client, job).await {
                    // The job or its tenant is gone since.
                    Err(ClientError::Refused(_)) => None,
                    reason => reason?,
                };
                jobs.push(JobView::new(job, reason));
            }
        }
        Ok(Snapshot { jobs, tasks, ..self })
    }

    fn from_parts(cluster: ClusterStatus, listed: &[NodeStatus], of_tenants: &[TenantStatus]) -> Snapshot {
        Snapshot {
            jobs: Vec::new(),
            tasks: Vec::new(),
            tenants: tenants(&cluster, of_tenants),
            nodes: nodes(&cluster, listed),
            workers: Vec::new(),
            jobs_live: cluster.jobs_live,
            whole: Some(ClusterView {
                health: cluster.diagnosis(grey_client::clock::wall_ms()),
                cluster: cluster.cluster,
                leader: cluster.leader,
                term: cluster.term,
                voters: cluster.voters,
                applied_index: cluster.applied_index,
                pressure: cluster.pressure,
                refusing: cluster.refusing,
                attempts_ended_in_last_minute: cluster.attempts_ended_in_last_minute,
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cluster(workers: &[(&str, &str, u64, u64, u32)]) -> ClusterStatus {
        let workers: Vec<serde_json::Value> = workers
            .iter()
            .map(|(id, presence, cpu, asked, held)| {
                serde_json::json!({
                    "id": id, "node": "", "name": format!("host-{id}"), "sandbox": "", "presence": presence, "held": held,
                    "slots": 10, "cpu_millicores": cpu, "memory_bytes": 1_000, "asked_cpu_millicores": asked,
                    "asked_memory_bytes": 250,
                })
            })
            .collect();
        let status = serde_json::json!({
            "cluster": "c", "class": "lab", "version": "0", "server": 1, "leader": 1, "term": 3, "voters": [1], "applied_index": 9,
            "state_hash": "", "reports": 0, "jobs_submitted": 0, "tasks_submitted": 0, "jobs_live": 2, "stale_placements": 0,
            "refused_results": 0, "attempts_ended_in_last_minute": 60, "pressure": "normal", "workers": workers, "data_dir": "",
            "process_id": 1, "retention": serde_json::to_value(grey_api::RetentionStatus::default()).unwrap(),
        });
        serde_json::from_value(status).unwrap()
    }

    fn tenant(name: &str, waiting: u64, held: u64, cpu: u64) -> TenantStatus {
        TenantStatus {
            room: None,
            aliases: Vec::new(),
            name: name.to_owned(),
            suspended: false,
            weight_milli: 1_000,
            defaults: grey_api::TenantDefaults::default(),
            stored: None,
            disconnect: Default::default(),
            quota: Default::default(),
            queued_tasks: waiting,
            held_tasks: held,
            used_cpu_millicores: cpu,
            used_memory_bytes: 0,
            running_tasks: None,
            running_cpu_millicores: None,
            running_memory_bytes: None,
            quota_used: Default::default(),
            quota_parts: None,
            least_isolation: None,
            widest_network: None,
            forbids_entering: false,
            enforces_ownership: true,
            owners: Vec::new(),
            user: None,
        }
    }

    #[test]
    fn tenant_share_is_dominant_share_and_busiest_tenant_is_first() {
        let workers = [("w1", "present", 4_000, 3_000, 3), ("w2", "lost", 4_000, 0, 0)];
        let of_tenants = [tenant("a", 7, 0, 0), tenant("b", 0, 1, 2_000), tenant("c", 9, 4, 100)];
        let snapshot = Snapshot::from_parts(cluster(&workers), &[], &of_tenants);
        let found: Vec<(&str, u64)> =
            snapshot.tenants.iter().map(|tenant| (tenant.name.as_str(), tenant.share_permille)).collect();
        // Half of the CPUs; four of ten slots; nothing.
        assert_eq!(found, [("b", 500), ("c", 400), ("a", 0)]);
    }

    #[test]
    fn local_cluster_is_one_node_and_other_clusters_list_their_nodes() {
        let workers = [("w1", "present", 4_000, 6_000, 3)];
        let local = Snapshot::from_parts(cluster(&workers), &[], &[]);
        let load = Load { held: 3, slots: 10, cpu_permille: 1_000, memory_permille: 250 };
        let machine = NodeView {
            name: "host-w1".to_owned(),
            role: "server and worker".to_owned(),
            state: "present".to_owned(),
            load: Some(load),
        };
        assert_eq!(local.nodes, [machine]);

        let node = |name: &str, server: Option<u64>, worker: Option<&str>, standing: &str| NodeStatus {
            id: String::new(),
            name: name.to_owned(),
            role: if server.is_some() { "server" } else { "worker" }.to_owned(),
            standing: standing.to_owned(),
            cordoned: false,
            server,
            leads: server == Some(1),
            address: None,
            version: None,
            feature_level: None,
            tier: String::new(),
            admitted_at_ms: 0,
            worker: worker.map(str::to_owned),
            presence: worker.map(|_| "present".to_owned()),
            health: None,
            held: None,
            slots: None,
            closure: None,
            shut_executors: Vec::new(),
            replication: None,
            sandbox: None,
            limits_missing: None,
            full_missing: None,
            appraisal: None,
            shape: None,
            join_token: None,
            owner: None,
        };
        let listed = [
            node("s1", Some(1), None, "admitted"),
            node("s2", Some(2), None, "admitted"),
            node("a", None, Some("w1"), "admitted"),
            node("b", None, None, "blocked"),
        ];
        let several = Snapshot::from_parts(cluster(&workers), &listed, &[]);
        let found: Vec<(&str, &str, Option<Load>)> =
            several.nodes.iter().map(|node| (node.name.as_str(), node.state.as_str(), node.load)).collect();
        let expected = [
            ("s1", "leads", None),
            ("s2", "follows", None),
            ("a", "present", Some(load)),
            ("b", "blocked", None),
        ];
        assert_eq!(found, expected);
    }

    #[test]
    fn permille_of_zero_total_is_zero() {
        for (part, all, expected) in
            [(0, 0, 0), (5, 0, 0), (1, 3, 333), (3, 2, 1_500), (u64::MAX, 1, u64::MAX)]
        {
            assert_eq!(permille(part, all), expected, "{part} of {all}");
        }
    }
}
