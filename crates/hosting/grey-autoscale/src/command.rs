//! Runs the commands of an operator, and those of Slurm.

use std::io::{self, Read, Seek, Write};
use std::process::{Command, ExitStatus};
use std::time::{Duration, Instant};

/// The time after which a command is killed.
const TIMEOUT: Duration = Duration::from_secs(5 * 60);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The most output of a command that is read.
const MAX_OUTPUT_BYTES: u64 = 16 << 20;
/// The characters of a failed command's output that are shown.
const SHOWN_CHARACTERS: usize = 500;
/// Variables that no command gets. The operator's token must not reach a machine, and filters would hide allocations.
const REMOVED_PREFIXES: [&str; 4] = ["GREY_", "SQUEUE_", "SCANCEL_", "SINFO_"];

#[derive(Debug, thiserror::Error)]
pub enum CommandError {
    #[error("`{program}` cannot run: {error}")]
    Start { program: String, error: io::Error },
    #[error("`{program}` has failed ({status}): {said}")]
    Failed { program: String, status: ExitStatus, said: String },
}

/// Runs a command for a machine, and returns its output.
pub(crate) fn run(words: &[String], machine: &str, input: &str) -> Result<String, CommandError> {
    let program = words.first().cloned().unwrap_or_default();
    let mut command = Command::new(&program);
    for (name, _) in std::env::vars_os() {
        if REMOVED_PREFIXES.iter().any(|prefix| name.to_string_lossy().starts_with(prefix)) {
            command.env_remove(name);
        }
    }
    command.args(words.iter().skip(1)).env(grey_variables::MACHINE, machine);
    // Slurm's own format has no time zone.
    command.env("SLURM_TIME_FORMAT", "%s");
    let (status, text) = match output_of(&mut command, input) {
        Ok(ran) => ran,
        Err(error) => return Err(CommandError::Start { program, error }),
    };
    if status.success() {
        return Ok(text);
    }
    let said = Vec::from_iter(text.trim().lines()).join("; ");
    let said = said.chars().skip(said.chars().count().saturating_sub(SHOWN_CHARACTERS)).collect();
    Err(CommandError::Failed { program, status, said })
}

fn output_of(command: &mut Command, input: &str) -> io::Result<(ExitStatus, String)> {
    // A pipe would stay open for as long as a process lives that the command has left behind.
    let mut stdin = tempfile::tempfile()?;
    let mut output = tempfile::tempfile()?;
    stdin.write_all(input.as_bytes())?;
    stdin.rewind()?;
    let mut child = command.stdin(stdin).stdout(output.try_clone()?).stderr(output.try_clone()?).spawn()?;
    let begun = Instant::now();
    let status = loop {
        match child.try_wait()? {
            Some(status) => break status,
            None if begun.elapsed() >= TIMEOUT => child.kill()?,
            None => {}
        }
        std::thread::sleep(POLL_INTERVAL);
    };
    let mut bytes = Vec::new();
    output.rewind()?;
    output.take(MAX_OUTPUT_BYTES).read_to_end(&mut bytes)?;
    Ok((status, String::from_utf8_lossy(&bytes).into_owned()))
}
