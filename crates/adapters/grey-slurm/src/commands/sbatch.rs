//! `sbatch`.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use grey_sbatch::{Given, JobOptions, Parsed, directives, ignored_directive};

use crate::cluster::Connect;
use crate::error::{Result, io, refuse, without};
use crate::plan::{Program, Streams};
use crate::queue::number;
use crate::submit::{Submission, wait};
use crate::text::{note, print};

/// The most bytes of a script, as in Slurm.
const MAX_SCRIPT_BYTES: usize = 4 << 20;

/// Reads a script. One that an editor of Windows has saved becomes one that Linux can run.
fn read_script(path: Option<&String>) -> Result<Vec<u8>> {
    let source: Box<dyn Read> = match path {
        Some(path) => Box::new(File::open(path).map_err(io("open", path))?),
        None => Box::new(std::io::stdin()),
    };
    let (name, mut script) = (path.map_or("standard input", String::as_str), Vec::new());
    source.take(MAX_SCRIPT_BYTES as u64 + 1).read_to_end(&mut script).map_err(io("read", name))?;
    if script.len() > MAX_SCRIPT_BYTES {
        return refuse(format!(
            "{name} has more than {} MiB; move its data into a file",
            MAX_SCRIPT_BYTES >> 20
        ));
    }
    if script.trim_ascii().is_empty() {
        return refuse("Batch script is empty!");
    }
    if !script.starts_with(b"#!") {
        script = grey_io::text::decode(script).unwrap_or_default().into_bytes();
    }
    if !script.starts_with(b"#!") {
        return refuse(format!(
            "This does not look like a batch script: the first line of {name} must name its interpreter, as in #!/bin/sh"
        ));
    }
    if script.split(|byte| *byte == b'\n').next().is_some_and(|line| line.contains(&b'\r')) {
        note(&format!("sbatch: note: the job gets {name} with Unix line ends"));
        let lines = script.split(|byte| *byte == b'\r').map(|line| line.strip_prefix(b"\n").unwrap_or(line));
        script = lines.collect::<Vec<_>>().join(&b'\n');
    }
    Ok(script)
}

/// The options of the script, of variables and of the command line. Each replaces those before it.
fn options(script: &[u8], command_line: &Parsed) -> Result<JobOptions> {
    let of_variables = super::input_variables::of_sbatch().into_iter();
    let later: Vec<Given> = of_variables.chain(command_line.options.iter().cloned()).collect();
    let (mut options, mut problems) = (JobOptions::default(), Vec::new());
    for (number, line) in directives(&String::from_utf8_lossy(script)) {
        let kept = line.options.iter().filter(|given| later.iter().all(|other| other.name != given.name));
        let errors = kept.filter_map(|given| options.apply(given).err()).chain(line.errors);
        problems.extend(errors.map(|error| format!("line {number}: {error}")));
    }
    problems
        .extend(later.iter().filter_map(|given| options.apply(given).err()).map(|error| error.to_string()));
    without(&problems).map(|()| options)
}

pub(super) fn run(given: &Parsed, connect: Connect) -> Result<u8> {
    let (name, program, script) = match (given.value("wrap"), given.operands.split_first()) {
        (_, Some((first, _))) if first == ":" => {
            return refuse(
                "`:` is not supported: all nodes of a job are alike; submit each component as a job",
            );
        }
        (Some(_), Some(_)) => return refuse("Script arguments not permitted with --wrap option"),
        (Some(line), None) => ("wrap", Program::Wrap(line.to_owned()), Vec::new()),
        (None, None) => ("sbatch", Program::Script(String::new(), Vec::new()), read_script(None)?),
        (None, Some((path, arguments))) => {
            let whole = std::path::absolute(Path::new(path)).map_err(io("find", path))?.display().to_string();
            (
                path.rsplit('/').next().unwrap_or(path),
                Program::Script(whole, arguments.to_vec()),
                read_script(Some(path))?,
            )
        }
    };
    let options = options(&script, given)?;
    if let Some(ignored) = ignored_directive(&String::from_utf8_lossy(&script)) {
        note(&format!("sbatch: note: {ignored}"));
    }
    let [input, output, error] =
        ["input", "output", "error"].map(|name| options.text(name).map(str::to_owned));
    let usual = if options.array.is_some() { "slurm-%A_%a.out" } else { "slurm-%j.out" };
    let streams = Streams { input, output: output.or(Some(usual.to_owned())), error };
    let cluster = connect()?;
    let mut submission = Submission::of(&cluster, "sbatch", &options, name, (program, streams))?;
    if options.has("test-only") {
        note("sbatch: the options are valid; no job was submitted");
        return Ok(0);
    }
    if !script.is_empty() {
        submission.add_script(&cluster, script)?;
    }
    let job = submission.submit(&cluster)?;
    match number(&job.first_task) {
        id if options.has("parsable") => print(format!("{id}\n"))?,
        _ if options.has("quiet") => {}
        id => print(format!("Submitted batch job {id}\n"))?,
    }
    if !options.has("wait") {
        return Ok(0);
    }
    let Some(worst) = wait(&cluster, &job)?.into_iter().max_by_key(|row| row.exit.0) else { return Ok(0) };
    // A job that could not start may have no log, so nothing else would tell why.
    if !options.has("quiet") || worst.reason() == "JobLaunchFailure" {
        let because = worst.explanation(&cluster).map(|reason| format!(": {reason}")).unwrap_or_default();
        note(&format!("sbatch: job {} ended as {}{because}", worst.id(), worst.state.words().1));
    }
    Ok(worst.exit.0.max(1))
}
