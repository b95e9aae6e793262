//! Owners of workers on a real cluster: their tokens, their proofs, and the lists of tenants.

use grey_testkit::RunsGrey;
use grey_testkit::cluster::TestCluster;
use grey_testkit::{Ran, wait_until};
use serde_json::{Value, json};

use super::elastic::succeeds;

fn read(cluster: &TestCluster, file: &str) -> Value {
    serde_json::from_slice(&std::fs::read(cluster.path(file)).unwrap()).unwrap()
}

#[test]
fn proof_shows_the_owner_of_the_token_also_after_a_renewal_and_cannot_name_another() {
    let cluster = TestCluster::founded(1);
    assert!(
        cluster
            .grey(&["cluster", "token", "--role", "server", "--owner", "lab"])
            .errors
            .contains("only workers")
    );
    cluster.start_worker_with("w1", &succeeds(&cluster, "cluster token --role worker --owner physics-lab"));
    succeeds(&cluster, "run --proof first.json -- true");
    assert_eq!(cluster.node("w1").unwrap()["owner"], "physics-lab");
    succeeds(&cluster, "cluster rekey --root-key root.key");
    let first = read(&cluster, "first.json");
    wait_until("the worker has a new certificate", || {
        read(&cluster, "w1/node.json")["certificate"] != first["certificate"]
    });
    wait_until("it signs under that one", || {
        succeeds(&cluster, "run --proof second.json -- true");
        read(&cluster, "second.json")["certificate"] != first["certificate"]
    });
    std::fs::write(cluster.path("root.json"), succeeds(&cluster, "cluster root")).unwrap();
    for proof in ["first.json", "second.json"] {
        assert!(succeeds(&cluster, &format!("verify --root root.json {proof}")).contains("physics-lab"));
    }
    std::fs::write(cluster.path("forged.json"), first.to_string().replace("physics-lab", "campus")).unwrap();
    assert_eq!(cluster.grey(&["verify", "--root", "root.json", "forged.json"]).status, 1);
}

#[test]
fn list_of_a_tenant_holds_for_its_tasks_and_its_cache_and_only_its_admin_sets_it() {
    let cluster = TestCluster::founded(1);
    let start = |owner: &str| {
        let line =
            format!("cluster token --role worker --uses 2 --owner {owner} --label pool=a --exact-labels");
        let mut command = cluster.worker_command(owner, Some(&succeeds(&cluster, &line)));
        command.args(["--label", "secure=yes"]);
        cluster.spawn(owner, command);
    };
    start("cloud");
    succeeds(&cluster, "tenant create ada");
    let admin = succeeds(&cluster, "token create boss --role tenant-admin --tenant default");
    let as_admin = |line: &str| {
        Ran::of(
            cluster.command(&line.split(' ').collect::<Vec<_>>()).env("GREY_TOKEN", &admin).output().unwrap(),
        )
    };
    let job = json!({ "version": 1, "task": [{ "command": ["date", "+%N"], "cache": "always" }] });
    std::fs::write(cluster.path("job.json"), job.to_string()).unwrap();
    let submit = || succeeds(&cluster, "submit job.json");
    let output = |task: &str| {
        succeeds(&cluster, &format!("task wait {task}"));
        succeeds(&cluster, &format!("task logs {task}"))
    };
    submit();
    let of_cloud = output("t1");
    let worker = &cluster.json(&["cluster", "status"])["workers"][0];
    assert_eq!((&worker["labels"], &worker["owner"]), (&json!({ "pool": "a" }), &json!("cloud")));
    // When: the tenant's admin permits only another owner.
    assert_ne!(as_admin("tenant owners ada lab").status, 0);
    assert!(succeeds(&cluster, "tenant owners ada").contains("owners    any"));
    assert_ne!(as_admin("tenant user default --uid 1500").status, 0);
    let set = as_admin("tenant owners default lab");
    assert!(set.text.contains("only lab") && set.errors.contains("`lab` has no worker"), "{set:?}");
    // Then: the same task is no hit, and waits for a worker of that owner, whose result is one.
    submit();
    wait_until("it says why it waits", || {
        succeeds(&cluster, "task explain t2").contains("its tenant permits (lab)")
    });
    start("lab");
    let of_lab = output("t2");
    assert_ne!(of_lab, of_cloud);
    submit();
    assert_eq!(output("t3"), of_lab);
    assert!(succeeds(&cluster, "audit list").contains("tenant.owners"));
}

#[test]
fn results_of_workers_that_have_left_keep_their_proof_owner_and_cache_hit_on_new_and_restored_servers() {
    let cluster = TestCluster::founded(3);
    succeeds(&cluster, "tenant owners default lab");
    let run = |format: &str| {
        let job = json!({ "version": 1, "task": [{ "command": ["date", format], "cache": "always" }] });
        std::fs::write(cluster.path("job.json"), job.to_string()).unwrap();
        let task = cluster.json(&["submit", "job.json"])["first_task"].as_str().unwrap().to_owned();
        wait_until("the task completes", || {
            cluster.try_json(&["task", "status", &task]).unwrap_or_default()["state"] == "completed"
        });
        std::fs::write(cluster.path("proof.json"), succeeds(&cluster, &format!("task proof {task}")))
            .unwrap();
        assert!(succeeds(&cluster, "verify --root root.json proof.json").contains("lab"));
        succeeds(&cluster, &format!("task logs {task}"))
    };
    let run_on_passing_worker = |name: &str, format: &str| {
        let token = succeeds(&cluster, "cluster token --role worker --owner lab");
        let mut command = cluster.worker_command(name, Some(&token));
        command.arg("--ephemeral");
        cluster.spawn(name, command);
        let output = run(format);
        cluster.terminate(name);
        wait_until("the worker has left", || cluster.node(name).is_none());
        output
    };
    std::fs::write(cluster.path("root.json"), succeeds(&cluster, "cluster root")).unwrap();
    let outputs = [run_on_passing_worker("w1", "+a%N"), run_on_passing_worker("w2", "+b%N")];
    // The join of w2 has moved the first certificate to history. The next join or restore moves the second one.
    succeeds(&cluster, "cluster snapshot backup");
    cluster.start_new_server(2, &cluster.token("server"));
    wait_until("the new server leads", || cluster.grey(&["cluster", "transfer", "s2"]).status == 0);
    assert_eq!(["+a%N", "+b%N"].map(run), outputs);

    cluster.kill_9("s1");
    cluster.kill_9("s2");
    let mut restore =
        cluster.command(&["cluster", "restore", "backup", "--root-key", "root.key", "--name", "s3"]);
    restore
        .env("GREY_DATA", cluster.path("s3"))
        .env("GREY_LISTEN", cluster.address(3).trim_start_matches("https://"));
    let restored = Ran::of(restore.output().unwrap());
    assert_eq!(restored.status, 0, "{restored:?}");
    cluster.start_server("s3");
    wait_until("the restored server answers", || cluster.node("s3").is_some());
    assert_eq!(["+a%N", "+b%N"].map(run), outputs);
}
