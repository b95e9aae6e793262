//! Automatic backups: which server writes them, how many stay, the effects of a bad disk, and a restore from one.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use grey_testkit::RunsGrey;
use grey_testkit::cluster::{ON_SMALL_DISK, TestCluster};
use grey_testkit::machine::SmallDisk;
use grey_testkit::metrics::scrape;
use grey_testkit::{Ran, free_port, wait_until};
use serde_json::Value;

use super::{check_large, leader, run_large};

/// A server with automatic backups.
fn server(cluster: &TestCluster, name: &str, to: &Path, every: &str, keep: u32) -> Command {
    let number = name.trim_start_matches('s').parse().unwrap();
    let mut command = cluster.server_command(number, None);
    command
        .env("GREY_BACKUP_TO", to)
        .env("GREY_BACKUP_EVERY", every)
        .env("GREY_BACKUP_KEEP", keep.to_string());
    command
}

fn restart(cluster: &TestCluster, name: &str, command: Command) {
    cluster.terminate(name);
    cluster.spawn(name, command);
    wait_until("a server leads", || leader(cluster).is_some());
}

/// The leader's status of backups.
fn told(cluster: &TestCluster) -> Value {
    cluster.try_json(&["cluster", "status"]).map(|status| status["backup"].clone()).unwrap_or_default()
}

/// The beginning of the names of the cluster's own files.
fn prefix(cluster: &TestCluster) -> String {
    let status = cluster.json(&["cluster", "status"]);
    format!("grey-{}-", &status["cluster"].as_str().unwrap()[..16])
}

/// The backups in a directory, oldest first.
fn backups(directory: &Path, prefix: &str) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let mut names: Vec<String> = entries.map(|entry| entry.file_name().into_string().unwrap()).collect();
    names.retain(|name| name.starts_with(prefix) && name.contains(".snapshot"));
    names.sort();
    names.into_iter().map(|name| directory.join(name)).collect()
}

