//! Child processes: their output, their log file and their time limit.

use std::fs::{self, File};
use std::io::{PipeReader, Read, Write};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use tempfile::TempDir;

/// How often a child is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long output may follow after the end of a child, because its own children may keep the pipe open.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

pub fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap_or(Path::new(".")).to_owned()
}

/// The directory of everything that pipelines write: logs, figures, reports and spans.
pub fn results() -> PathBuf {
    root().join("target/ci")
}

pub fn cargo() -> Command {
    let mut command = Command::new(std::env::var("CARGO").unwrap_or_else(|_| "cargo".to_owned()));
    command.current_dir(root());
    // Cargo tells this program about its own package. Build scripts that read such a variable would run again, and
    // with them most of the build.
    for (name, _) in std::env::vars_os() {
        if ["CARGO_PKG_", "CARGO_MANIFEST_"].iter().any(|start| name.to_string_lossy().starts_with(start)) {
            command.env_remove(name);
        }
    }
    command
}

pub fn shown(command: &Command) -> String {
    let program = command.get_program().to_string_lossy();
    let words = std::iter::once(program).chain(command.get_args().map(|word| word.to_string_lossy()));
    words.collect::<Vec<_>>().join(" ")
}

fn judge(command: &Command, status: ExitStatus) -> Result<(), String> {
    if status.success() { Ok(()) } else { Err(format!("`{}` ended with {status}", shown(command))) }
}

fn does_not_run(command: &Command, error: &std::io::Error) -> String {
    format!("`{}` does not run: {error}", shown(command))
}

/// Runs a command, with its output visible.
pub fn run(command: &mut Command) -> Result<(), String> {
    let status = command.status().map_err(|error| does_not_run(command, &error))?;
    judge(command, status)
}

/// Runs one suite of the root package in a profile, with additional variables in its environment.
pub fn run_suite(suite: &str, profile: &str, environment: &[(&str, &str)]) -> Result<(), String> {
    run_tests(suite, "", profile, environment)
}

/// The same for the tests of a suite whose names contain `name`.
pub fn run_tests(suite: &str, name: &str, profile: &str, environment: &[(&str, &str)]) -> Result<(), String> {
    let mut command = cargo();
    command.args(["test", "--profile", profile, "--test", suite]);
    command.args(["--", name, "--include-ignored", "--nocapture", "--test-threads", "1"]);
    run(command.envs(environment.iter().copied()))
}

/// Standard output of a command that succeeds.
pub fn output_of(command: &mut Command) -> Result<Vec<u8>, String> {
    let ran = command.output().map_err(|error| does_not_run(command, &error))?;
    judge(command, ran.status)
        .map_err(|error| format!("{error}: {}", String::from_utf8_lossy(&ran.stderr)))?;
    Ok(ran.stdout)
}

/// A new directory for temporary files, which ends with the value.
pub fn temporary_directory(purpose: &str) -> Result<TempDir, String> {
    TempDir::with_prefix(format!("grey-{purpose}-"))
        .map_err(|error| format!("no temporary directory can be created: {error}"))
}

pub fn text_of(command: &mut Command) -> Result<String, String> {
    output_of(command).map(|text| String::from_utf8_lossy(&text).trim().to_owned())
}

pub fn read(path: &Path) -> Result<Vec<u8>, String> {
    fs::read(path).map_err(|error| format!("{} cannot be read: {error}", path.display()))
}

pub fn read_text(path: &Path) -> Result<String, String> {
    read(path).map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
}

/// Writes a file, and its directory if it is missing.
pub fn write(path: &Path, content: &[u8]) -> Result<(), String> {
    let written = path.parent().map_or(Ok(()), fs::create_dir_all).and_then(|()| fs::write(path, content));
    written.map_err(|error| format!("{} cannot be written: {error}", path.display()))
}

