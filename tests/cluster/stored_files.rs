//! Random maintenance on servers with slow links keeps this invariant: every file of a kept result has its copies, or a
//! critical condition names its job.
//!
//! `GREY_TEST_CASES` sets the number of sequences, `GREY_TEST_SEED` the first one, and `GREY_TEST_STEPS` their length.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;

use grey_proof::Digest;
use grey_testkit::RunsGrey;
use grey_testkit::cluster::TestCluster;
use grey_testkit::switch::Weather;
use grey_testkit::{Ran, wait_until};
use serde_json::Value;

/// A client takes no more addresses.
const MAX_SERVERS: usize = 32;

/// A job whose result is kept.
#[derive(Clone)]
struct Job {
    task: String,
    /// The directory in which a shell has run its script.
    expected: PathBuf,
    blobs: BTreeSet<String>,
}

struct Model {
    cluster: TestCluster,
    random: u64,
    /// The numbers of the running servers, oldest first.
    servers: Vec<usize>,
    last_server: usize,
    worker: String,
    jobs: BTreeMap<String, Job>,
    /// The blobs of which the test has destroyed the last copy.
    destroyed: BTreeSet<String>,
    /// The last backup's jobs, and the blobs that it lacks.
    backup: Option<(BTreeMap<String, Job>, BTreeSet<String>)>,
    backed_up: BTreeSet<String>,
    steps: usize,
}

fn blob_path(cluster: &TestCluster, server: usize, digest: &str) -> PathBuf {
    cluster.path(&format!("s{server}/blobs/{}/{digest}", &digest[..2]))
}

fn is_intact(path: &Path) -> bool {
    std::fs::read(path).is_ok_and(|bytes| path.ends_with(Digest::of(&bytes).to_string()))
}

impl Model {
    fn new(seed: u64, steps: usize) -> Model {
        let cluster = TestCluster::founded_behind_a_switch(MAX_SERVERS.min(3 + 3 * steps)).grown();
        std::fs::create_dir(cluster.path("backups")).unwrap();
        cluster.start_worker("w0");
        cluster.switch().set_all(Weather { jitter_ms: 30, ..Weather::default() });
        Model {
            cluster,
            random: seed,
            servers: vec![1, 2, 3],
            last_server: 3,
            worker: "w0".to_owned(),
            jobs: BTreeMap::new(),
            destroyed: BTreeSet::new(),
            backup: None,
            backed_up: BTreeSet::new(),
            steps: 0,
        }
    }

    fn below(&mut self, bound: usize) -> usize {
        self.random = u64::from_le_bytes(*Digest::of(&self.random.to_le_bytes()).0.first_chunk().unwrap());
        (self.random % bound as u64) as usize
    }

    fn grey(&self, line: &str) -> Ran {
        self.cluster.grey(&Vec::from_iter(line.split(' ')))
    }

    /// Repeats a command, because a leader may have just gone.
    fn done(&self, line: &str) {
        wait_until(line, || self.grey(line).status == 0);
    }

    fn stored(&self) -> BTreeSet<String> {
        let directories = self.servers.iter().flat_map(|server| {
            (0..=255).map(move |first| self.cluster.path(&format!("s{server}/blobs/{first:02x}")))
        });
        let entries = directories.flat_map(|directory| directory.read_dir().into_iter().flatten().flatten());
        let names = entries.map(|entry| entry.file_name().into_string().unwrap());
        names.filter(|name| name.parse::<Digest>().is_ok()).collect()
    }

    /// Runs a job with a few files, or with so many that a list names them.
    fn store(&mut self) {
        self.steps += 1;
        let first = self.steps * 1_000_000;
        let lines = [4_000, 10][usize::from(self.below(3) == 0)];
        let script = format!("mkdir out; seq {first} {} | split -a 3 -l {lines} - out/", first + 15_999);
        let expected = self.cluster.path(&format!("plain{}", self.steps));
        std::fs::create_dir(&expected).unwrap();
        assert!(Command::new("sh").args(["-c", &script]).current_dir(&expected).status().unwrap().success());
        let before = self.stored();
        let ran = self.cluster.grey(&["run", "--out", "out", "--", "sh", "-c", &script]);
        assert_eq!(ran.status, 0, "{}", ran.errors);
        let (_, ids) = ran.errors.split_once("grey: task ").unwrap();
        let (task, job) = ids.split_once(')').unwrap().0.split_once(" (job ").unwrap();
        self.jobs
            .insert(job.to_owned(), Job { task: task.to_owned(), expected, blobs: &self.stored() - &before });
    }

    fn join_server(&mut self) {
        self.last_server += 1;
        self.cluster.start_new_server(self.last_server, &self.cluster.token("server"));
        self.servers.push(self.last_server);
        wait_until("the new server votes", || self.cluster.voters() == self.servers.len());
    }

