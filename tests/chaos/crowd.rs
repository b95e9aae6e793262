//! Many equal tenants that always have more waiting tasks than the workers can run in the whole test.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use grey_testkit::RunsGrey;
use grey_testkit::cluster::TestCluster;
use grey_testkit::{WAITING, wait_until};
use serde_json::{Value, json};

use super::load::Load;

/// Number of tenants (`--tenants 1000`).
const TENANTS: &str = "GREY_CHAOS_TENANTS";
/// Tasks of one job.
const BATCH: u64 = 1_000;
/// Weight of a tenant that needs more than its equal share: 1000 times the default.
pub const HEAVY_WEIGHT: &str = "1000000";
/// How often the waiting tasks are counted.
const PACE: Duration = Duration::from_secs(1);

pub struct Crowd<'a> {
    cluster: &'a TestCluster,
    tenants: u64,
    /// The crowd submits when fewer tasks wait.
    waiting: u64,
    /// Names of acknowledged jobs: `TENANT-NUMBER`.
    acknowledged: Mutex<BTreeSet<String>>,
    /// The tasks that each tenant had completed when the last one arrived. Later tenants get no credit for these.
    head_starts: BTreeMap<String, u64>,
}

/// Different tasks that use little CPU time, and half a CPU of the workers.
fn job(name: &str) -> Value {
    let task =
        |number| json!({ "name": format!("{name}-{number}"), "command": ["sleep", "0.05"], "cpu": "500m" });
    let defaults = json!({ "retries": { "infrastructure": 50 } });
    json!({ "version": 1, "name": name, "defaults": defaults, "task": (0..BATCH).map(task).collect::<Vec<_>>() })
}

fn tenant(number: u64) -> String {
    format!("crowd{number}")
}

impl<'a> Crowd<'a> {
    /// Submits the requested number of tasks, in turn for each tenant. `heavy` gets a large weight.
    pub fn requested(cluster: &'a TestCluster, load: &Load<'_>, heavy: &str) -> Option<Crowd<'a>> {
        let number = |name: &str| std::env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
        let (waiting, tenants) = (number(WAITING)?, number(TENANTS).unwrap_or(1).max(1));
        let changed = cluster.grey(&["tenant", "quota", heavy, "--weight", HEAVY_WEIGHT]);
        assert_eq!(changed.status, 0, "{}", changed.errors);
        let (begun, acknowledged) = (Instant::now(), Mutex::default());
        let mut crowd = Crowd { cluster, tenants, waiting, acknowledged, head_starts: BTreeMap::new() };
        for number in 0..tenants {
            let created = cluster.grey(&["tenant", "create", &tenant(number)]);
            assert_eq!(created.status, 0, "{}", created.errors);
        }
        let jobs = waiting.div_ceil(BATCH).max(tenants);
        (0..jobs).for_each(|number| crowd.submit(load, number));
        println!("crowd: {tenants} tenants submitted {} tasks within {:.1?}", jobs * BATCH, begun.elapsed());
        crowd.head_starts = crowd.completed();
        Some(crowd)
    }

    fn submit(&self, load: &Load<'_>, number: u64) {
        let tenant = tenant(number % self.tenants);
        let name = format!("{tenant}-{}", number / self.tenants);
        if load.submit(&tenant, &name, &job(&name)).is_some() {
            self.acknowledged.lock().unwrap().insert(name);
        }
    }

    /// How many tasks of the crowd have not started. `None` without a leader.
    fn waiting(&self) -> Option<u64> {
        let tenants = self.cluster.try_json(&["tenant", "list"])?;
        let crowd =
            tenants.as_array()?.iter().filter(|row| row["name"].as_str().unwrap().starts_with("crowd"));
        Some(crowd.filter_map(|row| row["queued_tasks"].as_u64()).sum())
    }

    /// Submits more whenever too few tasks wait, until the load ends.
    pub fn keep_waiting(&self, load: &Load<'_>) {
        let mut next = self.acknowledged.lock().unwrap().len() as u64;
        let mut least = u64::MAX;
        while load.goes_on() {
            load.while_submissions_are_allowed(|| {
                let waiting = self.waiting().unwrap_or(u64::MAX);
                least = least.min(waiting);
                for _ in 0..self.waiting.saturating_sub(waiting).div_ceil(BATCH) {
                    self.submit(load, next);
                    next += 1;
                }
            });
            std::thread::sleep(PACE);
        }
        println!("crowd: at least {least} tasks waited at any time");
    }

    fn jobs(&self) -> Vec<Value> {
        let mut jobs = self.cluster.rows(&["job", "list", "--limit", "0"]);
        jobs.retain(|job| job["tenant"].as_str().unwrap().starts_with("crowd"));
        jobs
    }

    /// How many tasks each tenant has completed.
    fn completed(&self) -> BTreeMap<String, u64> {
        let mut completed = BTreeMap::new();
        for job in self.jobs() {
            let tenant = job["tenant"].as_str().unwrap().to_owned();
            *completed.entry(tenant).or_default() += job["counts"]["completed"].as_u64().unwrap_or_default();
        }
        completed
    }

    /// Cancels the tasks that still wait. Checks that every tenant got its share, and that no task is lost.
    pub fn disperse(self) {
        let since_arrival = |(tenant, tasks): (String, u64)| {
            tasks.saturating_sub(self.head_starts.get(&tenant).copied().unwrap_or(0))
        };
        let completed: Vec<u64> = self.completed().into_iter().map(since_arrival).collect();
        let (least, most) = (completed.iter().min().unwrap(), completed.iter().max().unwrap());
        println!(
            "crowd: each tenant completed {least} to {most} tasks, {} in total",
            completed.iter().sum::<u64>()
        );
        // Shares are running time, and a busy machine makes single tasks longer.
        assert!(*most <= 5 + 2 * least, "equal tenants get unequal shares: {completed:?}");
        let begun = Instant::now();
        for job in self.jobs().iter().filter(|job| job["ended"] != true) {
            let id = job["id"].as_str().unwrap();
            // A job that ends meanwhile has nothing to cancel, and the command exits with 1.
            wait_until("the job is cancelled", || self.cluster.grey(&["job", "cancel", id]).status <= 1);
        }
        wait_until("the crowd has ended", || self.jobs().iter().all(|job| job["ended"] == true));
        println!("crowd: cancelled within {:.1?}", begun.elapsed());
        let jobs = self.jobs();
        for job in &jobs {
            let counts = &job["counts"];
            let ended = counts["completed"].as_u64().unwrap() + counts["cancelled"].as_u64().unwrap();
            assert_eq!(ended, BATCH, "a task failed or is lost: {job}");
        }
        let names: BTreeSet<&str> = jobs.iter().map(|job| job["name"].as_str().unwrap()).collect();
        assert_eq!(names.len(), jobs.len(), "a key is one job's");
        let acknowledged = self.acknowledged.lock().unwrap();
        let lost: Vec<&String> = acknowledged.iter().filter(|name| !names.contains(name.as_str())).collect();
        assert!(lost.is_empty(), "acknowledged and lost: {lost:?}");
    }
}
