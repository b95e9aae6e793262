//! Text of users reaches no shell: neither the product, nor the tasks of the pipelines, nor the workflows build a script
//! from it.

use std::fs;

use serde_json::Value;

use super::{files, is_test, root, sources};

/// The only production files that start a process.
const START_PROCESSES: [&str; 29] = [
    // The operator's commands for machines, and Slurm's.
    "crates/hosting/grey-autoscale/src/command.rs",
    // The credential helper of the user's Docker.
    "crates/client/grey-client/src/files/registry/credentials.rs",
    // `lsof`, with numbers.
    "crates/client/grey-client/src/system/connections/lsof.rs",
    // The user's browser, and `getent` with a number.
    "crates/client/grey-client/src/system/unix.rs",
    "crates/client/grey-client/src/system/windows.rs",
    // `id`, `useradd`, this binary and systemd's tools, on a host that is being set up.
    "crates/hosting/grey-deploy/src/host/account.rs",
    "crates/hosting/grey-deploy/src/host/mod.rs",
    "crates/hosting/grey-deploy/src/host/service.rs",
    // `ssh`, with fixed scripts and a checked name.
    "crates/hosting/grey-deploy/src/ssh/master.rs",
    "crates/hosting/grey-deploy/src/ssh/mod.rs",
    // This binary in a login shell, with a fixed script.
    "crates/hosting/grey-deploy/src/host/login_node/mod.rs",
    // The activation scripts of the user's installed conda environment.
    "crates/client/grey-environment/src/local/activation.rs",
    // Python with fixed scripts, and `ldd`, inside of a build task.
    "crates/client/grey-environment/src/packages/bytecode.rs",
    "crates/client/grey-environment/src/packages/python.rs",
    "crates/client/grey-environment/src/packages/stubs.rs",
    // Git, for the version of a project.
    "crates/client/grey-environment/src/project/version.rs",
    // uv and pixi, inside of a build task.
    "crates/client/grey-environment/src/tools/mod.rs",
    // This binary.
    "crates/worker/grey-exec/src/shim_client/mod.rs",
    // `getent` and `id`, with the checked name of a mapped user.
    "crates/worker/grey-exec/src/user/database.rs",
    // `git cat-file` and other commands of Git that only read.
    "crates/client/grey-inputs/src/commit/git.rs",
    // `mkfifo`, for the input of a job.
    "crates/adapters/grey-slurm/src/inside/live_input.rs",
    // The login shell of a job's user, with a fixed script.
    "crates/adapters/grey-slurm/src/inside/login.rs",
    // A shell that ends a job's task with the signal of its script.
    "crates/adapters/grey-slurm/src/inside/runner.rs",
    // The script and the steps of a job, inside of its task.
    "crates/adapters/grey-slurm/src/limits.rs",
    // The program of an interactive task, inside of that task.
    "crates/adapters/grey-terminal/src/program.rs",
    // The tools that list GPUs.
    "crates/worker/grey-worker/src/devices/vendor_tools.rs",
    // `id`, for the id of a Unix user.
    "src/cli/commands/access/user.rs",
    // The `credential_process` of the operator's profile, as it stands there.
    "src/cli/hosting/content/credential_process.rs",
    // This binary.
    "src/cli/start.rs",
];
/// The pipelines' files that run a script. `check_words` and `is_tag` check the texts that become part of one.
const RUN_SCRIPTS: [&str; 7] = [
    "xtask/src/deploy/chaos.rs",
    "xtask/src/deploy/kubernetes.rs",
    // The fixed scripts of a rehearsal's load, and of the probes.
    "xtask/src/deploy/rehearsal/installation.rs",
    "xtask/src/deploy/rehearsal/traffic.rs",
    "xtask/src/deploy/sample.rs",
    "xtask/src/process.rs",
    "xtask/src/release/task.rs",
];
/// Functions of the C library that call a shell.
const SHELL_FUNCTIONS: [&str; 4] = ["libc::system", "libc::popen", "execvp", "posix_spawnp"];

/// The code of a file without its tests and comments.
pub(super) fn production(path: &std::path::Path) -> String {
    let text = fs::read_to_string(path).unwrap();
    let code = text.split("#[cfg(test)]\nmod ").next().unwrap();
    code.lines().filter(|line| !line.trim_start().starts_with("//")).collect::<Vec<_>>().join("\n")
}

/// Files below some directories whose production code has one of these texts, as paths in the repository.
fn files_with(directories: &[&str], texts: &[&str]) -> Vec<String> {
    let all = directories.iter().flat_map(|directory| sources(&root().join(directory)));
    let mut found: Vec<String> = all
        .filter(|path| !is_test(path))
        .filter(|path| texts.iter().any(|text| production(path).contains(text)))
        .map(|path| path.strip_prefix(root()).unwrap().to_str().unwrap().to_owned())
        .collect();
    found.sort();
    found
}

#[test]
fn product_starts_only_itself_and_pipelines_run_scripts_in_known_places() {
    let mut expected = START_PROCESSES;
    expected.sort_unstable();
    assert_eq!(files_with(&["src", "crates"], &["Command::new("]), expected);
    assert_eq!(files_with(&["src", "crates"], &SHELL_FUNCTIONS), [""; 0]);
    assert_eq!(
        files_with(&["xtask/src"], &["\"sh\"", "\"bash\", \"-c\"", "Command::new(\"bash\")"]),
        RUN_SCRIPTS
    );
}

/// The values of a key at any depth.
fn values<'a>(document: &'a Value, key: &str) -> Vec<&'a str> {
    match document {
        Value::Object(members) => {
            let own = members.get(key).and_then(Value::as_str);
            own.into_iter().chain(members.values().flat_map(|value| values(value, key))).collect()
        }
        Value::Array(items) => items.iter().flat_map(|value| values(value, key)).collect(),
        _ => Vec::new(),
    }
}

#[test]
fn workflows_pass_values_to_scripts_as_variables() {
    let mut scripts = 0;
    for path in files(&root().join(".github"), "yml") {
        let text = fs::read_to_string(&path).unwrap();
        let document: Value = serde_saphyr::from_str(&text).unwrap();
        for script in values(&document, "run") {
            // GitHub inserts such a value before the shell reads the script.
            assert!(!script.contains("${{"), "{}: use `env` for the value in: {script}", path.display());
            scripts += 1;
        }
    }
    assert!(scripts > 20, "{scripts} scripts were found");
}
