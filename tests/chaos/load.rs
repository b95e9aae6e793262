//! Sustained load on a cluster: one tenant keeps thousands of tasks waiting, and another one submits a task at
//! a time, which must not wait for them.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, RwLock};
use std::thread::Scope;
use std::time::{Duration, Instant, SystemTime};

use grey_testkit::RunsGrey;
use grey_testkit::cluster::TestCluster;
use grey_testkit::tenant::EndsWithMe;
use grey_testkit::{WAITING, wait_until};
use serde_json::{Value, json};

/// Keeps a backlog.
const BUSY: &str = "busy";
/// Submits one task at a time.
const LIGHT: &str = "light";
/// So many tenants do that in turn beside a crowd, because the share of a single one is less than a task at a time.
const LIGHT_BESIDE_CROWD: usize = 16;
/// Connections over which the busy tenant submits at once.
const CONNECTIONS: usize = 3;
/// Tasks of one of its jobs, all different.
const BATCH: u64 = 1_000;
/// It submits while fewer of its tasks than this wait; each connection may exceed it by one batch.
const BACKLOG: u64 = 3_000;
/// Pause of the light tenant between two tasks. The busy one checks its backlog 10 times as often.
const REST: Duration = Duration::from_secs(2);
/// The longest that a task of the light tenant may wait. The lease of its worker may have to end first, on a
/// machine that others use too.
const MAX_WAIT: Duration = Duration::from_secs(60);
/// Half of them must start sooner. The backlog takes several times as long.
const DEFAULT_WAIT: Duration = Duration::from_secs(5);
/// How long the backlog may take to end once nothing is added to it.
const DRAIN: Duration = Duration::from_secs(300);

/// How long a task of the light tenant took.
#[derive(Debug, Clone, Copy)]
struct Probe {
    /// From the first attempt to submit it to the acknowledgement.
    acknowledged: Duration,
    /// From the acknowledgement to the start.
    waited: Duration,
}

/// The two tenants, and their acknowledged jobs.
pub struct Load<'a> {
    cluster: &'a TestCluster,
    ends: AtomicBool,
    /// Locked for writing while no tenant may submit.
    submits: RwLock<()>,
    next_batch: AtomicU64,
    /// The busy tenant's jobs by their names.
    batches: Mutex<BTreeMap<String, String>>,
    /// Tasks of the light tenant in the order of their submission.
    probes: Mutex<Vec<Probe>>,
}

fn light_tenants() -> Vec<String> {
    match std::env::var_os(WAITING) {
        Some(_) => (0..LIGHT_BESIDE_CROWD).map(|number| format!("{LIGHT}{number}")).collect(),
        None => vec![LIGHT.to_owned()],
    }
}

/// The median and the longest of some times.
fn spread(times: impl Iterator<Item = Duration>) -> (Duration, Duration) {
    let mut times: Vec<Duration> = times.collect();
    times.sort_unstable();
    (times.get(times.len() / 2).copied().unwrap_or_default(), times.last().copied().unwrap_or_default())
}

/// A file of tasks that all differ; every other one starts a process.
fn batch(name: &str) -> Value {
    let task = |number| match number % 2 {
        0 => json!({ "name": format!("n{number}"), "executor": "noop" }),
        _ => json!({ "name": format!("n{number}"), "command": ["true"], "cpu": "500m" }),
    };
    let tasks: Vec<Value> = (0..BATCH).map(task).collect();
    json!({ "version": 1, "name": name, "defaults": { "retries": { "infrastructure": 50 } }, "task": tasks })
}

