//! Layers of environments on workers. They have shell scripts, and reach the cluster through the API.

use std::process::Command;

use grey_testkit::RunsGrey;
use grey_testkit::cluster::TestCluster;
use grey_testkit::machine::within;
use grey_testkit::{require, runtime, wait_until};
use serde_json::{Value, json};
use tar::{Builder, EntryType, Header};

const UNPACKED: &str = "unpacked layer 1 of the environment";

/// An archive of files, and of symlinks whose content is `-> TARGET`.
fn archive(manifest: &Value, files: &[(&str, &str)]) -> Vec<u8> {
    let (mut archive, manifest) = (Builder::new(Vec::new()), manifest.to_string());
    for (path, content) in files.iter().copied().chain([("grey-layer.json", manifest.as_str())]) {
        let mut header = Header::new_gnu();
        header.set_mode(0o755);
        header.set_mtime(1_000);
        if let Some(target) = content.strip_prefix("-> ") {
            header.set_entry_type(EntryType::Symlink);
            header.set_size(0);
            archive.append_link(&mut header, path, target).unwrap();
        } else {
            header.set_size(content.len() as u64);
            archive.append_data(&mut header, path, content.as_bytes()).unwrap();
        }
    }
    archive.into_inner().unwrap()
}

fn upload(cluster: &TestCluster, bytes: Vec<u8>) -> Value {
    json!(runtime().block_on(cluster.client(1).post_blob(bytes.into())).unwrap())
}

/// A layer whose program `tool` prints this word.
fn packages(cluster: &TestCluster, word: &str) -> Value {
    let manifest = json!({ "prefix": "/built", "text_files": ["bin/tool"], "paths": { "PATH": ["/built/bin"] },
        "variables": { "A": "layer", "B": "layer", "SOURCE": "$GREY_PROJECT/src" } });
    let tool = "#!/built/bin/shell\ncat '/built/lib/word'\n";
    upload(
        cluster,
        archive(&manifest, &[("bin/shell", "-> /bin/sh"), ("bin/tool", tool), ("lib/word", word)]),
    )
}

fn project(cluster: &TestCluster, version: &str) -> Value {
    let manifest = json!({ "prefix": "/own", "base_prefix": "/base", "text_files": ["bin/app"],
        "paths": { "PATH": ["/own/bin"] } });
    let app = "#!/base/bin/shell\ntool; cat \"$SOURCE/version\"\n";
    upload(cluster, archive(&manifest, &[("bin/app", app), ("project/src/version", version)]))
}

/// Returns the first task, and the job.
fn submit(cluster: &TestCluster, layers: &[&Value], script: &str, mut task: Value) -> [String; 2] {
    task["command"] = json!(["sh", "-c", script]);
    task["environment_layers"] = json!(layers);
    task["cpu_millicores"] = json!(100);
    task["architecture"] = json!(std::env::consts::ARCH);
    let job = json!({ "tasks": [task] });
    let created: Value = runtime().block_on(cluster.client(1).post("/v1/jobs", &job, None)).unwrap();
    ["first_task", "job"].map(|key| created[key].as_str().unwrap().to_owned())
}

/// The standard output of a task that succeeds or else its message, and its result.
fn ended(cluster: &TestCluster, task: &str) -> (String, Value) {
    let status = cluster.grey(&["task", "wait", task]).status;
    let result = cluster.json(&["task", "status", task])["result"].take();
    (
        if status == 0 { cluster.grey(&["task", "logs", task]).text } else { result["message"].to_string() },
        result,
    )
}

fn run(cluster: &TestCluster, layers: &[&Value], script: &str, task: Value) -> (String, Value) {
    ended(cluster, &submit(cluster, layers, script, task)[0])
}

/// Starts a task that runs `script`, and then goes on until the file `go` exists.
fn start_long(cluster: &TestCluster, layer: &Value, script: &str) -> String {
    let script = format!("{script}; touch $MARKS/ready; until test -e $MARKS/go; do sleep 0.1; done; tool");
    let [task, _] = submit(cluster, &[layer], &script, json!({ "env": { "MARKS": cluster.path("") } }));
    wait_until("the task runs", || cluster.path("ready").exists());
    task
}

fn with_worker() -> TestCluster {
    let cluster = TestCluster::founded(1);
    cluster.start_worker("w1");
    cluster
}

#[test]
fn environment_is_unpacked_once_for_100_tasks_a_new_project_and_a_restarted_worker() {
    let cluster = with_worker();
    let packages = packages(&cluster, "word");
    let [_, job] = submit(&cluster, &[&packages], "test $(tool) = word", json!({ "count": 100 }));
    cluster.ok(&["job", "wait", &job]);
    for version in ["1", "2"] {
        let script = "app; echo '' $A $B $(stat -c %Y $GREY_ENVIRONMENT/bin/tool) | tee src/new";
        let task = json!({ "env": { "B": "own", "PATH": "/usr/bin:/bin" } });
        let (text, _) = run(&cluster, &[&packages, &project(&cluster, version)], script, task);
        assert_eq!(text, format!("word{version} layer own 1000\n"));
    }
    let long = start_long(&cluster, &packages, "true");
    cluster.kill_9("w1");
    cluster.restart_worker("w1");
    assert_eq!(run(&cluster, &[&packages], "tool", json!({ "gang": 2 })).0, "word");
    assert_eq!(cluster.grey(&["task", "exec", &long, "--", "tool"]).text, "word");
    std::fs::write(cluster.path("go"), "").unwrap();
    assert_eq!(ended(&cluster, &long).0, "word");
    assert_eq!(cluster.said("w1").matches(UNPACKED).count(), 1);
}