#[test]
fn backup_keeps_newest_files_and_restores_on_new_server() {
    // Given: a cluster with work that has ended, and a directory of backups that is not there.
    let cluster = TestCluster::founded(2);
    cluster.start_worker("w1");
    wait_until("the worker is there", || cluster.workers() == 1);
    run_large(&cluster);
    let (to, port) = (cluster.path("backups"), free_port());
    let mut command = server(&cluster, "s1", &to, "1s", 2);
    command.env("GREY_METRICS_LISTEN", port.to_string());
    restart(&cluster, "s1", command);
    // Then: the server works, and reports the failure.
    wait_until("it warns", || {
        told(&cluster)["warning"].as_str().is_some_and(|warning| warning.contains("No such file"))
    });
    cluster.ok(&["run", "--", "true"]);
    assert!(cluster.said("s1").contains("backup failed; retrying in 1 s"), "{}", cluster.said("s1"));
    let doctor = cluster.grey(&["doctor"]);
    assert!(doctor.text.contains("BAD  backup    there is no backup in"), "{}", doctor.text);
    assert!(!to.exists(), "what should be mounted there is not there either");
    // When: the directory exists, with foreign files and an incomplete backup.
    let prefix = prefix(&cluster);
    let others = ["notes.txt", "monday.snapshot", "grey-0000000000000000-20200101T000000Z-1.snapshot"];
    let left = format!("{prefix}server1.part");
    std::fs::create_dir(&to).unwrap();
    for name in others.into_iter().chain([left.as_str()]) {
        std::fs::write(to.join(name), "x").unwrap();
    }
    // Then: the server writes backups, and removes the oldest ones and no other files.
    wait_until("there is a backup", || !backups(&to, &prefix).is_empty());
    let first = backups(&to, &prefix).remove(0);
    wait_until("it is too old", || !first.exists());
    // For a moment there is one more than it keeps, before it removes the oldest.
    assert!((2..=3).contains(&backups(&to, &prefix).len()));
    assert!(others.iter().all(|name| to.join(name).exists()));
    wait_until("nobody is warned any more", || told(&cluster)["warning"].is_null());
    let status = told(&cluster);
    assert_eq!((status["every_ms"].as_u64(), status["keep"].as_u64()), (Some(1_000), Some(2)));
    assert!(
        status["last_ms"].as_u64() > Some(1_700_000_000_000) && status["last_bytes"].as_u64() > Some(200_000)
    );
    let metrics = scrape(port);
    let value = |name: &str| -> f64 {
        let line = metrics.lines().find_map(|line| line.strip_prefix(&format!("{name} ")));
        line.unwrap_or_else(|| panic!("{name} is missing")).parse().unwrap()
    };
    assert!(value("grey_backup_last_seconds") > 1.7e9 && value("grey_backup_last_bytes") > 2e5);
    assert!(value("grey_backup_failures_total") >= 1.0);
    // When: all nodes are killed at once, even during a write.
    cluster.kill_9("s1");
    cluster.kill_9("w1");
    let newest = backups(&to, &prefix).pop().unwrap();
    let (file, root_key) = (newest.to_str().unwrap(), cluster.path("s1/root.key"));
    cluster.ok(&["cluster", "snapshot", "--check", file]);
    let listen = cluster.address(2).trim_start_matches("https://").to_owned();
    let restore = ["cluster", "restore", file, "--root-key", root_key.to_str().unwrap(), "--name", "s2"];
    let ca = cluster.path("ca.pem");
    let mut command =
        cluster.command(&["cluster", "restore", file, "--root-key", ca.to_str().unwrap(), "--name", "s2"]);
    command.env("GREY_DATA", cluster.path("s2")).env("GREY_LISTEN", &listen);
    let refused = Ran::of(command.output().unwrap());
    assert!(refused.errors.contains("ca.pem is not a root key"), "{}", refused.errors);
    std::fs::create_dir_all(cluster.path("s2/lost+found")).unwrap();
    std::fs::set_permissions(cluster.path("s2"), Permissions::from_mode(0o700)).unwrap();
    let mut command = cluster.command(&restore);
    command.env("GREY_DATA", cluster.path("s2")).env("GREY_LISTEN", listen);
    let restored = Ran::of(command.output().unwrap());
    assert_eq!(restored.status, 0, "{}", restored.errors);
    // Then: a restored server has the earlier jobs, with their outputs and proofs.
    std::fs::copy(cluster.path("s2/operator.token"), cluster.path("operator.token")).unwrap();
    let originals = backups(&to, &prefix);
    cluster.spawn("s2", server(&cluster, "s2", &to, "1s", 1));
    wait_until("it leads", || leader(&cluster).as_deref() == Some("s2"));
    check_large(&cluster, "again");
    // It removes only its own backups, because the original cluster may still run.
    wait_until("it has removed a backup", || cluster.said("s2").contains("beyond `backup.keep`"));
    assert_eq!(backups(&to, &prefix), originals);
    let own = format!("{}_", prefix.trim_end_matches('-'));
    wait_until("it has a series of its own", || !backups(&to, &own).is_empty());
    // A worker with its earlier directory says why the restored cluster does not take it.
    cluster.restart_worker("w1");
    wait_until("the worker names the remedy", || cluster.said("w1").contains("empty that directory"));
}

#[test]
fn follower_writes_backup_for_cluster_and_restart_keeps_schedule() {
    // Given: a leader without automatic backups, and followers with them.
    let cluster = TestCluster::of_three();
    let (to, prefix) = (cluster.path("backups"), prefix(&cluster));
    std::fs::create_dir(&to).unwrap();
    let leads = leader(&cluster).unwrap();
    let number = |name: &str| cluster.node(name).unwrap()["server"].as_u64().unwrap();
    let mut followers: Vec<&str> = ["s1", "s2", "s3"].into_iter().filter(|name| *name != leads).collect();
    followers.sort_by_key(|name| number(name));
    for name in followers.iter().rev() {
        restart(&cluster, name, server(&cluster, name, &to, "1h", 3));
        wait_until("all servers have the same state", || cluster.states_agree(3));
    }
    let has_written = |name: &str| cluster.said(name).contains("backup written");
    wait_until("the first follower writes one", || has_written(followers[0]));
    // When: the leader has automatic backups too, and all servers have restarted.
    for name in [leads.as_str(), followers[0], followers[1]] {
        restart(&cluster, name, server(&cluster, name, &to, "1h", 3));
        wait_until("all servers have the same state", || cluster.states_agree(3));
        wait_until("whoever leads sees the backup", || told(&cluster)["last_ms"].is_u64());
    }
    // Then: no server has written another backup, although there was time for one.
    assert!(cluster.try_json(&["cluster", "snapshot", "other.snapshot"]).is_some());
    assert_eq!(backups(&to, &prefix).len(), 1);
    assert!(!has_written(&leads) && !has_written(followers[1]));
    // When: the server that wrote the backup is lost. Then: others write them.
    cluster.kill_9(followers[0]);
    for name in [leads.as_str(), followers[1]] {
        cluster.terminate(name);
        cluster.spawn(name, server(&cluster, name, &to, "1s", 3));
    }
    wait_until("another one writes", || has_written(&leads) || has_written(followers[1]));
}

