//! Work whose loss a test can see without asking Grey: files with known bytes, and tasks that count their own runs.

use std::fs::File;
use std::io::Read;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

use crate::RunsGrey;
use serde_json::{Value, json};

use super::Hosts;
use crate::wait_until;

/// A job that writes a file of random bytes, and leaves a copy outside of Grey.
pub struct StoredResult<'a> {
    hosts: &'a Hosts,
    pub job: String,
    directory: PathBuf,
}

/// A task that runs until the test lets it finish.
pub struct LongTask<'a> {
    hosts: &'a Hosts,
    pub job: String,
    directory: PathBuf,
}

impl Hosts {
    /// A new directory in which tasks can write.
    pub fn scratch(&self) -> PathBuf {
        let directory = tempfile::tempdir_in(self.path("")).unwrap().keep();
        std::fs::set_permissions(&directory, PermissionsExt::from_mode(0o777)).unwrap();
        directory
    }

    /// Writes a file of random bytes for the operator.
    pub fn random_file(&self, name: &str, bytes: u64) -> PathBuf {
        let mut random = File::open("/dev/urandom").unwrap().take(bytes);
        std::io::copy(&mut random, &mut File::create(self.path(name)).unwrap()).unwrap();
        self.path(name)
    }

    /// Submits a script with further keys of a task file, and returns its job.
    #[track_caller]
    pub fn submit(&self, script: &str, keys: Value) -> String {
        let mut task = json!({ "name": "work", "command": ["sh", "-ec", script], "cpu": "100m" });
        let Value::Object(keys) = keys else { panic!("{keys} is no object") };
        task.as_object_mut().unwrap().extend(keys);
        let file = tempfile::Builder::new().suffix(".json").tempfile_in(self.path("")).unwrap();
        std::fs::write(&file, json!({ "version": 1, "name": "work", "task": [task] }).to_string()).unwrap();
        let submitted = self.ok(&["submit", file.path().to_str().unwrap(), "--json"]);
        serde_json::from_str::<Value>(&submitted).unwrap()["job"].as_str().unwrap().to_owned()
    }

    /// Submits a task that succeeds only if it gets the bytes of one of the operator's files.
    #[track_caller]
    pub fn submit_reader(&self, input: &str, mut keys: Value) -> String {
        keys["inputs"] = json!([input]);
        self.submit(&format!("cmp {input} {}", self.path(input).display()), keys)
    }

    /// Submits a task with an output of this size.
    #[track_caller]
    pub fn submit_writer(&self, bytes: u64, mut keys: Value) -> StoredResult<'_> {
        let directory = self.scratch();
        keys["outputs"] = json!(["file"]);
        keys["output_limit"] = json!("1GiB");
        let script =
            format!("head -c {bytes} /dev/urandom | tee -a {}/copy > $GREY_OUT/file", directory.display());
        StoredResult { hosts: self, job: self.submit(&script, keys), directory }
    }

    /// A result that is too large for the log, and has come back once.
    #[track_caller]
    pub fn stored_result(&self) -> StoredResult<'_> {
        let result = self.submit_writer(200_000, json!({}));
        result.assert_whole();
        result
    }

    /// Submits a long task, and waits until it runs.
    #[track_caller]
    pub fn start_long_task(&self, keys: Value) -> LongTask<'_> {
        let directory = self.scratch();
        let script = "exec 9>> lock; flock -n 9 || echo overlap >> runs; echo run >> runs
            until [ -e finish ]; do sleep 0.5; done";
        let job = self.submit(&format!("cd {}; {script}", directory.display()), keys);
        wait_until("the long task runs", || directory.join("runs").exists());
        LongTask { hosts: self, job, directory }
    }

    /// Waits until a job has succeeded.
    #[track_caller]
    pub fn succeeds(&self, job: &str) {
        self.ok(&["job", "wait", job]);
    }

    /// The id of a job's only task.
    pub fn task_of(&self, job: &str) -> String {
        self.ok(&["task", "list", "--job", job, "-o", "name"]).trim().to_owned()
    }
}

impl StoredResult<'_> {
    /// Waits for the job, which must have run once, and compares the file that Grey returns with the copy.
    #[track_caller]
    pub fn assert_whole(&self) {
        self.hosts.succeeds(&self.job);
        let results = self.hosts.scratch();
        self.hosts.ok(&["job", "result", &self.job, "--by-stage", "--results", results.to_str().unwrap()]);
        let [got, wanted] =
            [results.join("work/file"), self.directory.join("copy")].map(|file| std::fs::read(file).unwrap());
        assert!(got == wanted, "{} returned {} bytes that are not its {}", self.job, got.len(), wanted.len());
    }
}

impl LongTask<'_> {
    /// Lets the task succeed, and returns the number of its runs, which must not have overlapped.
    #[track_caller]
    #[must_use]
    pub fn finish(self) -> usize {
        std::fs::write(self.directory.join("finish"), "").unwrap();
        self.hosts.succeeds(&self.job);
        let runs = std::fs::read_to_string(self.directory.join("runs")).unwrap();
        assert!(!runs.contains("overlap"), "{} ran twice at once", self.job);
        runs.lines().count()
    }
}
