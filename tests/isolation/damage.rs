//! A task gets the bytes that its proof names, whatever has happened to the copies on its worker.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use grey_proof::Digest;
use grey_testkit::RunsGrey;
use grey_testkit::cluster::TestCluster;
use grey_testkit::image::image;
use grey_testkit::user::{User, assert_has};
use grey_testkit::{Home, missing, require, wait_until};
use serde_json::json;

use super::machine::as_each_user;

/// A project that is large enough for a worker to keep it.
const PROJECT: &str = "mkdir project; cd project; seq 120 | split -l 1; echo true >answer";

/// Changes a byte, and leaves the size and the time of modification as they are.
fn damage(path: &Path) {
    let file = File::options().read(true).write(true).open(path).unwrap();
    let before = file.metadata().unwrap();
    let mut last = [0];
    file.read_exact_at(&mut last, before.len() - 1).unwrap();
    file.write_all_at(&[last[0] ^ 1], before.len() - 1).unwrap();
    file.set_modified(before.modified().unwrap()).unwrap();
}

fn entries(directory: &Path) -> Vec<PathBuf> {
    Vec::from_iter(directory.read_dir().unwrap().map(|entry| entry.unwrap().path()))
}

fn blob_of(data: &Path, content: &[u8]) -> PathBuf {
    let name = Digest::of(content).to_string();
    data.join("blobs").join(&name[..2]).join(name)
}

#[test]
fn worker_fetches_a_damaged_input_again() {
    let cluster = TestCluster::founded(1);
    cluster.start_worker("w1");
    // A worker that is root shares the large file instead of copying it.
    cluster.runs("mkdir set; seq 300000 >small; seq 6000000 >large; seq 9 >set/packed; seq 5 >typed");
    let script = "cat - small large set/packed | cksum";
    let expected = cluster.runs(&format!("<typed {script}"));
    let run = format!("grey run --in small --in large --in set --stdin typed -- sh -c '{script}'");
    assert_eq!(cluster.runs(&run), expected);
    for folder in entries(&cluster.path("w1/blobs")) {
        entries(&folder).iter().for_each(|blob| damage(blob));
    }
    assert_eq!(cluster.runs(&run), expected);
}

#[test]
fn damage_that_changes_no_stamp_is_found_when_the_file_is_copied() {
    if !require("python3") || !require("temporary-disk") {
        return;
    }
    let cluster = TestCluster::founded(1);
    cluster.start_worker("w1");
    let content = cluster.runs("seq 300000 | tee in");
    let expected = cluster.runs("grey run --in in -- cksum in");
    // A mapped page stands for the disk: only its first write sets the times, and the run after that checks the file again.
    let blob = blob_of(&cluster.path("w1"), content.as_bytes());
    cluster.writes(
        "fault.py",
        "import mmap, subprocess, sys
file = open(sys.argv[1], 'r+b')
page = mmap.mmap(file.fileno(), 1)
page[0] = page[0]
subprocess.run(['grey', 'run', '--in', 'in', '--', 'true'], check=True)
page[0] ^= 1",
    );
    cluster.runs(&format!("python3 fault.py {}", blob.display()));
    assert_eq!(cluster.runs("grey run --cache --in in -- cksum in"), expected);
    assert!(std::fs::read(blob).unwrap() == content.as_bytes());
}

#[test]
fn task_fails_if_the_only_copy_of_its_input_is_damaged_and_the_next_run_sends_it_again() {
    let home = Home::new();
    let content = home.runs("seq 300000 | tee in");
    let expected = home.runs("grey run --in in -- cksum in");
    damage(&blob_of(home.data(), content.as_bytes()));
    assert_has(&home.fails("grey run --cache --in in -- cksum in"), &["damaged"]);
    assert_eq!(home.runs("grey run --cache --in in -- cksum in"), expected);
}

#[test]
fn write_through_a_memory_map_reaches_no_later_task_on_an_overlay_over_tmpfs() {
    if !require("user-namespaces") || !require("python3") {
        return;
    }
    let home = Home::new();
    home.runs(PROJECT);
    home.writes(
        "project/map.py",
        "import mmap\nf = open('answer', 'r+b'); m = mmap.mmap(f.fileno(), 0); m[0]; m[:4] = b'mmap'",
    );
    home.writes(
        "inside.sh",
        r#"mkdir layers data; mount -t tmpfs none layers; mkdir layers/lower layers/upper layers/work
        mount -t overlay none -o lowerdir=layers/lower,upperdir=layers/upper,workdir=layers/work data || exit 0
        export GREY_DATA=$PWD/data/grey; trap 'grey down' EXIT
        grey run --project project -- python3 map.py
        while [ -e $GREY_DATA/attempts/t1-e1 ]; do sleep 0.05; done
        grey run --project project -- head -1 answer
        grey run --project project --out answer --results changed -- python3 map.py; head -1 changed/answer"#,
    );
    match home.runs("unshare --map-root-user --mount sh -e inside.sh").as_str() {
        "" => missing("user-namespaces", "an overlay cannot be mounted in one"),
        said => assert_eq!(said, "true\nmmap\n"),
    }
}

#[test]
fn cached_task_gets_new_files_where_another_one_gets_those_of_the_last_task() {
    // On ext4, a task can replace the data of a file without a trace in its times.
    if !require("user-namespaces") || !require("temporary-disk") {
        return;
    }
    let home = Home::new();
    home.runs(PROJECT);
    let created = |option: &str, attempt: &str| {
        let time = home.runs(&format!("grey run {option} --project project -- stat -c %.9W answer"));
        wait_until("the attempt is released", || !home.data().join("attempts").join(attempt).exists());
        time
    };
    let first = created("", "t1-e1");
    assert_eq!(created("", "t2-e1"), first);
    assert_ne!(created("--cache", "t3-e1"), first);
}

#[test]
fn damaged_environment_is_unpacked_again() {
    let home = Home::new();
    home.runs("mkdir -p prefix/conda-meta prefix/lib; echo true >prefix/lib/module");
    let run =
        "CONDA_PREFIX=$PWD/prefix grey run --environment local -- sh -c 'cat $GREY_ENVIRONMENT/lib/module'";
    assert_eq!(home.runs(run), "true\n");
    for change in ["chmod u+w module; echo fake >module", "chmod u+w .; rm -f module"] {
        home.runs(&format!("cd {}/trees/*/root/lib; {change}", home.data().display()));
        assert_eq!(home.runs(run), "true\n", "{change}");
    }
}

#[test]
fn damaged_image_is_unpacked_again_also_while_a_task_still_runs_in_it() {
    as_each_user(|machine| {
        let file = machine.file("app.tar", &image(&json!({ "Env": ["PATH=/bin"] }))).display().to_string();
        let note = || machine.ok(&["run", "--image", &file, "--", "cat", "/app/note"]);
        let damage_all = || {
            for tree in entries(&machine.data().join("trees")) {
                damage(&tree.join("root/app/note"));
            }
        };
        assert_eq!(note(), "from the image\n");
        damage_all();
        assert_eq!(note(), "from the image\n");

        let script = "echo started; while :; do sleep 1; done";
        let running =
            machine.ok(&["run", "--detach", "-o", "name", "--image", &file, "--", "sh", "-c", script]);
        wait_until("the task runs", || machine.grey(&["task", "logs", running.trim()]).text == "started\n");
        damage_all();
        assert_eq!(note(), "from the image\n");
    });
}