#[test]
fn backup_fails_for_lost_blobs_and_not_for_deleted_or_expired_ones() {
    let cluster = TestCluster::founded(1);
    cluster.start_worker("w1");
    wait_until("the worker is there", || cluster.workers() == 1);
    // A new cluster gets retention times only after a moment, and no blob is required before.
    wait_until("the cluster has retention times", || {
        cluster.grey(&["cluster", "retention", "--logs", "30d"]).status == 0
    });
    let log_of = |count: &str, task: &str| {
        cluster.ok(&["run", "--", "seq", count]);
        let result = cluster.json(&["task", "result", task]);
        let digest = result["stdout"]["digest"].as_str().unwrap();
        cluster.path("s1/blobs").join(&digest[..2]).join(digest)
    };
    let counts = |arguments: &[&str]| {
        let ran = cluster.grey(&[&["cluster", "snapshot", "--json"], arguments].concat());
        let summary: Value = serde_json::from_slice(&ran.stdout).unwrap();
        let missing = summary["missing_contents"].as_u64().unwrap();
        assert_eq!(ran.status, i32::from(missing > 0), "{ran:?}");
        (summary["contents"].as_u64().unwrap(), missing)
    };
    let (lost, _) = (log_of("5000", "t1"), log_of("6000", "t2"));
    assert_eq!(counts(&["all.snapshot"]), (2, 0));
    cluster.ok(&["job", "delete", "j2"]);
    assert_eq!(counts(&["all.snapshot"]), (1, 0));
    assert!(!cluster.said("s1").contains("the backup lacks"), "{}", cluster.said("s1"));

    std::fs::remove_file(lost).unwrap();
    let refused = cluster.grey(&["task", "logs", "t1"]).errors;
    assert!(refused.contains("the log of task t1 cannot be read") && refused.contains("rerun"), "{refused}");
    assert_eq!(counts(&["all.snapshot"]), (0, 1));
    assert_eq!(counts(&["--check", "all.snapshot"]), (1, 0), "the earlier backup stays");
    assert_eq!(counts(&["--check", "--strict", "all.snapshot.incomplete"]), (0, 1));
    let checked = cluster.grey(&["cluster", "snapshot", "--check", "all.snapshot.incomplete"]);
    assert!(checked.errors.contains("the backup lacks 1 log"), "{}", checked.errors);
    assert!(cluster.said("s1").contains("the backup lacks"), "{}", cluster.said("s1"));

    // An incomplete backup that has the last copy of a later log stays too.
    let later = log_of("7000", "t3");
    assert_eq!(counts(&["all.snapshot"]), (1, 1));
    std::fs::remove_file(later).unwrap();
    assert_eq!(counts(&["all.snapshot"]), (0, 2));
    assert_eq!(counts(&["--check", "all.snapshot.incomplete"]), (1, 1));

    // A log that has expired stays expired when the time is raised again.
    cluster.ok(&["cluster", "retention", "--now", "--logs", "1s"]);
    let scanned = || cluster.json(&["cluster", "status"])["retention"]["looked_at_ms"].as_u64();
    wait_until("the log has expired", || {
        cluster.grey(&["task", "logs", "t1"]).errors.contains("kept for 1s")
    });
    for _ in 0..3 {
        let before = scanned();
        wait_until("the collector has scanned", || scanned() != before);
    }
    cluster.ok(&["cluster", "retention", "--logs", "30d"]);
    assert_eq!(counts(&["all.snapshot"]), (0, 0));
}

