//! Measures a cluster during a rollout: probes, the workers' metrics, restarts, and the hashes of the servers' states.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::cluster::{IN_SCRATCH, rows, text};
use super::engine::{DIVERGED_STATUS, Engine, Node};
use super::judge::{Count, Sample, StateHash};

/// Probes on workers of each version.
const PROBES: u32 = 5;
/// A probe starts a program and prints a line, which has this SHA-256.
const PROBE: &str = "env true && echo probe";
const PROBE_DIGEST: &str = "25be323556dad377abb57fe7ec8c4b99a6527f488dda28d0c9b686528659c909";
/// Time for all probes of a sample, in seconds.
const PROBE_LIMIT_S: u64 = 20;
/// Workers of each version whose metrics are read.
const MAX_SCRAPED_WORKERS: usize = 3;
/// Outcomes that are the worker's fault.
const OF_WORKER: &[&str] = &["infrastructure"];
/// These can also be a tenant's mistake, so they count only in a comparison with old workers at the same time.
const FAILED_STARTS: &[&str] = &["infrastructure", "command_not_found", "command_not_executable"];

/// Labels of workers, such as `track=canary`.
pub type Labels = &'static [(&'static str, &'static str)];

/// The job of the probes, as a task file. `old` is empty when no worker has the old version.
fn probes(new: Labels, old: Option<Labels>) -> Value {
    let task = |name: &str, labels: Labels| {
        let labels: BTreeMap<&str, &str> = labels.iter().copied().collect();
        json!({
            "name": name, "count": PROBES, "command": ["sh", "-c", PROBE], "memory": "8MiB", "priority": 200,
            "timeout": format!("{PROBE_LIMIT_S}s"), "constraints": {"labels": labels},
            // With any reservation, a probe would wait on a busy worker, and a sound version would look slow.
            "cpu": "0",
            // A retry on another worker would hide the failure.
            "retries": {"failure": 0, "infrastructure": 0},
        })
    };
    let tasks: Vec<Value> =
        [Some(task("new", new)), old.map(|old| task("old", old))].into_iter().flatten().collect();
    json!({"version": 1, "name": "rollout-probe", "task": tasks})
}

/// Runs the probes, and prints their job, their tasks, the nodes and the state of each server.
fn script(probes: &Value) -> String {
    format!(
        r#"{IN_SCRATCH}
cat >probe.json <<'END'
{probes}
END
job=$(timeout {PROBE_LIMIT_S} grey-operate --quiet submit probe.json) || exit 1
timeout {PROBE_LIMIT_S} grey-operate --quiet job wait "$job" >/dev/null 2>&1
grey-operate --quiet job status "$job" -o jsonl || exit 1
grey-operate --quiet task list --job "$job" --limit 0 -o jsonl || exit 1
grey-operate --quiet cancel "$job" >/dev/null 2>&1
grey-operate --quiet node list -o jsonl >nodes || exit 1
cat nodes
for server in $(sed -n 's/.*"address":"\([^"]*\)".*/\1/p' nodes); do
  GREY_ADDR=https://$server timeout 5 grey-operate --quiet cluster status --here -o jsonl >state.$server 2>/dev/null &
done
wait
cat state.*
"#
    )
}

/// Judges a probe: whether it failed, and the milliseconds from its submission to its end.
fn probe(task: &Value, submitted_ms: u64) -> (bool, u64) {
    let result = &task["result"];
    match (result["started_at_ms"].as_u64(), result["duration_us"].as_u64()) {
        (Some(started_ms), Some(ran_us)) => {
            let latency_ms = (started_ms + ran_us / 1_000).saturating_sub(submitted_ms);
            (task["state"] != "completed" || result["stdout"]["digest"] != PROBE_DIGEST, latency_ms)
        }
        _ => (true, 1_000 * PROBE_LIMIT_S),
    }
}

