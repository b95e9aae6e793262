//! A user who types scripts, and a small pipeline for them to run.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::RunsGrey;
use serde_json::Value;

use crate::cluster::TestCluster;
use crate::{Home, Ran, grey_binary};

/// With its directory, it starts without a fork. A fork takes long in a test program that holds much memory.
pub(crate) const SHELL: &str = "/bin/sh";

/// `split` cuts a file into 2, an array counts the lines of each, and `sum` adds the counts.
const PIPELINE: &str = r#"
name = "lines"
cache = true

[[task]]
name = "split"
inputs = ["split.sh", "text"]
command = ["sh", "split.sh"]
outputs = ["*"]

[[task]]
name = "count"
each = { from = "split" }
inputs = ["count.sh"]
command = ["sh", "count.sh", "{}"]
outputs = ["*.n"]

[[task]]
name = "sum"
inputs = ["sum.sh", { from = "count", to = "counts" }]
command = ["sh", "sum.sh"]
outputs = ["total"]
"#;

/// A user with a shell, at a local cluster or at one of several processes.
pub trait User {
    fn shell(&self, arguments: &[&str]) -> Command;

    fn file(&self, name: &str) -> PathBuf;

    fn tries(&self, script: &str) -> Ran {
        let programs = Path::new(grey_binary()).parent().unwrap();
        let path = format!("{}:{}", programs.display(), std::env::var("PATH").unwrap());
        Ran::of(self.shell(&["-ec", script]).env("PATH", path).output().unwrap())
    }

    /// The standard output of a script that succeeds.
    #[track_caller]
    fn runs(&self, script: &str) -> String {
        let ran = self.tries(script);
        assert_eq!(ran.status, 0, "{script}\n{}\n{}", ran.text, ran.errors);
        ran.text
    }

    /// All output of a script that fails.
    #[track_caller]
    fn fails(&self, script: &str) -> String {
        let ran = self.tries(script);
        assert_ne!(ran.status, 0, "{script}\n{}\n{}", ran.text, ran.errors);
        ran.text + &ran.errors
    }

    #[track_caller]
    fn reads(&self, script: &str) -> Value {
        serde_json::from_str(&self.runs(script)).unwrap()
    }

    fn writes(&self, name: &str, content: impl AsRef<[u8]>) {
        let path = self.file(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, content).unwrap();
    }

    fn writes_job(&self, text: &str) {
        self.writes("job.toml", format!("version = 1\n{text}"));
    }

    /// Runs `job.toml` to its successful end, and returns the job's status.
    #[track_caller]
    fn submits(&self, options: &str) -> Value {
        self.reads(&format!("grey submit job.toml --wait --json {options}"))
    }

    /// The tasks of a job, in order.
    fn tasks(&self, job: &str) -> Vec<Value> {
        self.reads(&format!("grey task list --job {job} --json"))["tasks"].as_array().unwrap().clone()
    }

    fn writes_pipeline(&self) {
        self.writes_job(PIPELINE);
        self.writes("text/all.txt", "1\n2\n3\n4\n5\n");
        self.writes("split.sh", "split -l 3 text/all.txt \"$GREY_OUT/part-\"\n");
        self.writes("count.sh", "wc -l < \"$1\" > \"$GREY_OUT/$1.n\"\n");
        self.writes("sum.sh", "cat counts/* | awk '{ n += $1 } END { print n }' | tee \"$GREY_OUT/total\"\n");
    }
}

impl User for Home {
    fn shell(&self, arguments: &[&str]) -> Command {
        self.command_of(Path::new(SHELL), arguments)
    }

    fn file(&self, name: &str) -> PathBuf {
        self.path(name)
    }
}

impl User for TestCluster {
    fn shell(&self, arguments: &[&str]) -> Command {
        self.command_of(Path::new(SHELL), arguments)
    }

    fn file(&self, name: &str) -> PathBuf {
        self.path(name)
    }
}

#[track_caller]
pub fn assert_has(text: &str, parts: &[&str]) {
    parts.iter().for_each(|part| assert!(text.contains(part), "`{part}` is not in:\n{text}"));
}
