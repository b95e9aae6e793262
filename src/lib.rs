//! The code of the grey binary. Its one entry is [`main()`].

mod cli;

use std::process::ExitCode;

/// Parses the command line and runs the command.
pub fn main() -> ExitCode {
    // A task's launcher is this binary too, and must have a single thread from its first statement on.
    #[cfg(feature = "hosting")]
    grey_exec::launcher::run_if_requested();
    cli::main()
}
