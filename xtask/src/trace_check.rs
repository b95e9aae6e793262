//! Traces of the simulator against `specs/GreyTrace.tla`: those of correct replicas are accepted, and those of replicas
//! with a deliberate mistake are rejected at the step that is wrong.

use std::fs;
use std::path::{Path, PathBuf};

use crate::pipeline::Pipeline;
use crate::process::{cargo, read, read_text, results, root, run, write};
use crate::tlc::{DEADLOCK, HOLDS, INVARIANT_BROKEN, Tlc};
use crate::traces::{Trace, convert, module, stopped_at};

/// Number of traces that TLC gets at once.
const BATCH: usize = 12;
/// The fewest traces of correct replicas.
const MIN_TRACES: usize = 50;
/// A busy machine takes many times as long as an idle one.
const LIMIT_SECONDS: u64 = 1_200;
const CONFIGURATION: &str =
    "SPECIFICATION Spec\nINVARIANTS ElectionSafety LogMatching Agreement LeaderCompleteness\n";

/// Deliberate mistakes of the replica, and the steps at which their traces are wrong.
const MUTANTS: [(&str, &[&str]); 4] = [
    // A vote or an entry counts before it is durable.
    ("AcknowledgeBeforeSync", &["Turn"]),
    ("ForgetVote", &["Turn"]),
    ("ApplyOutOfOrder", &["Apply"]),
    ("ReadWithoutQuorum", &["Answer"]),
];

/// The first wrong step of a trace.
struct Rejected {
    run: usize,
    step: usize,
    why: &'static str,
}

/// Compares traces with the specification.
fn check(tlc: &Tlc, traces: &[&Trace]) -> Result<Option<Rejected>, String> {
    let directory = tlc.directory().join("trace");
    write(&directory.join("Traces.tla"), module(traces).as_bytes())?;
    for module in ["GreyTrace.tla", "GreyConsensus.tla"] {
        write(&directory.join(module), &read(&root().join("specs").join(module))?)?;
    }
    let processors = std::thread::available_parallelism().map_or(1, usize::from).to_string();
    let ran = tlc.run(&directory, "GreyTrace", CONFIGURATION, &["-workers", &processors], LIMIT_SECONDS)?;
    // A step that cannot follow is a deadlock before it. A broken invariant shows after its step.
    let (after, why) = match ran.status {
        Some(HOLDS) => return Ok(None),
        Some(DEADLOCK) => (0, "cannot follow the step before"),
        Some(INVARIANT_BROKEN) => (1, "breaks a property"),
        _ => return Err(format!("TLC ended with {:?}:\n{}", ran.status, ran.end())),
    };
    let stopped = stopped_at(&ran.output).ok_or_else(|| format!("TLC names no step:\n{}", ran.end()))?;
    let (run, line) = stopped;
    Ok(Some(Rejected { run: run.saturating_sub(1), step: line.saturating_sub(1 + after), why }))
}

/// Describes the wrong step, and how to repeat the run.
fn explain(rejected: &Rejected, files: &[PathBuf], traces: &[&Trace]) -> (String, String) {
    let found = traces.get(rejected.run).and_then(|trace| Some((trace, trace.steps.get(rejected.step)?)));
    let Some((trace, (line, step))) = found else {
        return (String::new(), "TLC names an unknown step".to_owned());
    };
    let file = files.get(rejected.run).map(|file| file.display().to_string()).unwrap_or_default();
    let kind = step.split('(').next().unwrap_or_default().to_owned();
    (kind, format!("{file}:{line}: {step} {}\nagain: {}", rejected.why, trace.again))
}

/// Writes the traces, with a build that can make the deliberate mistakes.
fn record(directory: &Path) -> Result<(), String> {
    let _ = fs::remove_dir_all(directory);
    fs::create_dir_all(directory)
        .map_err(|error| format!("{} cannot be made: {error}", directory.display()))?;
    let mut example = cargo();
    example.args(["run", "--locked", "--profile", "test", "--package", "grey-sim", "--features", "mutants"]);
    run(example.args(["--example", "protocol_traces"]).arg(directory))
}

fn load(directory: &Path, are_mutants: bool) -> Result<(Vec<PathBuf>, Vec<Trace>), String> {
    let entries = fs::read_dir(directory).map_err(|error| format!("there are no traces: {error}"))?;
    let is_mutant =
        |path: &PathBuf| path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("mutant-"));
    let paths = entries.flatten().map(|entry| entry.path());
    let mut files: Vec<PathBuf> = paths.filter(|path| is_mutant(path) == are_mutants).collect();
    files.sort();
    let traces = files
        .iter()
        .map(|file| convert(&read_text(file)?).map_err(|error| format!("{}: {error}", file.display())));
    let traces = traces.collect::<Result<_, _>>()?;
    Ok((files, traces))
}

fn accept(tlc: &Tlc, directory: &Path) -> Result<(), String> {
    let (files, traces) = load(directory, false)?;
    if traces.len() < MIN_TRACES {
        return Err(format!("{} traces are fewer than {MIN_TRACES}", traces.len()));
    }
    check_all(tlc, &files, &traces)
}

fn check_all(tlc: &Tlc, files: &[PathBuf], traces: &[Trace]) -> Result<(), String> {
    let traces: Vec<&Trace> = traces.iter().collect();
    for (files, traces) in files.chunks(BATCH).zip(traces.chunks(BATCH)) {
        if let Some(rejected) = check(tlc, traces)? {
            return Err(explain(&rejected, files, traces).1);
        }
    }
    let steps: usize = traces.iter().map(|trace| trace.steps.len()).sum();
    println!("{} traces with {steps} steps are accepted", traces.len());
    Ok(())
}

fn reject(tlc: &Tlc, directory: &Path) -> Result<(), String> {
    let (files, traces) = load(directory, true)?;
    for (mutant, kinds) in MUTANTS {
        let name = format!("mutant-{mutant}.jsonl");
        let position = files.iter().position(|file| file.ends_with(&name));
        let found = position.and_then(|position| Some((files.get(position)?, traces.get(position)?)));
        let (file, trace) = found.ok_or_else(|| format!("there is no trace {name}"))?;
        let rejected = check(tlc, &[trace])?.ok_or_else(|| format!("the trace of {mutant} is accepted"))?;
        let (kind, text) = explain(&rejected, std::slice::from_ref(file), &[trace]);
        println!("{text}\n");
        if !kinds.contains(&kind.as_str()) {
            return Err(format!(
                "the trace of {mutant} is rejected at another step than {}",
                kinds.join(" or ")
            ));
        }
    }
    Ok(())
}

/// Compares all traces in a directory with the specification. Those of mistakes must be rejected.
pub fn check_directory(directory: &Path) -> Result<(), String> {
    let tlc = Tlc::install("-Xmx2g")?;
    let (files, traces) = load(directory, false)?;
    check_all(&tlc, &files, &traces)?;
    if load(directory, true)?.0.is_empty() { Ok(()) } else { reject(&tlc, directory) }
}

/// Records traces and compares them with the specification.
pub fn validate_traces(tlc: &Tlc, pipeline: &mut Pipeline) {
    let directory = results().join("traces");
    pipeline.stage("traces: record", || record(&directory));
    pipeline.stage("traces: accept correct replicas", || accept(tlc, &directory));
    pipeline.stage("traces: reject mistakes", || reject(tlc, &directory));
}
