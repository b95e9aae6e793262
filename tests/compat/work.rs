//! Cached results, directories, waiting jobs and a bucket of the releases. `tests/record_release.rs` records them.

use std::process::{Command, Stdio};
use std::time::Duration;

use bazel_remote_apis::build::bazel::remote::execution::v2::action_cache_client::ActionCacheClient;
use bazel_remote_apis::build::bazel::remote::execution::v2::execution_client::ExecutionClient;
use bazel_remote_apis::build::bazel::remote::execution::v2::{
    ActionResult, Digest, ExecuteResponse, GetActionResultRequest, WaitExecutionRequest,
};
use bazel_remote_apis::google::longrunning::operation;
use grey_testkit::RunsGrey;
use grey_testkit::bucket::TestBucket;
use grey_testkit::machine::Namespaces;
use grey_testkit::{finish, free_port, require, runtime, wait_until};
use prost::Message;
use serde_json::Value;
use tonic::Request;
use tonic::transport::Channel;

use super::machine::Machine;
use super::{Release, releases};

/// A recorded cluster.
struct Work {
    machine: Machine,
    address: String,
    /// The content of `recorded.json`.
    facts: Value,
    /// Whether its cached results have a list of their reads. Others are no hits.
    is_watched: bool,
}

fn releases_with_work() -> impl Iterator<Item = Release> {
    releases().filter(|release| release.has_work)
}

fn releases_with_watched_work() -> impl Iterator<Item = Release> {
    releases().filter(|release| release.has_watched_work)
}

/// A task that names no outputs keeps all of its files now, so it misses a result that lacks them. With this option it
/// keeps none, and the option is no part of the key.
const WITHOUT_FILES: &str = "reproducible";

/// The recorded tasks that cannot have this option, so that they miss.
const WITH_FILES: [&str; 7] =
    ["absolute-workdir", "host", "internet", "mounts", "secrets", "secret-files", "secret-env"];

impl Work {
    fn unpack(release: &Release, archive: &str) -> Work {
        let (machine, facts) = Machine::recorded(release, archive);
        Work { machine, address: String::new(), facts, is_watched: release.has_watched_work }
    }

    fn fact(&self, name: &str) -> &str {
        self.facts[name].as_str().unwrap()
    }

    /// Checks the hits of a recorded job when its task file is submitted again.
    fn assert_file_hits(&self, file: &str, recorded_job: &str, release: &Release) {
        let path = self.machine.home.path(file);
        let text = std::fs::read_to_string(&path).unwrap();
        let mut job: Value = serde_saphyr::from_str(&text).unwrap();
        let mut misses = Vec::new();
        for task in job["task"].as_array_mut().unwrap() {
            // From level 37 on, the task of a project has kept its files.
            let has_kept_files = !task["project"].is_null() && release.level >= grey_core::SHELL_LEVEL;
            if let Some(name) = WITH_FILES.into_iter().find(|name| task["name"] == *name) {
                misses.push(name);
            } else if !has_kept_files {
                task[WITHOUT_FILES] = true.into();
            }
        }
        std::fs::write(path, job.to_string()).unwrap();
        self.assert_hits(&["submit", file], recorded_job, &misses);
    }

    /// Starts the server where this process reaches it. Workers do not, because they know another address.
    fn start_server(&mut self) {
        self.start_server_at(format!("127.0.0.1:{}", free_port()));
    }

    fn start_server_at(&mut self, address: String) {
        self.address = address;
        let address = self.address.as_str();
        self.machine.start("s1", &["server", "--name", "s1", "--listen", address, "--advertise", address]);
        self.machine.operate("s1", address);
    }

    fn start_worker(&mut self) {
        let worker = ["worker", "--name", "w1", "--join", &self.address, "--cpus", "2", "--device", "gpu=1"];
        self.machine.start("w1", &worker);
    }

    /// Starts the worker, and checks the output of the tasks that have waited for it.
    fn run_waiting_tasks(&mut self) {
        self.start_worker();
        let files: Vec<_> =
            std::fs::read_dir(self.machine.home.path("expected")).unwrap().map(Result::unwrap).collect();
        assert!(!files.is_empty());
        for file in files {
            let expected = std::fs::read_to_string(file.path()).unwrap();
            self.machine.assert_completes(file.file_name().to_str().unwrap(), &expected);
        }
    }