#[test]
fn backup_fails_for_a_lost_file_of_items() {
    let cluster = TestCluster::founded(1);
    std::fs::write(cluster.path("a.png"), "picture").unwrap();
    let task = serde_json::json!({ "command": ["true"], "each": { "files": "*.png" } });
    std::fs::write(cluster.path("job.json"), serde_json::json!({ "version": 1, "task": [task] }).to_string())
        .unwrap();
    cluster.ok(&["submit", "job.json"]);
    let missing = || {
        let ran = cluster.grey(&["cluster", "snapshot", "--json", "all.snapshot"]);
        serde_json::from_slice::<Value>(&ran.stdout).unwrap()["missing_contents"].as_u64()
    };
    assert_eq!(missing(), Some(0));
    let digest = grey_proof::Digest::of(b"picture").to_string();
    std::fs::remove_file(cluster.path("s1/blobs").join(&digest[..2]).join(&digest)).unwrap();
    assert_eq!(missing(), Some(1));
    assert!(cluster.said("s1").contains("the backup lacks"), "{}", cluster.said("s1"));
}

#[test]
fn full_backup_disk_stops_only_backups() {
    let cluster = TestCluster::founded(1);
    let Some(disk) = SmallDisk::mount(&cluster.path("disk")) else { return };
    cluster.start_worker("w1");
    wait_until("the worker is there", || cluster.workers() == 1);
    let prefix = prefix(&cluster);
    run_large(&cluster);
    // Given: a full disk for the backups.
    disk.fill();
    restart(&cluster, "s1", disk.enter(&server(&cluster, "s1", &cluster.path("disk"), "1s", 2)));
    // Then: there is no backup, the status has the reason, and tasks run.
    wait_until("it warns", || {
        told(&cluster)["warning"].as_str().is_some_and(|warning| warning.contains("No space left on device"))
    });
    let ran = cluster.grey(&["run", "--", "echo", "on"]);
    assert_eq!((ran.status, ran.text.as_str()), (0, "on\n"), "{}", ran.errors);
    assert!(backups(&disk.seen_at(), &prefix).is_empty());
    // When: there is room again. Then: there is a backup.
    disk.free();
    wait_until("there is a backup", || !backups(&disk.seen_at(), &prefix).is_empty());
    // When: the disk is full of more backups than the server keeps. Then: it removes one.
    wait_until("there are 2", || backups(&disk.seen_at(), &prefix).len() >= 2);
    cluster.terminate("s1");
    disk.fill();
    let oldest = backups(&disk.seen_at(), &prefix).remove(0);
    cluster.spawn("s1", disk.enter(&server(&cluster, "s1", &cluster.path("disk"), "1s", 1)));
    wait_until("the oldest is gone", || !oldest.exists());
}

#[test]
fn follower_without_room_for_a_blob_writes_no_incomplete_backup() {
    let cluster = TestCluster::of_three_behind_a_switch();
    let Some(disk) = cluster.disk() else { return };
    let (to, prefix) = (cluster.path("backups"), prefix(&cluster));
    restart(&cluster, ON_SMALL_DISK, server(&cluster, ON_SMALL_DISK, &to, "1s", 2));
    wait_until("all servers have the same state", || cluster.states_agree(3));
    // Given: a waiting job whose input does not fit on the server that writes backups.
    disk.fill_except(3 << 20);
    wait_until("the list names the disk", || cluster.grey(&["node", "list"]).text.contains("disk full"));
    std::fs::write(cluster.path("big"), vec![7; 8 << 20]).unwrap();
    let task = "version: 1\ntask: { command: [x], inputs: [big], constraints: { labels: { absent: x } } }";
    std::fs::write(cluster.path("job.yaml"), task).unwrap();
    wait_until("the job is accepted", || cluster.grey(&["submit", "job.yaml", "--key", "big"]).status == 0);
    wait_until("all servers have the same state", || cluster.states_agree(3));
    std::fs::create_dir(&to).unwrap();
    wait_until("the backup fails", || cluster.said(ON_SMALL_DISK).contains("cannot fetch blob"));
    assert_eq!(backups(&to, &prefix), [] as [PathBuf; 0]);
    disk.free();
    wait_until("it writes a backup", || !backups(&to, &prefix).is_empty());
    assert!(!cluster.said(ON_SMALL_DISK).contains("lacks blobs"));
}

