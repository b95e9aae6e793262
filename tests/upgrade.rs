//! A rolling upgrade with two binaries: that of the last release or a later revision, and this one.
//! `cargo xtask upgrade` builds the earlier one and runs this; there is nothing to run without it.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test fails by panicking")]

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::atomic::AtomicBool;
use std::time::Instant;

use grey_core::NEWEST_FEATURE_LEVEL;
use grey_testkit::RunsGrey;
use grey_testkit::cluster::TestCluster;
use grey_testkit::tenant::{EndsWithMe, TASKS, settle, submit, submit_one};
use grey_testkit::{Ran, finish, grey_binary, wait_until};

/// Variable with the path of the earlier binary.
const FROM: &str = "GREY_UPGRADE_FROM";
/// Feature level limit of the earlier binary. It is below the newest level even if both binaries support that,
/// so there is always one to raise.
const EARLIER_LIMIT: u16 = NEWEST_FEATURE_LEVEL - 1;

struct Upgrade {
    cluster: TestCluster,
    earlier: PathBuf,
    /// Keys that were acknowledged.
    acknowledged: BTreeSet<u64>,
    next_key: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Version {
    Earlier,
    New,
}

impl Upgrade {
    fn binaries(&self) -> [&Path; 2] {
        [&self.earlier, Path::new(grey_binary())]
    }

    fn install(&self, version: Version) {
        match version {
            Version::Earlier => self.cluster.install(&self.earlier, Some(EARLIER_LIMIT)),
            Version::New => self.cluster.install(Path::new(grey_binary()), None),
        }
    }

    /// The feature level in force, and the newest that all servers understand.
    fn levels(&self) -> Option<(u64, u64)> {
        let status = self.cluster.try_json(&["cluster", "status"])?;
        Some((status["feature_level"].as_u64()?, status["understood_by_all"].as_u64()?))
    }

    fn level(&self) -> u64 {
        wait_until("the status is known", || self.levels().is_some());
        self.levels().unwrap().0
    }

    /// Servers that run the new version, as the node list shows.
    fn new_servers(&self) -> BTreeSet<String> {
        let mut nodes = self.cluster.rows(&["node", "list"]);
        nodes.retain(|node| node["role"] == "server" && node["feature_level"] == NEWEST_FEATURE_LEVEL);
        nodes.iter().map(|node| node["name"].as_str().unwrap().to_owned()).collect()
    }

    fn leader(&self) -> Option<String> {
        let found = self.cluster.rows(&["node", "list"]).into_iter().find(|node| node["leads"] == true)?;
        found["name"].as_str().map(str::to_owned)
    }

    /// Changes the cluster while a tenant submits with both binaries and earlier tasks run. Checks that every
    /// task has succeeded, once, and that both binaries can prove it.
    fn step(&mut self, what: &str, strike: impl FnOnce(&Upgrade)) {
        let begun = Instant::now();
        let (long, go) = (self.next_key, self.cluster.path(&format!("go{}", self.next_key)));
        let script = format!("until test -e '{}'; do sleep 0.02; done", go.display());
        assert!(
            submit_one(&self.cluster, Path::new(grey_binary()), long, &script),
            "{}",
            self.cluster.said("s1")
        );
        self.acknowledged.insert(long);
        let job = self.job(long);
        wait_until("the long tasks run", || {
            self.cluster
                .try_json(&["job", "status", &job])
                .is_some_and(|job| job["counts"]["running"] == TASKS)
        });
        let ends = AtomicBool::new(false);
        let meanwhile = std::thread::scope(|scope| {
            let tenant = scope.spawn(|| submit(&self.cluster, &self.binaries(), &ends, long + 3));
            let end = EndsWithMe(&ends);
            strike(self);
            std::fs::write(&go, "").unwrap();
            // Afterwards, the cluster answers both binaries, and every worker runs tasks.
            for (key, binary) in (long + 1..).zip(self.binaries()) {
                let ran = Ran::of(self.cluster.command_of(binary, &["cluster", "status"]).output().unwrap());
                assert_eq!(ran.status, 0, "{what}: {}", ran.errors);
                assert!(submit_one(&self.cluster, binary, key, "true"), "{what}: {}", binary.display());
            }
            for (worker, other) in [("w1", "w2"), ("w2", "w1")] {
                self.works_alone(worker, other);
            }
            drop(end);
            tenant.join().unwrap()
        });
        let count = meanwhile.len();
        assert!(count > 0, "{what}: nothing was acknowledged meanwhile");
        self.next_key = meanwhile.last().unwrap() + 2;
        self.acknowledged.extend(meanwhile.into_iter().chain([long + 1, long + 2]));
        settle(&self.cluster, &self.acknowledged);
        let tasks = self.cluster.rows(&["task", "list", "--job", &job]);
        let again = tasks.iter().filter(|task| task["attempt"] != 1).count();
        self.prove(&job, &job);
        println!(
            "{what}: {count} jobs acknowledged meanwhile; of {TASKS} tasks that ran before it, {again} ran again; settled after {:?}",
            begun.elapsed()
        );
    }

