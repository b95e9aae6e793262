//! Standard input that arrives while a job runs, through 2 named pipes in the runner's directory.

use std::fs::File;
use std::io::PipeReader;
use std::path::Path;
use std::process::Command;

use crate::error::{Result, io, refuse};

/// The named pipe for the data.
pub(crate) const DATA_PIPE: &str = "input";
/// The input ends only when this one is opened, so a broken connection never looks like its end.
pub(crate) const END_PIPE: &str = "end-of-input";

/// The standard input for the job's program.
pub(super) fn open(directory: &Path) -> Result<PipeReader> {
    let [end, data] = [END_PIPE, DATA_PIPE].map(|name| directory.join(name));
    if !Command::new("mkfifo").args([&end, &data]).status().map_err(io("execute", "mkfifo"))?.success() {
        return refuse(format!("cannot create the named pipe {}", data.display()));
    }
    let (reader, mut writer) = std::io::pipe().map_err(io("create", "a pipe"))?;
    let carry = move || {
        let copied = File::open(data).and_then(|mut data| std::io::copy(&mut data, &mut writer));
        if copied.and_then(|_| File::open(end)).is_err() {
            // Closing it would pass for the end of the input.
            std::mem::forget(writer);
        }
    };
    std::thread::Builder::new().spawn(carry).map_err(io("start", "a thread"))?;
    Ok(reader)
}