#[test]
fn kill_during_backup_leaves_no_incomplete_file_named_as_backup() {
    // Given: so much content that a backup takes a while.
    let cluster = TestCluster::founded(1);
    cluster.start_worker("w1");
    wait_until("the worker is there", || cluster.workers() == 1);
    let ran =
        cluster.grey(&["run", "--out", "o", "--", "sh", "-c", "head -c 40000000 /dev/urandom > $GREY_OUT/o"]);
    assert_eq!(ran.status, 0, "{}", ran.errors);
    let (to, prefix) = (cluster.path("backups"), prefix(&cluster));
    let part = to.join(format!("{prefix}server1.part"));
    std::fs::create_dir(&to).unwrap();
    cluster.terminate("s1");
    // When: the server is killed during a backup. Repeat this if the backup was complete just before.
    wait_until("a backup is broken off", || {
        cluster.spawn("s1", server(&cluster, "s1", &to, "1s", 2));
        wait_until("it writes", || part.metadata().is_ok_and(|facts| facts.len() > 1_000_000));
        cluster.kill_9("s1");
        part.exists()
    });
    // Then: every file with a backup's name is complete. After a restart, the server removes the incomplete one
    // and writes others.
    for backup in backups(&to, &prefix) {
        let checked = cluster.grey(&["cluster", "snapshot", "--check", backup.to_str().unwrap()]);
        assert_eq!(checked.status, 0, "{}", checked.errors);
    }
    let before = backups(&to, &prefix);
    cluster.spawn("s1", server(&cluster, "s1", &to, "1s", 2));
    wait_until("there is another one", || {
        backups(&to, &prefix).iter().any(|backup| !before.contains(backup))
    });
    assert!(cluster.said("s1").contains("removing an incomplete backup"), "{}", cluster.said("s1"));
}

#[test]
fn backup_has_the_inputs_of_a_job_that_ends_while_it_is_written() {
    // Given: a state that does not fit into the buffers of a connection, and a job with an input.
    let cluster = TestCluster::founded(1);
    cluster.fill_state(24);
    let job = "version = 1\n[[task]]\ncommand = ['true']\ninputs = ['job.toml']\n";
    std::fs::write(cluster.path("job.toml"), job).unwrap();
    let job = cluster.json(&["submit", "job.toml"])["job"].as_str().unwrap().to_owned();
    let (client, runtime, mut backup) = (cluster.client(1), grey_testkit::runtime(), Vec::new());
    let mut body = runtime.block_on(client.download("/v1/cluster/snapshot")).unwrap();
    // Paused downloads count against the limit of snapshots.
    let others = [(); 4].map(|()| runtime.block_on(client.download("/v1/cluster/snapshot")));
    assert_eq!(others.map(|other| other.is_ok()), [true, true, true, false]);
    // When: the job ends before the client reads the backup.
    cluster.ok(&["job", "cancel", &job]);
    while let Some(piece) = runtime.block_on(body.next()).unwrap() {
        backup.extend(piece);
    }
    std::fs::write(cluster.path("backup"), backup).unwrap();
    let checked = cluster.json(&["cluster", "snapshot", "--check", "backup"]);
    assert_eq!(checked["contents"], 2, "the input and its time: {checked}");
}

#[test]
fn restored_lab_cluster_has_its_lab_root() {
    let cluster = TestCluster::laboratory();
    let paths = ["lab.snapshot", "s1/root.key"].map(|name| cluster.path(name));
    let [file, root_key] = paths.each_ref().map(|path| path.to_str().unwrap());
    cluster.ok(&["cluster", "snapshot", file]);
    cluster.kill_9("s1");
    let listen = cluster.address(1).trim_start_matches("https://").to_owned();
    let mut command = cluster.command(&["cluster", "restore", file, "--root-key", root_key, "--name", "s2"]);
    command.env("GREY_DATA", cluster.path("s2")).env("GREY_LISTEN", listen);
    let restored = Ran::of(command.output().unwrap());
    assert_eq!(restored.status, 0, "{}", restored.errors);
    let root = grey_trust::from_pem(&std::fs::read_to_string(cluster.path("s2/ca.pem")).unwrap()).unwrap();
    assert_eq!(grey_trust::class_of_root(&root), grey_proof::RootClass::Lab);
}

