//! Directories that a worker declares for some tenants.

use std::os::unix::fs::PermissionsExt;

use grey_testkit::RunsGrey;
use grey_testkit::cluster::TestCluster;
use grey_testkit::wait_until;

/// The reason why a tenant's task with a directory does not start.
fn reason(cluster: &TestCluster, tenant: &str, mounts: &str) -> String {
    let task = format!(r#"{{"version":1,"task":[{{"command":["true"],"mounts":{mounts}}}]}}"#);
    let file = cluster.path("waits.json");
    std::fs::write(&file, task).unwrap();
    let submitted = cluster.json(&["submit", "-t", tenant, file.to_str().unwrap()]);
    let explained = cluster.grey(&["task", "explain", submitted["first_task"].as_str().unwrap()]);
    assert_eq!(explained.status, 0, "{}", explained.errors);
    explained.text
}

#[test]
fn worker_shows_its_directory_to_its_tenants_while_it_exists() {
    // Given: a worker whose configuration grants a directory to one of 2 tenants.
    let cluster = TestCluster::founded(1);
    let data = cluster.path("shared");
    std::fs::create_dir(&data).unwrap();
    std::fs::set_permissions(&data, PermissionsExt::from_mode(0o755)).unwrap();
    std::fs::write(data.join("facts"), "42\n").unwrap();
    let config = cluster.path("worker.toml");
    let table = format!("[worker.mounts]\ndata = {{ path = {data:?}, tenants = [\"ada\"] }}\n");
    std::fs::write(&config, table).unwrap();
    let mut worker = cluster.worker_command("w1", Some(&cluster.token("worker")));
    worker.arg("--config").arg(&config);
    cluster.spawn("w1", worker);
    if !cluster.isolates_fully() {
        return;
    }
    for tenant in ["ada", "bob"] {
        cluster.ok(&["tenant", "create", tenant]);
    }
    let read =
        ["run", "-t", "ada", "--mount", "data=/data", "--", "sh", "-c", "cat /data/facts; touch /data/x"];
    // Then: that tenant reads it, and nobody else gets it.
    let ran = cluster.grey(&read);
    assert_eq!((ran.status, ran.text.as_str()), (1, "42\n"), "{}", ran.errors);
    assert!(ran.errors.contains("Read-only file system"), "{}", ran.errors);
    let shown = reason(&cluster, "bob", r#"["data"]"#);
    assert!(shown.contains("no worker offers the directory `data` to the tenant `bob`"), "{shown}");
    let shown = reason(&cluster, "ada", r#"[{"name":"data","writable":true}]"#);
    assert!(shown.contains("no worker lets the tenant `ada` write to the directory `data`"), "{shown}");
    let shown = reason(&cluster, "ada", r#"["else"]"#);
    assert!(shown.contains("no worker has the directory `else`"), "{shown}");
    // When: the directory vanishes, the worker says so, and its tasks wait.
    std::fs::rename(&data, cluster.path("away")).unwrap();
    let absent = || reason(&cluster, "ada", r#"["data"]"#).contains("no worker has the directory `data`");
    wait_until("the worker has noticed it", absent);
    // When: it returns, tasks run again.
    std::fs::rename(cluster.path("away"), &data).unwrap();
    assert_eq!(cluster.grey(&read).text, "42\n");
}
