//! The one set of helpers with which tests run `grey`, whichever kind of cluster they have.

use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

use crate::home::{Ran, grey_binary};

/// A user of a test cluster.
pub trait RunsGrey {
    /// A path in the user's working directory.
    fn path(&self, name: &str) -> PathBuf;

    /// Any program with the user's directory and variables, not started.
    fn command_of(&self, program: &Path, arguments: &[&str]) -> Command;

    /// The JSON output of a command during a wait, if the API can give it without a process.
    fn polled(&self, _arguments: &[&str]) -> Option<Value> {
        None
    }

    /// The binary, not started.
    fn command(&self, arguments: &[&str]) -> Command {
        self.command_of(Path::new(grey_binary()), arguments)
    }

    /// Runs the binary until it exits.
    fn grey(&self, arguments: &[&str]) -> Ran {
        Ran::of(self.command(arguments).output().unwrap())
    }

    /// The output of a command that must succeed.
    #[track_caller]
    fn ok(&self, arguments: &[&str]) -> String {
        let ran = self.grey(arguments);
        assert_eq!(ran.status, 0, "{arguments:?}: {}{}", ran.text, ran.errors);
        ran.text
    }

    /// The output of a command with `--json`, which must succeed.
    #[track_caller]
    fn json(&self, arguments: &[&str]) -> Value {
        match self.polled(arguments) {
            Some(document) => document,
            None => serde_json::from_str(&self.ok(&[&["--json"], arguments].concat())).unwrap(),
        }
    }

    /// The same for a command that may fail.
    fn try_json(&self, arguments: &[&str]) -> Option<Value> {
        if let Some(document) = self.polled(arguments) {
            return Some(document);
        }
        let ran = self.grey(&[&["--json"], arguments].concat());
        (ran.status == 0).then(|| serde_json::from_slice(&ran.stdout).unwrap())
    }

    /// The rows of a listing; none if the command fails.
    fn rows(&self, arguments: &[&str]) -> Vec<Value> {
        if let Some(Value::Array(rows)) = self.polled(arguments) {
            return rows;
        }
        let ran = self.grey(&[arguments, &["-o", "jsonl"]].concat());
        if ran.status != 0 {
            return Vec::new();
        }
        ran.text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }
}