#[test]
fn restore_names_its_obstacles_and_keeps_the_data_of_an_old_backup() {
    let cluster = TestCluster::founded(2);
    wait_until("the cluster has retention times", || {
        cluster.grey(&["cluster", "retention", "--now", "--logs", "1s"]).status == 0
    });
    // Only 1 command writes a file.
    let unfinished = std::fs::File::create(cluster.path("old.snapshot.part")).unwrap();
    unfinished.lock().unwrap();
    assert!(cluster.grey(&["cluster", "snapshot", "old.snapshot"]).errors.contains("another command writes"));
    unfinished.unlock().unwrap();
    cluster.ok(&["cluster", "snapshot", "old.snapshot"]);
    // It replaces neither a key nor the backup of another cluster.
    let released = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/compat/4d711f0/cluster.tar.gz");
    let mut tar = Command::new("tar");
    assert!(
        tar.args(["xzf", released, "kept.snapshot"])
            .current_dir(cluster.path(""))
            .status()
            .unwrap()
            .success()
    );
    for (file, reason) in
        [("s1/root.key", "cannot be read as a backup"), ("kept.snapshot", "of another cluster")]
    {
        let before = std::fs::read(cluster.path(file)).unwrap();
        let refused = cluster.grey(&["cluster", "snapshot", file]);
        assert!(refused.status == 1 && refused.errors.contains(reason), "{refused:?}");
        assert_eq!(std::fs::read(cluster.path(file)).unwrap(), before);
    }
    cluster.kill_9("s1");
    let listen = cluster.address(2).trim_start_matches("https://").to_owned();
    let grey = |directory: &str, arguments: &str| {
        let mut command = cluster.command(&arguments.split(' ').collect::<Vec<_>>());
        Ran::of(
            command.env("GREY_DATA", cluster.path(directory)).env("GREY_LISTEN", &listen).output().unwrap(),
        )
    };
    let restore = "cluster restore old.snapshot --root-key s1/root.key --name s2";
    assert!(
        grey("s2", &restore.replace("old.snapshot", "/dev/null")).errors.contains("reads the backup twice")
    );
    wait_until("the backup is old", || {
        drop(std::fs::remove_dir_all(cluster.path("tried")));
        grey("tried", restore).errors.contains("have grown by 1 day")
    });
    std::fs::remove_file(cluster.path("tried/node.json")).unwrap();
    std::fs::write(cluster.path("tried/restoring"), "").unwrap();
    for arguments in [restore, "cluster init", "server"] {
        assert!(grey("tried", arguments).errors.contains("was interrupted"), "{arguments}");
    }
    // A server that starts before the restore is no obstacle.
    assert_ne!(grey("s2", "server").status, 0);
    let restored = grey("s2", restore);
    assert_eq!(restored.status, 0, "{}", restored.errors);
    std::fs::copy(cluster.path("s2/operator.token"), cluster.path("operator.token")).unwrap();
    cluster.start_server("s2");
    wait_until("logs stay for another day", || {
        cluster.try_json(&["cluster", "retention"]).is_some_and(|times| times["logs_ms"] == 86_401_000)
    });
}

#[test]
fn snapshot_saves_the_rest_at_once_if_it_meets_damaged_files() {
    let cluster = TestCluster::founded(1);
    cluster.start_worker("w1");
    for count in ["50000", "60000", "70000"] {
        let digest = grey_proof::Digest::of(&cluster.grey(&["run", "--", "seq", count]).stdout).to_string();
        let path = cluster.path("s1/blobs").join(&digest[..2]).join(digest);
        let mut bytes = std::fs::read(&path).unwrap();
        bytes[1_000] ^= 1;
        std::fs::remove_file(&path).unwrap();
        std::fs::write(&path, bytes).unwrap();
    }
    let taken = cluster.grey(&["cluster", "snapshot", "nightly.snapshot"]);
    assert_eq!(taken.status, 1, "{}", taken.errors);
    assert!(
        cluster.path("nightly.snapshot.incomplete").exists() && !cluster.path("nightly.snapshot").exists()
    );
}

