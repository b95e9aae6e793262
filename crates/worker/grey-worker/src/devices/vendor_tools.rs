//! Runs the tools with which NVIDIA and AMD list GPUs.

use std::io::ErrorKind;
use std::process::Stdio;
use std::time::Duration;

use grey_node::error::NodeError;

/// A tool hangs if the driver does.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The rows that `read` finds in the output of a tool. A tool that is not installed has none.
pub(super) fn list<T>(
    tool: &'static str,
    arguments: &[&str],
    read: impl Fn(&str) -> Option<Vec<T>>,
) -> Result<Vec<T>, NodeError> {
    let failed = |reason| NodeError::Gpus { tool, reason };
    let Some(text) = run(tool, arguments).map_err(failed)? else { return Ok(Vec::new()) };
    read(&text).ok_or_else(|| failed(format!("its output is not understood: {}", first_line(&text))))
}

fn first_line(text: &str) -> String {
    text.trim().lines().next().unwrap_or_default().chars().take(200).collect()
}

/// The output of a tool; `None` if it is not installed or finds no GPU.
fn run(tool: &str, arguments: &[&str]) -> Result<Option<String>, String> {
    let mut command = std::process::Command::new(tool);
    command.args(arguments).stdin(Stdio::null());
    let (sender, receiver) = std::sync::mpsc::channel();
    std::thread::Builder::new()
        .spawn(move || sender.send(command.output()))
        .map_err(|error| error.to_string())?;
    let output = match receiver
        .recv_timeout(TIMEOUT)
        .map_err(|_| format!("no answer within {} s", TIMEOUT.as_secs()))?
    {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        output => output.map_err(|error| error.to_string())?,
    };
    let [text, errors] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    match output.status.success() {
        true => Ok(Some(text.into_owned())),
        false if text.starts_with("No devices were found") => Ok(None),
        false => Err(first_line(&format!("{text}\n{errors}\n{}", output.status))),
    }
}