    fn job(&self, key: u64) -> String {
        let name = key.to_string();
        let mut jobs = self.cluster.rows(&["job", "list", "--limit", "0"]);
        jobs.retain(|job| job["name"].as_str() == Some(&name));
        assert_eq!(jobs.len(), 1, "a key is one job's: {jobs:?}");
        jobs[0]["id"].as_str().unwrap().to_owned()
    }

    /// Fetches the proofs of a job's tasks with each binary into a directory, and verifies all of them with each.
    fn prove(&self, job: &str, at: &str) {
        for (number, binary) in self.binaries().into_iter().enumerate() {
            let directory = format!("{at}-{number}");
            let mut fetch = self.cluster.command_of(binary, &["job", "proof", job, "--out", &directory]);
            let ran = Ran::of(fetch.output().unwrap());
            assert_eq!(ran.status, 0, "{}", ran.errors);
        }
        self.verify(at);
    }

    fn verify(&self, at: &str) {
        for number in 0..2 {
            let files = std::fs::read_dir(self.cluster.path(&format!("{at}-{number}"))).unwrap();
            let files: Vec<PathBuf> = files.map(|file| file.unwrap().path()).collect();
            assert_eq!(files.len(), TASKS);
            for binary in self.binaries() {
                for file in &files {
                    let arguments = ["verify", "--root", "root.json", file.to_str().unwrap()];
                    let ran = Ran::of(self.cluster.command_of(binary, &arguments).output().unwrap());
                    assert_eq!(ran.status, 0, "{}: {}{}", binary.display(), ran.text, ran.errors);
                }
            }
        }
    }

    /// Restarts a server as another version, and waits until it answers requests.
    fn replace_server(&self, name: &str, version: Version) {
        self.cluster.terminate(name);
        self.install(version);
        self.cluster.start_server(name);
        let is_new = version == Version::New;
        wait_until("it is known to be of that version", || self.new_servers().contains(name) == is_new);
        let number = name.trim_start_matches('s').parse().unwrap();
        wait_until("it answers", || {
            let mut here = self.cluster.command(&["cluster", "status", "--here"]);
            Ran::of(here.env("GREY_ADDR", self.cluster.address(number)).output().unwrap()).status == 0
        });
    }

    fn replace_worker(&self, name: &str, version: Version) {
        self.cluster.terminate(name);
        self.install(version);
        self.cluster.restart_worker(name);
    }

    /// Runs a task on a worker while the other one is cordoned.
    fn works_alone(&self, worker: &str, other: &str) {
        let cordoned = self.cluster.grey(&["node", "cordon", other]);
        assert_eq!(cordoned.status, 0, "{}", cordoned.errors);
        let mut run = self.cluster.command(&["run", "--", "echo", worker]);
        let ran = finish(run.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap());
        assert_eq!((ran.status, ran.text.trim()), (0, worker), "{}", ran.errors);
        let uncordoned = self.cluster.grey(&["node", "uncordon", other]);
        assert_eq!(uncordoned.status, 0, "{}", uncordoned.errors);
    }

    /// Passes a file and a directory through 2 tasks, while a worker is cordoned. The data is too large for a report.
    fn copies_files_without(&self, worker: &str) {
        let data: Vec<u8> = (0..500_000u32).flat_map(u32::to_le_bytes).collect();
        std::fs::create_dir(self.cluster.path("folder")).unwrap();
        std::fs::write(self.cluster.path("head"), &data[..900_000]).unwrap();
        std::fs::write(self.cluster.path("folder/tail"), &data[900_000..]).unwrap();
        let job = "version = 1\n[[task]]\nname = 'join'\ncommand = ['sh', '-c', 'cat head folder/tail > whole']\n\
                   inputs = ['head', 'folder']\noutputs = ['whole']\n\
                   [[task]]\ncommand = ['cat', 'in/whole', 'in/whole']\ninputs = [{ from = 'join', to = 'in' }]\n";
        std::fs::write(self.cluster.path("files.toml"), job).unwrap();
        self.cluster.ok(&["node", "cordon", worker]);
        let mut submit = self.cluster.command(&["submit", "files.toml", "--wait"]);
        let ran = finish(submit.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap());
        assert_eq!(ran.status, 0, "{}", ran.errors);
        let last = self.cluster.rows(&["job", "result"]).pop().unwrap();
        let logs = self.cluster.grey(&["task", "logs", last["id"].as_str().unwrap()]);
        assert!(logs.stdout == data.repeat(2), "{}", logs.errors);
        self.cluster.ok(&["node", "uncordon", worker]);
    }

