//! Latency of a tenant beside another one that sends 100 times its permitted rate. Run it with `cargo bench --bench
//! neighbour`.
//!
//! A server and a worker, each a process of its own. The quiet tenant submits a `noop` task 10 times a second, and waits
//! for its end. The loud one has a quota of 10 tasks a second, and sends 1,000. Phases with and without it alternate.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a bench fails by panicking")]

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use grey_api::{Client, JobCreated, JobStatus, Trust};
use grey_testkit::RunsGrey;
use grey_testkit::cluster::TestCluster;
use grey_testkit::{runtime, wait_until};

const PAIRS: usize = 10;
/// Tasks of the quiet tenant in a phase.
const TASKS: u32 = 100;
/// Time between 2 submissions of the quiet tenant.
const PAUSE: Duration = Duration::from_millis(100);
/// Connections of the loud tenant. Each sends a task every 20 ms.
const CONNECTIONS: u32 = 20;
const LOUD_PAUSE: Duration = Duration::from_millis(20);
const TASK: &str = "{\"executor\":\"noop\"}";

fn client(cluster: &TestCluster, tenant: &str) -> Client {
    let created = cluster.grey(&["token", "create", tenant, "--role", "submitter", "-t", tenant]);
    let token = String::from_utf8(created.stdout).unwrap().trim().to_owned();
    let trust = Trust::from_pem(&std::fs::read(cluster.path("ca.pem")).unwrap()).unwrap();
    Client::new(cluster.address(1).parse().unwrap(), Some(token)).with_trust(trust).with_retries(None)
}

/// The times from submissions to the ends of their tasks, ascending.
async fn quiet(client: &Client) -> Vec<Duration> {
    let begun = Instant::now();
    let mut times = Vec::new();
    for number in 0..TASKS {
        tokio::time::sleep((PAUSE * number).saturating_sub(begun.elapsed())).await;
        let sent = Instant::now();
        let job: JobCreated =
            client.post_bytes("/v1/tasks", "application/json", TASK.into(), None).await.unwrap();
        let path = format!("/v1/jobs/{}?wait_ms=60000", job.job);
        let status: JobStatus = client.get(&path).await.unwrap();
        assert_eq!(status.counts.completed, 1);
        times.push(sent.elapsed());
    }
    times.sort_unstable();
    times
}

/// The requests of the loud tenant, until the flag is set: accepted and refused ones.
async fn loud(client: Arc<Client>, ends: Arc<AtomicBool>, counts: Arc<[AtomicU64; 2]>) {
    let begun = Instant::now();
    for number in 0.. {
        tokio::time::sleep((LOUD_PAUSE * number).saturating_sub(begun.elapsed())).await;
        if ends.load(Ordering::Relaxed) {
            return;
        }
        let sent: Result<JobCreated, _> =
            client.post_bytes("/v1/tasks", "application/json", TASK.into(), None).await;
        counts[usize::from(sent.is_err())].fetch_add(1, Ordering::Relaxed);
    }
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_unstable_by(f64::total_cmp);
    values[values.len() / 2]
}

fn main() {
    // Cargo also runs every benchmark of a workspace as a test. This one does nothing then.
    if std::env::args().any(|argument| argument == "--test") {
        return;
    }
    let cluster = TestCluster::founded(1);
    cluster.start_worker("w1");
    wait_until("the worker is there", || cluster.workers() == 1);
    for tenant in ["quiet", "loud"] {
        cluster.ok(&["tenant", "create", tenant]);
    }
    cluster.ok(&["tenant", "quota", "loud", "--rate", "10"]);
    let (own, other) = (client(&cluster, "quiet"), Arc::new(client(&cluster, "loud")));
    let ms = |time: Duration| time.as_secs_f64() * 1_000.0;
    let (mut medians, mut tails) = (Vec::new(), Vec::new());
    println!("pair  alone p50, p99     beside p50, p99    accepted and refused of the other tenant");
    runtime().block_on(async {
        quiet(&own).await;
        for pair in 1..=PAIRS {
            let alone = quiet(&own).await;
            let (ends, counts) = (Arc::new(AtomicBool::new(false)), Arc::<[AtomicU64; 2]>::default());
            let senders: Vec<_> = (0..CONNECTIONS)
                .map(|_| tokio::spawn(loud(other.clone(), ends.clone(), counts.clone())))
                .collect();
            let beside = quiet(&own).await;
            ends.store(true, Ordering::Relaxed);
            for sender in senders {
                sender.await.unwrap();
            }
            let at = |times: &[Duration], percent: usize| ms(times[times.len() * percent / 100]);
            let [p50, p99] = [50, 99].map(|percent| (at(&alone, percent), at(&beside, percent)));
            println!(
                "{pair:>4}  {:>6.2} {:>6.2} ms   {:>6.2} {:>6.2} ms   {} {}",
                p50.0,
                p99.0,
                p50.1,
                p99.1,
                counts[0].load(Ordering::Relaxed),
                counts[1].load(Ordering::Relaxed)
            );
            medians.push(p50.1 / p50.0);
            tails.push(p99.1 / p99.0);
        }
    });
    let (p50, p99) = (median(medians), median(tails));
    println!(
        "the median rises by {:.0} %, the p99 to {p99:.2} times (medians of the pairs)",
        (p50 - 1.0) * 100.0
    );
    grey_testkit::figures::note("neighbour_p50_ratio", p50);
}