    /// Replaces the oldest server, without waiting for the files of the last new one.
    fn replace(&mut self, stops_first: bool) {
        let name = format!("s{}", self.servers.remove(0));
        let mut is_running = true;
        if stops_first {
            self.cluster.kill_9(&name);
            is_running = false;
        }
        wait_until("the server is removed", || {
            let ran = self.grey(&format!("node remove {name}"));
            if ran.errors.contains("start or unblock it") && !std::mem::replace(&mut is_running, true) {
                self.cluster.start_server(&name);
            }
            self.cluster.voters() == 2
        });
        if is_running {
            self.cluster.kill_9(&name);
        }
        self.join_server();
    }

    fn some_job(&mut self) -> Option<String> {
        let place = self.below(self.jobs.len().max(1));
        self.jobs.keys().nth(place).cloned()
    }

    /// Removes or spoils a blob on some servers.
    fn damage(&mut self) {
        let Some(job) = self.some_job() else { return };
        // A copy that is on its way would make the model wrong.
        self.wait_for_copies();
        let place = self.below(self.jobs[&job].blobs.len());
        let digest = self.jobs[&job].blobs.iter().nth(place).unwrap().clone();
        let mut paths =
            Vec::from_iter(self.servers.iter().map(|server| blob_path(&self.cluster, *server, &digest)));
        paths.rotate_left(self.below(3));
        let names = Vec::from_iter(self.servers.iter().map(|server| format!("s{server}")));
        names.iter().for_each(|name| grey_testkit::kill(self.cluster.process_id(name), "STOP"));
        for path in &paths[..=self.below(3)] {
            match std::fs::read(path) {
                Ok(mut bytes) if self.below(2) == 0 => {
                    bytes[0] = b'!';
                    std::fs::remove_file(path).unwrap();
                    std::fs::write(path, bytes).unwrap();
                }
                _ => drop(std::fs::remove_file(path)),
            }
        }
        if !paths.iter().any(|path| is_intact(path)) {
            self.destroyed.insert(digest);
        }
        names.iter().for_each(|name| grey_testkit::kill(self.cluster.process_id(name), "CONT"));
        // Only a check finds a damaged copy that nobody reads.
        self.check("");
    }

    fn wait_for_copies(&self) {
        wait_until("all servers have the files", || {
            let status = self.cluster.try_json(&["cluster", "status"]).unwrap_or_default();
            let servers = status["servers"].as_array().cloned().unwrap_or_default();
            servers.iter().filter(|server| server["files"]["complete"] == true).count() == 3
        });
    }

    fn delete(&mut self) {
        let Some(job) = self.some_job() else { return };
        self.done(&format!("job delete {job}"));
        self.jobs.remove(&job);
    }

    fn change_retention(&mut self) {
        if self.below(4) > 0 {
            self.done("cluster retention --results 1s");
            self.check("");
        } else if !self.jobs.is_empty() {
            self.done("cluster retention --results 1s --now");
            let blobs =
                BTreeSet::from_iter(std::mem::take(&mut self.jobs).into_values().flat_map(|job| job.blobs));
            let is_expired = |model: &Model| model.grey("cluster check --quick").status == 0;
            wait_until("the results have expired", || is_expired(self));
            // Copies that are on their way stay for longer, but no job needs them.
            self.destroyed.retain(|digest| !blobs.contains(digest));
            let scanned = || {
                self.cluster.try_json(&["cluster", "status"]).unwrap_or_default()["retention"]["looked_at_ms"]
                    .as_u64()
            };
            let due_ms = scanned().unwrap_or(0) + 2_500;
            wait_until("the leader has released them", || scanned() > Some(due_ms));
        }
        self.done("cluster retention --results 30d");
    }

    fn damaged_jobs(&self) -> BTreeSet<String> {
        let damaged = self.jobs.iter().filter(|(_, job)| !job.blobs.is_disjoint(&self.destroyed));
        damaged.map(|(id, _)| id.clone()).collect()
    }

    fn back_up(&mut self) {
        self.steps += 1;
        let (name, is_complete) =
            (format!("backups/{}.snapshot", self.steps), self.damaged_jobs().is_empty());
        let path = self.cluster.path(&if is_complete { name.clone() } else { format!("{name}.incomplete") });
        wait_until(&format!("{} is written", path.display()), || {
            let ran = self.grey(&format!("cluster snapshot {name}"));
            assert!(is_complete || ran.status != 0, "{ran:?}");
            assert!(!is_complete || !ran.errors.contains("the backup lacks"), "{ran:?}");
            path.exists()
        });
        std::fs::copy(path, self.cluster.path("last.snapshot")).unwrap();
        let checked = self.grey("cluster snapshot --check last.snapshot");
        assert_eq!(checked.status == 0, is_complete, "{}", checked.errors);
        self.backed_up.extend(self.jobs.values().flat_map(|job| &job.blobs - &self.destroyed));
        self.backup = Some((self.jobs.clone(), self.destroyed.clone()));
    }