/// Waits for a child until the limit, and then kills its process group.
fn wait(child: &mut Child, limit: Duration) -> Result<Option<ExitStatus>, std::io::Error> {
    let begun = Instant::now();
    loop {
        if let Some(status) = child.try_wait()? {
            return Ok(Some(status));
        }
        if begun.elapsed() >= limit {
            Command::new("kill").args(["-KILL", "--", &format!("-{}", child.id())]).status()?;
            child.wait()?;
            return Ok(None);
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Starts a process that kills a process group once its standard input closes. So the group ends with this program, also
/// after Ctrl-C, which reaches only the terminal's group.
fn watch(group: u32) -> Result<Child, std::io::Error> {
    let mut watcher = Command::new("bash");
    watcher.args(["-c", &format!("read -r; kill -KILL -- -{group}")]).process_group(0);
    watcher.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn()
}

fn copy(mut from: PipeReader, mut log: File) {
    let mut part = [0; 8192];
    while let Ok(length @ 1..) = from.read(&mut part) {
        let part = part.get(..length).unwrap_or_default();
        // Without a terminal or a log, the child must still be able to write.
        let _ = std::io::stdout().write_all(part);
        let _ = log.write_all(part);
    }
}

/// Runs a command for at most `limit`. Its output is visible, and also written to `log`.
pub fn run_logged(command: &mut Command, log: &Path, limit: Duration) -> Result<(), String> {
    write(log, format!("$ {}\n", shown(command)).as_bytes())?;
    let file = File::options().append(true).open(log);
    let file = file.map_err(|error| format!("{} cannot be written: {error}", log.display()))?;
    let piped = std::io::pipe().and_then(|(reader, writer)| Ok((reader, writer.try_clone()?, writer)));
    let (reader, errors, output) = piped.map_err(|error| format!("no pipe can be made: {error}"))?;
    command.stdin(Stdio::null()).stdout(output).stderr(errors).process_group(0);
    let mut child = command.spawn().map_err(|error| does_not_run(command, &error))?;
    // The command keeps its ends of the pipe, which would never close.
    command.stdout(Stdio::null()).stderr(Stdio::null());
    let (sender, copied) = mpsc::channel();
    std::thread::spawn(move || {
        copy(reader, file);
        let _ = sender.send(());
    });
    let ended = watch(child.id()).and_then(|mut watcher| {
        let ended = wait(&mut child, limit)?;
        watcher.kill()?;
        watcher.wait()?;
        Ok(ended)
    });
    let ended = ended.map_err(|error| does_not_run(command, &error))?;
    let _ = copied.recv_timeout(DRAIN_TIMEOUT);
    match ended {
        Some(status) => judge(command, status),
        None => {
            let seconds = limit.as_secs();
            Err(format!("`{}` was killed: it exceeded its limit of {seconds} s", shown(command)))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn watcher_ends_a_group_when_its_input_closes() {
        use std::os::unix::process::ExitStatusExt;
        let mut child = Command::new("sleep").arg("30").process_group(0).spawn().unwrap();
        // Waiting closes the input.
        watch(child.id()).unwrap().wait().unwrap();
        assert_eq!(child.wait().unwrap().signal(), Some(9));
    }

    #[test]
    fn run_logged_keeps_output_and_ends_processes_that_exceed_the_limit() {
        let log = std::env::temp_dir().join(format!("grey-xtask-{}.log", std::process::id()));
        let shell = |script: &str| {
            let mut command = Command::new("sh");
            command.args(["-c", script]);
            command
        };
        run_logged(&mut shell("echo out; echo err >&2"), &log, Duration::from_secs(20)).unwrap();
        let text = read_text(&log).unwrap();
        assert!(text.contains("\nout\n") && text.contains("err\n"), "{text}");
        let failed = run_logged(&mut shell("exit 3"), &log, Duration::from_secs(20)).unwrap_err();
        assert!(failed.contains("exit status: 3"), "{failed}");
        let begun = Instant::now();
        let killed = run_logged(&mut shell("sleep 30 & sleep 30"), &log, Duration::from_secs(1)).unwrap_err();
        assert!(killed.contains("limit of 1 s") && begun.elapsed() < Duration::from_secs(20), "{killed}");
        fs::remove_file(log).unwrap();
    }
}