#[test]
fn rotation_keeps_the_last_backup_with_a_lost_file_in_both_forms() {
    for is_incremental in [false, true] {
        let cluster = TestCluster::founded(2);
        cluster.start_worker("w1");
        let to = cluster.path("backups");
        std::fs::create_dir(&to).unwrap();
        let mut command = server(&cluster, "s1", &to, "1s", 2);
        command.env("GREY_BACKUP_INCREMENTAL", is_incremental.to_string());
        restart(&cluster, "s1", command);
        let prefix = prefix(&cluster);
        let rotate = || {
            for _ in 0..4 {
                let newest = backups(&to, &prefix).pop();
                wait_until("another backup is there", || backups(&to, &prefix).pop() > newest);
            }
        };
        let place = |top: PathBuf, ran: &Ran| {
            let digest = grey_proof::Digest::of(&ran.stdout).to_string();
            top.join(&digest[..2]).join(digest)
        };
        let logs = ["100000", "6000"].map(|count| cluster.grey(&["run", "--", "seq", count]));
        rotate();
        let shared = |ran| place(to.join(format!("{prefix}files")), ran);
        let newest = || backups(&to, &prefix).pop().unwrap();
        assert_eq!(logs.each_ref().map(|log| shared(log).exists()), [is_incremental; 2]);
        assert_eq!(newest().metadata().unwrap().len() < 100_000, is_incremental);

        if is_incremental {
            std::fs::write(shared(&logs[0]), "spoiled").unwrap();
            wait_until("it is written again", || {
                std::fs::read(shared(&logs[0])).is_ok_and(|log| log == logs[0].stdout)
            });
        }
        std::fs::remove_file(place(cluster.path("s1/blobs"), &logs[0])).unwrap();
        cluster.ok(&["job", "delete", "j2"]);
        rotate();
        assert!(!shared(&logs[1]).exists(), "the file of the deleted job");
        let last = newest();
        let checked = cluster.grey(&["cluster", "snapshot", "--check", last.to_str().unwrap()]);
        assert_eq!(checked.status, i32::from(!is_incremental), "{checked:?}");
        if !is_incremental {
            assert_eq!(last.extension().unwrap(), "incomplete");
            let status = told(&cluster);
            assert!(status["warning"].as_str().unwrap().contains("is incomplete"), "{status}");
            assert!(status["failures"].as_u64() > Some(0), "{status}");
        }
        let checked = cluster.grey(&["cluster", "check"]);
        assert!(checked.status == 1 && checked.text.contains("damaged jobs: j1\n"), "{checked:?}");
        let repaired = cluster.grey(&["cluster", "check", "--backup", "backups"]);
        assert_eq!(repaired.status, 0, "{repaired:?}");
        assert_eq!(cluster.grey(&["task", "logs", "t1"]).stdout, logs[0].stdout);
        rotate();
        wait_until("the old backup is gone", || backups(&to, &prefix).len() == 2);

        cluster.kill_9("s1");
        let listen = cluster.address(2).replace("https://", "");
        let line = format!(
            "cluster restore {} --root-key s1/root.key --name s2 --data-dir s2 --listen {listen}",
            newest().display()
        );
        let restored = cluster.grey(&Vec::from_iter(line.split(' ')));
        assert_eq!(restored.status, 0, "{restored:?}");
        assert_eq!(std::fs::read(place(cluster.path("s2/blobs"), &logs[0])).unwrap(), logs[0].stdout);

        // A flipped bit in a log costs only that log.
        let damaged = if is_incremental { shared(&logs[0]) } else { newest() };
        let mut bytes = std::fs::read(&damaged).unwrap();
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        std::fs::write(damaged, bytes).unwrap();
        let checked = cluster.grey(&["cluster", "snapshot", "--check", newest().to_str().unwrap()]);
        assert!(
            checked.status == 1 && checked.errors.contains("1 file(s) in the backup are damaged"),
            "{checked:?}"
        );
        let line = line.replace("--data-dir s2", "--data-dir above/s2");
        let restored = cluster.grey(&Vec::from_iter(line.split(' ')));
        assert!(restored.status == 0 && restored.errors.contains("the backup lacks 1 log"), "{restored:?}");
        assert!(
            cluster.path("above/s2/node.json").exists() && !cluster.path("above/s2/restoring.part").exists()
        );
        assert!(!place(cluster.path("above/s2/blobs"), &logs[0]).exists());
    }
}

#[test]
fn first_server_that_has_lost_its_log_founds_no_second_cluster() {
    let cluster = TestCluster::founded(1);
    cluster.ok(&["tenant", "create", "ada"]);
    cluster.kill_9("s1");
    let log = cluster.path("s1/log.redb");
    std::fs::rename(&log, cluster.path("log.redb")).unwrap();
    for _ in 0..2 {
        cluster.start_server("s1");
        wait_until("it has exited", || cluster.status_of("s1").is_some());
        assert!(cluster.said("s1").contains("log.redb is missing"), "{}", cluster.said("s1"));
        assert!(!log.exists());
    }
    std::fs::rename(cluster.path("log.redb"), log).unwrap();
    cluster.start_server("s1");
    wait_until("it has its tenant", || cluster.grey(&["tenant", "list"]).text.contains("ada"));
}