impl<'a> Load<'a> {
    pub fn new(cluster: &'a TestCluster) -> Load<'a> {
        for tenant in light_tenants().iter().map(String::as_str).chain([BUSY]) {
            let created = cluster.grey(&["tenant", "create", tenant]);
            assert_eq!(created.status, 0, "{}", created.errors);
        }
        Load {
            cluster,
            ends: AtomicBool::new(false),
            submits: RwLock::default(),
            next_batch: AtomicU64::new(0),
            batches: Mutex::default(),
            probes: Mutex::default(),
        }
    }

    /// Starts both tenants, and waits for the backlog. They end when the returned guard is dropped.
    pub fn start<'scope>(&'scope self, scope: &'scope Scope<'scope, '_>) -> EndsWithMe<'scope> {
        let end = EndsWithMe(&self.ends);
        for _ in 0..CONNECTIONS {
            scope.spawn(|| self.keep_backlog());
        }
        scope.spawn(|| self.probe_on_and_on());
        wait_until("the busy tenant has a backlog", || self.waiting().is_some_and(|tasks| tasks >= BACKLOG));
        end
    }

    pub fn goes_on(&self) -> bool {
        !self.ends.load(Ordering::Relaxed)
    }

    /// Calls `submit` as soon as tenants may submit. [`Load::at_rest`] waits for its end.
    pub fn while_submissions_are_allowed(&self, submit: impl FnOnce()) {
        let _submits = self.submits.read().unwrap();
        submit();
    }

    /// How many tasks of the busy tenant have not started.
    fn waiting(&self) -> Option<u64> {
        let tenants = self.cluster.try_json(&["tenant", "list"])?;
        let busy = tenants.as_array()?.iter().find(|tenant| tenant["name"] == BUSY)?;
        Some(busy["queued_tasks"].as_u64()? + busy["held_tasks"].as_u64()? - busy["running_tasks"].as_u64()?)
    }

    /// Submits under a key until the acknowledgement. Returns the job; `None` if the load ends first.
    pub fn submit(&self, tenant: &str, name: &str, job: &Value) -> Option<String> {
        let file = self.cluster.path(&format!("{name}.json"));
        std::fs::write(&file, job.to_string()).unwrap();
        let arguments = ["submit", "-q", "-t", tenant, "--key", name, file.to_str().unwrap()];
        while self.goes_on() {
            let ran = self.cluster.grey(&arguments);
            if ran.status == 0 {
                return Some(ran.text.trim().to_owned());
            }
        }
        None
    }

    fn keep_backlog(&self) {
        while self.goes_on() {
            if self.waiting().is_none_or(|tasks| tasks >= BACKLOG) {
                std::thread::sleep(REST / 10);
                continue;
            }
            let _submits = self.submits.read().unwrap();
            let name = format!("b{}", self.next_batch.fetch_add(1, Ordering::Relaxed));
            if let Some(job) = self.submit(BUSY, &name, &batch(&name)) {
                self.batches.lock().unwrap().insert(name, job);
            }
        }
    }

    fn probe_on_and_on(&self) {
        for (number, tenant) in light_tenants().iter().cycle().enumerate() {
            std::thread::sleep(REST);
            if !self.goes_on() {
                return;
            }
            let _submits = self.submits.read().unwrap();
            if let Some(probe) = self.probe(tenant, &format!("p{number}")) {
                self.probes.lock().unwrap().push(probe);
            }
        }
    }

    /// Runs one task. `None` if the load ends before the acknowledgement.
    fn probe(&self, tenant: &str, name: &str) -> Option<Probe> {
        let task = json!({ "name": name, "command": ["true"], "retries": { "infrastructure": 50 } });
        let begun = Instant::now();
        let job = self.submit(tenant, name, &json!({ "version": 1, "name": name, "task": [task] }))?;
        let (acknowledged, at, since) = (begun.elapsed(), SystemTime::now(), Instant::now());
        loop {
            // This fails while there is no leader.
            let ended = self.cluster.grey(&["job", "wait", "-q", &job]).status == 0;
            let results = ended.then(|| self.cluster.try_json(&["job", "result", &job])).flatten();
            if let Some(started_ms) = results.and_then(|tasks| tasks[0]["result"]["started_at_ms"].as_u64()) {
                let started = SystemTime::UNIX_EPOCH + Duration::from_millis(started_ms);
                let waited = started.duration_since(at).unwrap_or_default();
                return Some(Probe { acknowledged, waited });
            }
            if since.elapsed() > 2 * MAX_WAIT {
                return Some(Probe { acknowledged, waited: since.elapsed() });
            }
        }
    }

    /// Calls `look` while no tenant submits and no worker gets new tasks, so that the backlog stays the same.
    pub fn at_rest(&self, look: impl FnOnce()) {
        let _nobody_submits = self.submits.write().unwrap();
        let all = |verb: &str| {
            for worker in ["w1", "w2"] {
                wait_until("the worker is told", || self.cluster.grey(&["node", verb, worker]).status == 0);
            }
        };
        all("cordon");
        look();
        all("uncordon");
    }

    /// How many tasks of the light tenant have started.
    pub fn probed(&self) -> usize {
        self.probes.lock().unwrap().len()
    }

    /// Describes how long the light tenant's tasks have waited from this one on. Fails if one waited too long.
    pub fn waits(&self, from: usize) -> String {
        let probes = self.probes.lock().unwrap()[from..].to_vec();
        let (median, longest) = spread(probes.iter().map(|probe| probe.waited));
        assert!(longest < MAX_WAIT, "a task waited for {longest:?} beside a backlog: {probes:?}");
        let (_, acknowledged) = spread(probes.iter().map(|probe| probe.acknowledged));
        format!(
            "{} single task(s) acknowledged within {acknowledged:.1?}, started after {median:.1?} (median), {longest:.1?} (longest)",
            probes.len()
        )
    }

    /// Checks that every acknowledged job of the busy tenant ends, once, and that the light tenant has not
    /// waited for it.
    pub fn settle(&self) {
        println!("load: {}", self.waits(0));
        let (median, _) = spread(self.probes.lock().unwrap().iter().map(|probe| probe.waited));
        assert!(median < DEFAULT_WAIT, "single tasks waited for {median:?} beside a backlog");
        let (acknowledged, begun) = (self.batches.lock().unwrap().clone(), Instant::now());
        let jobs = loop {
            let mut jobs = self.cluster.rows(&["job", "list", "--limit", "0"]);
            jobs.retain(|job| job["tenant"] == BUSY);
            if !jobs.is_empty() && jobs.iter().all(|job| job["ended"] == true) {
                break jobs;
            }
            assert!(begun.elapsed() < DRAIN, "the backlog does not end: {:?}", jobs.first());
            std::thread::sleep(REST / 4);
        };
        let mut names: BTreeMap<&str, &str> = BTreeMap::new();
        for job in &jobs {
            assert_eq!(job["counts"]["completed"], BATCH, "{job}");
            let twice = names.insert(job["name"].as_str().unwrap(), job["id"].as_str().unwrap());
            assert_eq!(twice, None, "a key is one job's: {job}");
        }
        for (name, job) in &acknowledged {
            assert_eq!(names.get(name.as_str()), Some(&job.as_str()), "{name} was acknowledged and is lost");
        }
        let tasks = jobs.len() as u64 * BATCH;
        println!("load: {tasks} tasks of {} jobs, drained after {:.1?}", jobs.len(), begun.elapsed());
    }
}