    /// Makes a job that repeats a recorded one. No worker runs, so only the tasks that hit the cache finish.
    /// `misses` has the names of the others.
    fn assert_hits(&self, command: &[&str], recorded_job: &str, misses: &[&str]) {
        // The new job can have the same name.
        let recorded = self.machine.json(&["job", "status", recorded_job]);
        let job = self.machine.json(command)["job"].as_str().unwrap().to_owned();
        let mut waiting = String::new();
        wait_until("every task has hit", || {
            let now = self.machine.ok(&["task", "list", "--job", &job, "--state", "pending", "-o", "jsonl"]);
            if now != waiting {
                println!("waiting:\n{now}");
                waiting = now;
            }
            let tasks = waiting.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
            tasks.map(|task| task["name"].clone()).eq(misses.iter().map(|name| Value::from(*name)))
        });
        let again = self.machine.json(&["job", "status", &job]);
        if misses.is_empty() {
            assert_eq!((&again["state"], &again["counts"]), (&recorded["state"], &recorded["counts"]));
        } else {
            let completed = |job: &Value| job["counts"]["completed"].as_u64().unwrap();
            assert_eq!(completed(&again) + misses.len() as u64, completed(&recorded), "{again}");
        }
    }

    /// Whether a command with a GPU, whose output differs at every run, has the recorded output.
    fn gpu_task_hits(&self, cache: &str) -> bool {
        let without_files = format!("--{WITHOUT_FILES}");
        let mut run = self.machine.command(&[
            "run",
            cache,
            &without_files,
            "--gpu",
            "1",
            "--",
            "cat",
            "/proc/sys/kernel/random/uuid",
        ]);
        let ran = finish(run.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap());
        assert_eq!(ran.status, 0, "{}", ran.errors);
        ran.text == self.fact("gpu_output")
    }

    async fn channel(&self) -> Channel {
        let id = self.machine.json(&["cluster", "root"])["cluster"].as_str().unwrap().parse().unwrap();
        let recorded = Duration::from_secs(self.facts["now_s"].as_u64().unwrap());
        grey_testkit::channel::connect_at((id, &self.address), recorded).await.unwrap()
    }

    fn call<T>(&self, message: T) -> Request<T> {
        let token = std::fs::read_to_string(self.machine.home.path("s1/operator.token")).unwrap();
        let mut request = Request::new(message);
        request.metadata_mut().insert("authorization", format!("Bearer {}", token.trim()).parse().unwrap());
        request
    }

    async fn cached_action(&self) -> ActionResult {
        let [.., hash, size] = self.fact("cached_operation").split('/').collect::<Vec<_>>()[..] else {
            panic!()
        };
        let action_digest = Some(Digest { hash: hash.to_owned(), size_bytes: size.parse().unwrap() });
        let request = self.call(GetActionResultRequest { action_digest, ..Default::default() });
        ActionCacheClient::new(self.channel().await).get_action_result(request).await.unwrap().into_inner()
    }

    async fn waiting_action(&self) -> ActionResult {
        let request = self.call(WaitExecutionRequest { name: self.fact("waiting_operation").to_owned() });
        let mut client = ExecutionClient::new(self.channel().await);
        let mut operations = client.wait_execution(request).await.unwrap().into_inner();
        loop {
            if let Some(operation::Result::Response(response)) =
                operations.message().await.unwrap().unwrap().result
            {
                return ExecuteResponse::decode(response.value.as_slice()).unwrap().result.unwrap();
            }
        }
    }
}

fn assert_output(result: &ActionResult, content: &str) {
    let files =
        result.output_files.iter().map(|file| (file.path.as_str(), file.digest.clone().unwrap().hash));
    assert_eq!(Vec::from_iter(files), [("out", grey_proof::Digest::of(content.as_bytes()).to_string())]);
}

#[test]
fn cached_results_of_a_release_hit() {
    for release in releases_with_watched_work() {
        // Given: no worker runs.
        let mut work = Work::unpack(&release, "work");
        work.start_server();
        work.assert_file_hits("cached.yaml", "j1", &release);
        assert!(work.gpu_task_hits("--cache"));
        assert_output(&runtime().block_on(work.cached_action()), "cached\ninput\n");
    }
}

#[test]
fn watched_results_of_a_release_hit_also_with_an_environment() {
    for release in releases_with_watched_work() {
        let mut work = Work::unpack(&release, "work");
        work.start_server();
        work.assert_file_hits("watched.yaml", "watched", &release);
        let job = work.fact("environment_job");
        work.assert_hits(&["job", "rerun", job, "--all"], job, &[]);
    }
}