    /// Loses all machines, and restores the last backup.
    fn restore(&mut self) {
        let Some((jobs, destroyed)) = self.backup.take() else { return };
        self.servers.drain(..).for_each(|server| self.cluster.kill_9(&format!("s{server}")));
        self.cluster.kill_9(&self.worker);
        self.last_server += 1;
        let name = format!("s{}", self.last_server);
        let listen = self.cluster.address(self.last_server).replace("https://", "");
        let advertise = self.cluster.join().split(',').nth(self.last_server - 1).unwrap().to_owned();
        self.done(&format!(
            "cluster restore last.snapshot --root-key s1/root.key --name {name} --data-dir {name} --listen {listen} \
             --advertise {advertise}"
        ));
        std::fs::copy(
            self.cluster.path(&format!("{name}/operator.token")),
            self.cluster.path("operator.token"),
        )
        .unwrap();
        self.cluster.start_server(&name);
        self.servers.push(self.last_server);
        wait_until("the restored server leads", || self.cluster.voters() == 1);
        self.join_server();
        self.join_server();
        self.worker = format!("w{}", self.last_server);
        self.cluster.start_worker(&self.worker);
        self.jobs = jobs;
        self.destroyed = destroyed;
    }

    fn repair(&mut self) {
        if !self.backed_up.is_empty() {
            self.destroyed = &self.destroyed - &self.backed_up;
            self.check(" --backup backups");
        }
    }

    /// Compares the cluster with the model.
    fn check(&self, options: &str) {
        let mut check = Value::Null;
        wait_until("all servers have taken part in a check", || {
            check = serde_json::from_slice(&self.grey(&format!("cluster check --json{options}")).stdout)
                .unwrap_or_default();
            check["servers"]
                .as_array()
                .is_some_and(|servers| servers.iter().all(|one| one["problem"].is_null()))
        });
        let damaged = self.damaged_jobs();
        let named: BTreeSet<String> = serde_json::from_value(check["damaged_jobs"].clone()).unwrap();
        assert_eq!(named, damaged, "{check}");
        wait_until("the condition names the same jobs", || {
            let doctor = self.grey("doctor").text;
            let lost = doctor.lines().find(|line| line.contains("are lost")).unwrap_or_default();
            lost.is_empty() == damaged.is_empty() && damaged.iter().all(|job| lost.contains(job))
        });
        for (id, job) in self.jobs.iter().filter(|(id, _)| !damaged.contains(*id)) {
            for digest in &job.blobs {
                let is_here = |server: &usize| is_intact(&blob_path(&self.cluster, *server, digest));
                assert!(self.servers.iter().all(is_here), "{id}: {digest}");
            }
        }
    }

    fn compare_results(&self) {
        let damaged = self.damaged_jobs();
        for (id, job) in self.jobs.iter().filter(|(id, _)| !damaged.contains(*id)) {
            self.done(&format!("task result {} --results {id}", job.task));
            let diff = Command::new("diff")
                .arg("-r")
                .args([&job.expected, &self.cluster.path(id)])
                .output()
                .unwrap();
            assert!(diff.status.success(), "{id}: {diff:?}");
        }
    }
}

#[test]
fn random_maintenance_loses_no_file_or_names_its_job() {
    let number = |name, usual| std::env::var(name).map_or(usual, |text: String| text.parse::<u64>().unwrap());
    // This sequence replaces, restores, damages, deletes and changes retention.
    let first = number("GREY_TEST_SEED", 2);
    let steps = number("GREY_TEST_STEPS", 10) as usize;
    for seed in first..first + number("GREY_TEST_CASES", 1) {
        let mut model = Model::new(seed, steps);
        (0..3).for_each(|_| model.store());
        for _ in 0..steps {
            let operations = [
                "store",
                "replace",
                "replace all",
                "damage",
                "damage",
                "delete",
                "retention",
                "back up",
                "restore",
                "repair",
            ];
            let operation = operations[model.below(operations.len())];
            println!("seed {seed}: {operation}");
            match operation {
                "replace" | "replace all" | "restore" if model.last_server + 3 > MAX_SERVERS => model.store(),
                "store" => (0..2).for_each(|_| model.store()),
                "replace" => model.replace(false),
                "replace all" => (0..3).for_each(|_| model.replace(true)),
                "damage" => model.damage(),
                "delete" => model.delete(),
                "retention" => model.change_retention(),
                "restore" if model.backup.is_some() => model.restore(),
                "repair" if !model.backed_up.is_empty() => model.repair(),
                _ => model.back_up(),
            }
        }
        model.check("");
        model.compare_results();
    }
}

#[test]
fn stopped_server_with_the_only_copy_is_removed_only_by_force() {
    let mut model = Model::new(1, 0);
    model.store();
    let (id, job) = model.jobs.pop_first().unwrap();
    model.check("");
    model.cluster.kill_9("s3");
    let digest = job.blobs.first().unwrap();
    (1..=2).for_each(|server| std::fs::remove_file(blob_path(&model.cluster, server, digest)).unwrap());
    wait_until("the server counts as lost", || model.grey("node list").text.contains("lost"));
    let refused = model.grey("node remove s3");
    assert!(
        refused.status != 0 && refused.errors.contains("lack 1 file(s) that `s3` may have"),
        "{refused:?}"
    );
    assert!(model.grey("node list").text.contains("lacks 1 of"));
    assert!(model.grey("cluster status").text.contains("the loss of 1 more server can lose files"));
    model.done("node remove s3 --force");
    wait_until("the condition names the job", || {
        model.grey("doctor").text.contains(&format!("needed by {id}"))
    });
}