/// Work and states from the output of the script.
fn read(output: &str, nodes: &[Node], version: &str) -> Result<Sample, String> {
    let rows = rows(output);
    let job = rows.iter().find(|row| row.get("created_at_ms").is_some());
    let submitted_ms =
        job.and_then(|job| job["created_at_ms"].as_u64()).ok_or("the job of the probes is missing")?;
    let mut sample = Sample::default();
    for task in rows.iter().filter(|row| row.get("command").is_some()) {
        let (has_failed, latency_ms) = probe(task, submitted_ms);
        let work = if text(task, "name").starts_with("new") { &mut sample.new } else { &mut sample.old };
        work.probes.add(Count { ended: 1, failed: u64::from(has_failed) });
        work.latencies_ms.push(latency_ms);
    }
    let servers: BTreeMap<u64, &str> =
        rows.iter().filter_map(|row| Some((row["server"].as_u64()?, row["name"].as_str()?))).collect();
    for status in rows.iter().filter(|row| row.get("state_hash").is_some()) {
        let Some(server) = status["server"].as_u64().and_then(|number| servers.get(&number)) else {
            continue;
        };
        sample.states.push(StateHash {
            server: (*server).to_owned(),
            is_new: nodes.iter().any(|node| node.name == *server && node.version == version),
            index: status["applied_index"].as_u64().unwrap_or_default(),
            hash: text(status, "state_hash").to_owned(),
        });
    }
    Ok(sample)
}

/// Ended attempts in a worker's metrics.
fn attempts(metrics: &str, failures: &[&str]) -> Count {
    let mut count = Count::default();
    for line in metrics.lines().filter_map(|line| line.strip_prefix("grey_worker_attempts_ended_total{")) {
        let Some((labels, value)) = line.split_once("} ") else { continue };
        let ended = value.split(' ').next().and_then(|value| value.parse().ok()).unwrap_or_default();
        let is_failed = failures.iter().any(|outcome| labels.contains(&format!("\"{outcome}\"")));
        count.add(Count { ended, failed: if is_failed { ended } else { 0 } });
    }
    count
}

/// Takes samples of a cluster in which some nodes have a new version.
pub struct Sampler<'a> {
    engine: &'a dyn Engine,
    version: &'a str,
    /// Attempts of each worker at the last sample: metrics count from the start of a process.
    counted: BTreeMap<String, Count>,
    /// The outcomes that `counted` has as failures.
    failures: &'static [&'static str],
    /// Restarts of nodes that had the version before the rollout.
    earlier_restarts: BTreeMap<String, u32>,
}