#[test]
fn environment_is_read_only_at_each_level_and_in_an_image() {
    let cluster = with_worker();
    if !cluster.isolates_fully() {
        return;
    }
    let layers = [&packages(&cluster, "word"), &project(&cluster, "1")];
    let image = upload(&cluster, grey_testkit::image::image(&json!({ "Env": ["A=image", "PATH=/bin"] })));
    let levels =
        ["pid-namespace", "limits", "full"].map(|level| json!({ "constraints": { "sandbox": level } }));
    for task in levels.into_iter().chain([json!({ "image": image })]) {
        let script = "echo new >$GREY_ENVIRONMENT/lib/word || touch $GREY_ENVIRONMENT/new || app; echo $A";
        assert_eq!(run(&cluster, &layers, script, task.clone()).0, "word1layer\n", "{task}");
    }
}

#[test]
fn cached_task_hits_on_another_worker_and_misses_with_another_environment() {
    if !require("user-namespaces") {
        return;
    }
    let cluster = with_worker();
    let cached = |word| run(&cluster, &[&packages(&cluster, word)], "tool", json!({ "cache": "strict" }));
    let (_, first) = cached("one");
    cluster.terminate("w1");
    std::fs::remove_dir_all(cluster.path("w1/trees")).unwrap();
    let mut second = cluster.worker_command("w2", Some(&cluster.token("worker")));
    second.env("GREY_DATA", cluster.path("with a space"));
    cluster.spawn("w2", second);
    let (text, other) = cached("two");
    assert_eq!(text, "two");
    let explained = cluster.grey(&["task", "explain", other["task"].as_str().unwrap()]);
    assert!(explained.text.contains("the environment"), "{explained:?}");
    assert_eq!(cached("one").1["cached_from"], first["task"], "{first}");
}

#[test]
fn worker_without_namespaces_gives_later_tasks_a_new_copy_of_a_changed_environment() {
    if !require("user-namespaces") {
        return;
    }
    // Given: a worker without privileges, in a user namespace of the test that allows no further namespaces.
    let cluster = TestCluster::founded(1);
    let worker = cluster.worker_command("w1", Some(&cluster.token("worker")));
    let script = "echo 0 >/proc/sys/user/max_user_namespaces && exec setpriv --bounding-set=-all \"$@\"";
    cluster.spawn("w1", within(&["unshare", "--map-root-user", "sh", "-c", script, "sh"], &worker));
    let packages = packages(&cluster, "word");
    let inside =
        |script| run(&cluster, &[&packages], &format!("cd $GREY_ENVIRONMENT/lib; {script}"), json!({}));
    let (text, result) = inside("echo edit >word || touch new || tool");
    assert_eq!((text.as_str(), result["sandbox"].as_str()), ("word", Some("process-group")));
    // When: tasks write as root could. Then: only bytecode passes.
    assert_eq!(inside("chmod u+w .; mkdir __pycache__ && chmod u-w . && tool").0, "word");
    assert!(inside("chmod u+w .; touch new; chmod u-w .").0.contains("changed their shared environment"));
    assert_eq!(inside("ls").0, "word\n");
    let edit =
        "cd $GREY_ENVIRONMENT/lib; chmod u+w word; printf edit >word; touch -d @1000 word; chmod u-w word";
    let editor = start_long(&cluster, &packages, edit);
    assert_eq!(inside("tool").0, "word");
    std::fs::write(cluster.path("go"), "").unwrap();
    assert_eq!(ended(&cluster, &editor).1["outcome"], "input_refused");
    assert_eq!(cluster.said("w1").matches(UNPACKED).count(), 3);
    assert!(
        Command::new("chmod").args(["-R", "u+w"]).arg(cluster.path("w1/trees")).status().unwrap().success()
    );
}

#[test]
fn wrong_layer_is_refused_with_its_reason_and_changes_no_file_outside() {
    let cluster = with_worker();
    std::fs::write(cluster.path("outside"), "/built").unwrap();
    let link = format!("-> {}", cluster.path("").display());
    for (manifest, reason) in [
        (json!({ "prefix": "/built", "text_files": ["link/outside"] }), "no symlink in its path"),
        (json!({ "prefix": "/built", "text_files": ["../../../../outside"] }), "leads out of it"),
        (json!({ "prefix": "/built", "binary_files": ["file"] }), "room for a path of 6 bytes"),
        (json!({ "prefix": "built" }), "must be an absolute path"),
        (json!({ "variables": { "A=B": "" } }), "needs a name without `=`"),
        (json!({ "paths": { "A": ["a".repeat(70_000)] } }), "limit of 64 KiB"),
        (json!({ "architecture": "vax" }), "built for vax"),
        (json!({ "hooks": [] }), "unknown field `hooks`"),
    ] {
        let layer = upload(&cluster, archive(&manifest, &[("link", &link), ("file", "/built\0")]));
        let (text, result) = run(&cluster, &[&layer], "true", json!({}));
        assert!(text.contains(reason) && result["outcome"] == "input_refused", "{reason}: {result}");
    }
    assert_eq!(std::fs::read_to_string(cluster.path("outside")).unwrap(), "/built");
}
