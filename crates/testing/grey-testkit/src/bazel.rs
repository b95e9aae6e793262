//! Bazel from conda-forge, and a local cluster with a port for it.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};

use crate::RunsGrey;
use crate::home::{Home, kill};
use crate::require::conda_program;
use crate::shell::bash;

/// Runs a script in a C project of so many files, with this version as `bazel`. Returns both of its streams.
pub fn in_project(shell: &mut Command, version: &str, files: u32, script: &str) -> Option<String> {
    // The package's `bazel` splits arguments at spaces.
    shell.env("BAZEL", conda_program("bazel", version, "bazel-real")?).env("FILES", files.to_string());
    let project = crate::repository().join("tests/bazel/project.sh");
    Some(bash(shell, &format!("exec 2>&1; . {project:?}\n{script}")))
}

/// A running `grey dev`.
pub struct Dev {
    pub home: Home,
    /// Host and port.
    pub address: String,
    pub token: String,
    node: Child,
}

impl Dev {
    pub fn start() -> Dev {
        let (home, mut ready) = (Home::new(), String::new());
        let mut node = home.command(&["dev", "--listen", "127.0.0.1:0", "-o", "jsonl"]);
        let mut node = node.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
        BufReader::new(node.stdout.as_mut().unwrap()).read_line(&mut ready).unwrap();
        let ready: serde_json::Value = serde_json::from_str(&ready).unwrap();
        let [address, token] =
            ["address", "token"].map(|field| ready[field].as_str().unwrap().replace("http://", ""));
        Dev { home, address, token, node }
    }
}

impl Drop for Dev {
    fn drop(&mut self) {
        kill(self.node.id().try_into().unwrap(), "INT");
        self.node.wait().unwrap();
    }
}