    /// Transfers leadership to a server.
    fn lead(&self, name: &str) {
        wait_until("it takes the lead", || {
            let ran = self.cluster.grey(&["cluster", "transfer", name]);
            ran.status == 0 && self.leader().is_some_and(|leads| leads == name)
        });
    }
}

fn earlier() -> PathBuf {
    let path = std::env::var(FROM).expect("`cargo xtask upgrade` runs this");
    let (earlier, new) = (std::fs::read(&path).unwrap(), std::fs::read(grey_binary()).unwrap());
    assert!(earlier != new, "{path} is the very binary that is upgraded to");
    PathBuf::from(path)
}

#[test]
fn rolling_upgrade_loses_and_repeats_no_acknowledged_job() {
    // Given: a cluster of the earlier version with jobs, and their proofs.
    let earlier = earlier();
    let cluster = TestCluster::of_three_from(&earlier, EARLIER_LIMIT);
    cluster.start_worker("w1");
    cluster.start_worker("w2");
    wait_until("the workers are there", || cluster.workers() == 2);
    std::fs::write(cluster.path("root.json"), cluster.grey(&["cluster", "root"]).stdout).unwrap();
    let mut upgrade = Upgrade { cluster, earlier, acknowledged: BTreeSet::new(), next_key: 1 };
    upgrade.step("the earlier version", |_| {});
    let (first, before) = (upgrade.job(1), upgrade.level());
    assert_eq!(before, u64::from(EARLIER_LIMIT));
    assert_eq!(upgrade.new_servers(), BTreeSet::new());

    // When: a worker becomes the new version, under servers of the earlier one, and goes back.
    upgrade.step("w1 is new", |upgrade| upgrade.replace_worker("w1", Version::New));
    upgrade.step("w1 goes back", |upgrade| upgrade.replace_worker("w1", Version::Earlier));
    upgrade.step("w1 is new again", |upgrade| upgrade.replace_worker("w1", Version::New));
    // When: servers follow; the first one leads as the new version, goes back, and comes again.
    upgrade.step("s2 is new", |upgrade| upgrade.replace_server("s2", Version::New));
    upgrade.step("s2 leads", |upgrade| upgrade.lead("s2"));
    // Then: the node list shows both versions, and the feature level stays the same.
    assert_eq!(upgrade.new_servers(), BTreeSet::from(["s2".to_owned()]));
    assert_eq!(upgrade.levels().unwrap(), (before, before));
    upgrade.step("s2 goes back", |upgrade| upgrade.replace_server("s2", Version::Earlier));
    assert_eq!(upgrade.new_servers(), BTreeSet::new());
    upgrade.step("s2 is new again", |upgrade| upgrade.replace_server("s2", Version::New));
    upgrade.step("s3 is new", |upgrade| upgrade.replace_server("s3", Version::New));
    upgrade.step("s1 leads", |upgrade| upgrade.lead("s1"));
    let asked = upgrade.cluster.grey(&["cluster", "upgrade"]);
    assert!(asked.status == 0 && asked.errors.contains("nothing was changed"), "{}", asked.errors);
    upgrade.step("s1 is new", |upgrade| upgrade.replace_server("s1", Version::New));
    assert_eq!(upgrade.levels().unwrap(), (before, NEWEST_FEATURE_LEVEL.into()));
    // When: the new level is put in force, while a worker is still of the earlier version.
    upgrade.step("the level rises", |upgrade| {
        let raised = upgrade.cluster.grey(&["cluster", "upgrade"]);
        assert_eq!(raised.status, 0, "{}", raised.errors);
    });
    assert_eq!(upgrade.level(), u64::from(NEWEST_FEATURE_LEVEL));
    // Then: the earlier worker still has the rights to the files of its attempts.
    upgrade.copies_files_without("w1");
    upgrade.step("w2 is new", |upgrade| upgrade.replace_worker("w2", Version::New));

    // Then: a server cannot go back. It ends with the reason, and the cluster is not affected.
    upgrade.step("s3 cannot go back", |upgrade| {
        upgrade.cluster.terminate("s3");
        upgrade.install(Version::Earlier);
        let mut back = upgrade.cluster.server_command(3, None);
        let back = finish(back.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap());
        assert_eq!(back.status, 1, "{}", back.errors);
        assert!(back.errors.contains("install a newer"), "{}", back.errors);
        println!("the earlier version says: {}", back.errors.lines().last().unwrap_or_default());
        upgrade.install(Version::New);
        upgrade.cluster.start_server("s3");
    });
    // Then: earlier proofs still hold, and so do those of tasks that ran since.
    upgrade.verify(&first);
    upgrade.prove(&first, "today");
    let ran = upgrade.cluster.grey(&["run", "--proof", "last.json", "--", "true"]);
    assert_eq!(ran.status, 0, "{}", ran.errors);
    upgrade.cluster.ok(&["verify", "--root", "root.json", "last.json"]);
    println!("{} jobs, feature level {before} to {NEWEST_FEATURE_LEVEL}", upgrade.acknowledged.len());
}