impl<'a> Sampler<'a> {
    pub fn new(engine: &'a dyn Engine, version: &'a str) -> Result<Sampler<'a>, String> {
        let earlier = engine.nodes()?.into_iter().filter(|node| node.version == version);
        let earlier_restarts = earlier.map(|node| (node.name, node.restarts)).collect();
        Ok(Sampler { engine, version, counted: BTreeMap::new(), failures: FAILED_STARTS, earlier_restarts })
    }

    /// Restarts of a node since the rollout began.
    pub fn restarts(&self, node: &Node) -> u32 {
        node.restarts.saturating_sub(self.earlier_restarts.get(&node.name).copied().unwrap_or(0))
    }

    /// Attempts that some workers ended since their last sample. A worker that does not answer counts for nothing here:
    /// probes and restarts show it.
    fn attempts_of(&mut self, nodes: &[&Node]) -> Count {
        let mut sum = Count::default();
        let workers = nodes.iter().filter(|node| node.is_ready && node.is_worker());
        for worker in workers.take(MAX_SCRAPED_WORKERS) {
            let Ok(metrics) = self.engine.metrics(&worker.name) else { continue };
            let now = attempts(&metrics, self.failures);
            if let Some(before) = self.counted.insert(worker.name.clone(), now) {
                sum.add(Count {
                    ended: now.ended.saturating_sub(before.ended),
                    failed: now.failed.saturating_sub(before.failed),
                });
            }
        }
        sum
    }

    /// Measures now. The labels are those of workers of the new and of the old version.
    pub fn sample(&mut self, new: Labels, old: Option<Labels>) -> Result<Sample, String> {
        let output = self.engine.operate(&script(&probes(new, old)));
        let nodes = self.engine.nodes()?;
        let (news, olds): (Vec<&Node>, Vec<&Node>) =
            nodes.iter().partition(|node| node.version == self.version);
        let diverged = news.iter().find(|node| node.is_server() && node.last_exit == Some(DIVERGED_STATUS));
        let diverged = diverged.or_else(|| olds.iter().find(|node| node.refuses_its_state()));
        let exits = Sample {
            restarts: news.iter().map(|node| self.restarts(node)).sum(),
            diverged: diverged.map(|node| node.name.clone()),
            ..Sample::default()
        };
        // Servers that crash may leave nobody to run the probes.
        if output.is_err() && exits.has_fatal_exits() {
            return Ok(exits);
        }
        let mut sample = Sample {
            restarts: exits.restarts,
            diverged: exits.diverged,
            ..read(&output?, &nodes, self.version)?
        };
        let failures = if old.is_some() { FAILED_STARTS } else { OF_WORKER };
        if std::mem::replace(&mut self.failures, failures) != failures {
            self.counted.clear();
        }
        sample.new.attempts = self.attempts_of(&news);
        sample.old.attempts = self.attempts_of(&olds);
        Ok(sample)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::deploy::engine::SERVERS;

    #[test]
    fn output_of_the_script_becomes_a_sample() {
        let node = |name: &str, version: &str| Node {
            name: name.to_owned(),
            set: SERVERS.to_owned(),
            version: version.to_owned(),
            is_ready: true,
            ..Node::default()
        };
        let output = r#"{"id":"j4","name":"rollout-probe","created_at_ms":1000,"first_task":"t7","tasks":3}
{"id":"t7","name":"new","state":"completed","command":["true"],"result":{"started_at_ms":1200,"duration_us":50000,"stdout":{"digest":"RIGHT"}}}
{"id":"t8","name":"new","state":"pending","command":["true"]}
{"id":"t9","name":"old","state":"failed","command":["true"],"result":{"started_at_ms":1100,"duration_us":1000}}
{"id":"ab","name":"grey-server-0","role":"server","server":1,"leads":true}
{"id":"cd","name":"grey-server-1","role":"server","server":2,"leads":false}
{"server":2,"leader":1,"applied_index":70,"state_hash":"ff"}
"#;
        let nodes = [node("grey-server-0", "1"), node("grey-server-1", "2")];
        let sample = read(&output.replace("RIGHT", PROBE_DIGEST), &nodes, "2").unwrap();
        assert_eq!(read(output, &nodes, "2").unwrap().new.probes.failed, 2, "a wrong output is a failure");
        assert_eq!(
            (sample.new.probes, sample.new.latencies_ms),
            (Count { ended: 2, failed: 1 }, vec![250, 20_000])
        );
        assert_eq!((sample.old.probes, sample.old.latencies_ms), (Count { ended: 1, failed: 1 }, vec![101]));
        let server = "grey-server-1".to_owned();
        assert_eq!(sample.states, [StateHash { server, is_new: true, index: 70, hash: "ff".to_owned() }]);
        assert!(read("", &nodes, "2").is_err());
    }

    #[test]
    fn attempts_that_a_worker_cannot_run_are_failures() {
        let metrics = "# TYPE grey_worker_attempts_ended counter\n\
            grey_worker_attempts_ended_total{outcome=\"exited\"} 40\n\
            grey_worker_attempts_ended_total{outcome=\"infrastructure\"} 3\n\
            grey_worker_attempts_ended_total{outcome=\"command_not_found\"} 2\n\
            grey_worker_attempts{state=\"running\"} 9\n";
        assert_eq!(attempts(metrics, FAILED_STARTS), Count { ended: 45, failed: 5 });
        assert_eq!(attempts(metrics, OF_WORKER), Count { ended: 45, failed: 3 });
    }
}
