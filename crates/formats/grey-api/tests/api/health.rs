//! The health that follows from the fields of a status.

use grey_api::health::Condition;
use grey_api::{ClusterStatus, HealthStatus, RetentionStatus};
use serde_json::{Value, json};

const DAY_MS: u64 = 24 * 3_600_000;

fn with(mut base: Value, changes: Value) -> Value {
    base.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
    base
}

fn worker(changes: Value) -> Value {
    let base = json!({"id": "w1", "node": "", "name": "a", "sandbox": "", "presence": "present", "held": 0, "slots": 1,
        "cpu_millicores": 1, "memory_bytes": 1});
    with(base, changes)
}

fn server(changes: Value) -> Value {
    with(json!({"server": 2, "name": "s2", "state": "in_step", "behind_entries": 0, "votes": true}), changes)
}

fn diagnosis(changes: Value) -> HealthStatus {
    let base = json!({
        "cluster": "c", "class": "lab", "version": "0", "server": 1, "leader": 1, "term": 3, "voters": [1, 2, 3],
        "applied_index": 9, "state_hash": "", "reports": 0, "jobs_submitted": 0, "tasks_submitted": 0, "jobs_live": 2,
        "stale_placements": 0, "refused_results": 0, "pressure": "normal", "data_dir": "", "process_id": 1,
        "retention": RetentionStatus::default(), "workers": [worker(json!({}))], "servers": [server(json!({}))],
    });
    serde_json::from_value::<ClusterStatus>(with(base, changes)).unwrap().diagnosis(0)
}

#[test]
fn status_yields_exactly_its_conditions_with_the_most_urgent_first() {
    let second = |changes| json!({"workers": [worker(json!({})), worker(changes)]});
    let key = |days: u64, left: u64| json!({"issuing_key": {"issuer": "", "serial": 1, "not_after_ms": days * DAY_MS, "servers_left": left, "here": true}});
    for (changes, expected) in [
        (json!({}), ""),
        (json!({"leader": null}), "no_leader"),
        (json!({"refusing": "full"}), "disk_full"),
        (json!({"servers": [server(json!({"disk_full": true}))]}), "disk_full"),
        (json!({"servers": [server(json!({"state": "snapshot"}))]}), ""),
        (json!({"servers": [server(json!({"state": "lost"}))]}), "server_lost"),
        (json!({"losses_tolerated": 0, "voters": [1]}), ""),
        (json!({"losses_tolerated": 0, "workers": []}), "no_workers no_loss_tolerated"),
        (json!({"workers": [], "jobs_live": 0}), "cluster_empty"),
        (second(json!({"presence": "lost"})), "worker_lost"),
        (second(json!({"presence": "lost", "blocked": true})), ""),
        (second(json!({"presence": "lost", "cordoned": true})), "worker_paused"),
        (second(json!({"presence": "lost", "cordoned": true, "held": 1})), "worker_lost"),
        (second(json!({"slots": 0, "closure": "disk_full"})), "worker_disk_full"),
        (key(31, 0), ""),
        (key(31, 1), "key_exposed"),
        (key(30, 1), "key_expiring key_exposed"),
    ] {
        let names: Vec<String> =
            diagnosis(changes.clone()).findings.into_iter().map(|one| one.condition).collect();
        assert_eq!(names.join(" "), expected, "{changes}");
    }
}

#[test]
fn outage_of_many_workers_is_counted_in_full_and_listed_in_part() {
    let health =
        diagnosis(json!({"jobs_live": 0, "workers": vec![worker(json!({"presence": "lost"})); 1_000]}));
    assert_eq!((health.count(Condition::WorkerLost), health.findings.len()), (1_000, 20));
    assert_eq!(health.summary().next().unwrap().1[4..], ["a is lost", "and 995 more"]);
}