#[test]
fn result_of_a_release_hits_until_a_file_that_it_has_read_changes() {
    for release in releases_with_watched_work() {
        let mut work = Work::unpack(&release, "work");
        // The file has the same path as in the recording, so the test needs a `/var/tmp` of its own.
        let setup = "ip link set lo up && mount -t tmpfs none /var/tmp";
        work.machine.network =
            require("ip").then(|| Namespaces::open(&["--net", "--mount"], setup)).flatten();
        let Some(namespaces) = &work.machine.network else { return };
        let file = "/var/tmp/grey-recorded";
        let [mut first, mut second] = ["first", "second"].map(|word| {
            namespaces.enter(Command::new("sh").args(["-c", &format!("umask 022; echo {word} >{file}")]))
        });
        work.start_server_at(work.fact("server").to_owned());
        work.start_worker();
        let without_files = format!("--{WITHOUT_FILES}");
        let run =
            ["run", "--cache=strict", &without_files, "--", "/bin/cat", file, "/proc/sys/kernel/random/uuid"];
        assert!(first.status().unwrap().success());
        assert_eq!(work.machine.ok(&run), work.fact("reader_output"));
        assert!(second.status().unwrap().success());
        assert!(work.machine.ok(&run).starts_with("second\n"));
    }
}

#[test]
fn bundles_of_a_release_verify_with_watched_reads_and_with_an_environment() {
    for release in releases_with_watched_work() {
        let machine = Work::unpack(&release, "work").machine;
        let verify = |words: &[&str]| machine.ok(&[&["verify", "--root", "root.json"], words].concat());
        verify(&["watched.bundle", "--strict", "--task-file", "watched.yaml", "--results", "watched"]);
        let verified = verify(&["environment.bundle", "--verbose"]);
        assert!(verified.contains("inputs    the environment"), "{verified}");
    }
}

#[test]
fn waiting_jobs_of_a_release_run_with_their_directories_also_those_of_slurm_and_bazel() {
    for release in releases_with_work() {
        let mut work = Work::unpack(&release, "work");
        work.machine.take_own_network();
        work.start_server_at(work.fact("server").to_owned());
        work.run_waiting_tasks();
        // Then: neither a worker of this version nor the upgrade changes a key. A result whose reads were not watched is no hit.
        wait_until("the cluster is upgraded", || {
            work.machine.command(&["cluster", "upgrade"]).output().unwrap().status.success()
        });
        assert_eq!(work.gpu_task_hits("--cache"), work.is_watched);
        assert_eq!(work.gpu_task_hits("--cache=strict"), work.is_watched);
        // Then: Bazel gets its result under the operation's name.
        let task = work.fact("waiting_operation").split('/').nth(1).unwrap();
        work.machine.assert_completes(task, "");
        work.machine.stop_all();
        work.machine.network = None;
        work.start_server();
        assert_output(&runtime().block_on(work.waiting_action()), "waiting\ninput\n");
    }
}

#[test]
fn objects_that_a_release_wrote_to_its_bucket_are_found_and_served() {
    for release in releases_with_work() {
        // The cluster has the clock of its recording, so the store would find its signatures expired.
        let Some(bucket) = TestBucket::start_public() else { return };
        let mut work = Work::unpack(&release, "bucket");
        for key in work.facts["keys"].as_array().unwrap().iter().map(|key| key.as_str().unwrap()) {
            assert!(
                bucket.write(key, &format!("@{}", work.machine.home.path("objects").join(key).display())),
                "{key}"
            );
        }
        work.machine.environment = bucket.variables("content");
        work.machine.environment.retain(|(name, _)| !name.contains("ACCESS_KEY"));
        work.machine.environment.push(("AWS_SKIP_SIGNATURE", "true".to_owned()));
        work.start_server();
        assert!(work.machine.ok(&["task", "logs", "t1"]).ends_with("\n4999\n5000\n"));
        work.machine.ok(&["task", "result", "t1", "--results", "results"]);
        let output = std::fs::read_to_string(work.machine.home.path("results/output")).unwrap();
        assert!(output == "onput\n".repeat(1_500_000), "the output differs");
        // Then: a job with the same input needs no upload.
        std::fs::write(work.machine.home.path("input"), "input\n".repeat(1_500_000)).unwrap();
        let job = r#"{ "version": 1, "task": [{ "command": ["true"], "inputs": ["input"] }] }"#;
        std::fs::write(work.machine.home.path("job.json"), job).unwrap();
        let submitted = work.machine.grey(&["submit", "job.json"]);
        assert!(submitted.status == 0 && !submitted.errors.contains("sent"), "{}", submitted.errors);
    }
}
