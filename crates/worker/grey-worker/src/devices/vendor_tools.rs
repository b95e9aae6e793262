//! Runs the tools with which NVIDIA and AMD list and measure GPUs.

use std::fs::File;
use std::io::{self, ErrorKind, Read, Seek};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use grey_node::error::NodeError;
use rustix::fs::{MemfdFlags, memfd_create};

/// A tool hangs if the driver does.
const LIST_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
const MAX_OUTPUT_BYTES: u64 = 16 << 20;

/// The rows that `read` finds in the output of a tool. A tool that is not installed has none.
pub(super) fn list<T>(
    tool: &'static str,
    arguments: &[&str],
    read: impl Fn(&str) -> Option<Vec<T>>,
) -> Result<Vec<T>, NodeError> {
    Tools::new(LIST_TIMEOUT).list(tool, arguments, read)
}

/// Runs one tool at a time.
pub(super) struct Tools {
    timeout: Duration,
    /// A tool that was killed. It cannot exit while it waits for the driver, and further ones would pile up behind it.
    killed: Option<Child>,
}

impl Tools {
    pub(super) fn new(timeout: Duration) -> Tools {
        Tools { timeout, killed: None }
    }

    /// As [`list`], within the timeout.
    pub(super) fn list<T>(
        &mut self,
        tool: &'static str,
        arguments: &[&str],
        read: impl Fn(&str) -> Option<Vec<T>>,
    ) -> Result<Vec<T>, NodeError> {
        let failed = |reason| NodeError::Gpus { tool, reason };
        let (status, text, errors) = match self.run(tool, arguments) {
            Ok(finished) => finished,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            Err(error) => return Err(failed(error.to_string())),
        };
        if status.success() {
            read(&text).ok_or_else(|| failed(format!("its output is not understood: {}", first_line(&text))))
        } else if text.starts_with("No devices were found") {
            Ok(Vec::new())
        } else {
            Err(failed(first_line(&format!("{text}\n{errors}\n{status}"))))
        }
    }

    /// The exit status of a tool, its standard output and its standard error.
    fn run(&mut self, tool: &str, arguments: &[&str]) -> io::Result<(ExitStatus, String, String)> {
        if let Some(killed) = &mut self.killed
            && matches!(killed.try_wait(), Ok(None))
        {
            return Err(io::Error::other("its last run hangs, and cannot be killed"));
        }
        self.killed = None;
        // Unlike pipes, files need no reader while the tool runs.
        let output = File::from(memfd_create("stdout", MemfdFlags::CLOEXEC)?);
        let errors = File::from(memfd_create("stderr", MemfdFlags::CLOEXEC)?);
        let mut command = Command::new(tool);
        command.args(arguments).stdin(Stdio::null()).stdout(output.try_clone()?).stderr(errors.try_clone()?);
        let mut child = command.spawn()?;
        let deadline = Instant::now() + self.timeout;
        while Instant::now() < deadline {
            if let Some(status) = child.try_wait()? {
                return Ok((status, text_of(output)?, text_of(errors)?));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        self.killed.insert(child).kill()?;
        Err(io::Error::other(format!("no answer within {} s", self.timeout.as_secs())))
    }
}

fn text_of(mut file: File) -> io::Result<String> {
    let mut bytes = Vec::new();
    file.rewind()?;
    file.take(MAX_OUTPUT_BYTES).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

fn first_line(text: &str) -> String {
    text.trim().lines().next().unwrap_or_default().chars().take(200).collect()
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt;

    use super::*;

    #[test]
    fn tool_that_hangs_is_killed_and_the_next_one_runs() {
        let lines = |text: &str| Some(Vec::from_iter(text.lines().map(str::to_owned)));
        let mut tools = Tools::new(Duration::from_millis(50));
        let error = tools.list("sleep", &["600"], lines).unwrap_err();
        assert!(error.to_string().contains("no answer within"), "{error}");
        assert_eq!(tools.killed.as_mut().unwrap().wait().unwrap().signal(), Some(9));
        tools.timeout = LIST_TIMEOUT;
        assert_eq!(tools.list("echo", &["a"], lines).unwrap(), ["a"]);
    }

    #[test]
    fn no_tool_starts_while_a_killed_one_has_not_exited() {
        let stuck = Command::new("cat").stdin(Stdio::piped()).spawn().unwrap();
        let mut tools = Tools { timeout: LIST_TIMEOUT, killed: Some(stuck) };
        let error = tools.list("echo", &[], |_| Some(vec![()])).unwrap_err();
        assert!(error.to_string().contains("cannot be killed"), "{error}");
    }
}
