//! `salloc`: a job for a shell or a command. It runs on the first node, because only nodes have to reach each other.

use std::io::IsTerminal;

use grey_sbatch::{Parsed, SALLOC_OPTIONS};

use super::attended::{Attended, Terminal};
use crate::cluster::Connect;
use crate::error::{Result, refuse};
use crate::plan::Program;
use crate::text::variable;

pub(super) fn run(given: &Parsed, connect: Connect, terminal: &dyn Terminal) -> Result<u8> {
    let options = super::srun::options(&super::input_variables::of_salloc(), given, SALLOC_OPTIONS)?;
    if given.operands.first().is_some_and(|word| word == ":") {
        return refuse("`:` is not supported: Grey has no heterogeneous jobs; ask for nodes of one size");
    }
    let mut command = given.operands.clone();
    if command.is_empty() {
        command.push(variable("SHELL").unwrap_or_else(|| "/bin/sh".to_owned()));
    }
    // A terminal would change the bytes that a command writes to a file or a pipe.
    let has_terminal =
        std::io::stdin().is_terminal() && (given.operands.is_empty() || std::io::stdout().is_terminal());
    let program = if has_terminal { Program::Terminal(command) } else { Program::Command(command) };
    Attended { tool: "salloc", cluster: &connect()?, options, terminal }.run("interactive", program)
}
