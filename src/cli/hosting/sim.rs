//! `grey sim`: the simulated cluster under seeded faults.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{BufWriter, IsTerminal, Write};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use grey_client::error::{ANSWER_IS_NO, Error};
use grey_sim::{Broken, Counters, Fault, Options, RunOutcome, STORM_SECONDS, run, shrink};
use serde::Serialize;

use crate::cli::output::Output;

/// Maximum number of runs to reduce a failure.
const SHRINK_RUNS: u32 = 300;
/// How often progress is shown.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);

/// Arguments of `grey sim`.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  grey sim --seeds 1..200                      two hundred seeds
  grey sim --minutes 10                        as many as ten minutes allow
  grey sim --seed 4711 --trace trace.txt       one seed, with all that happened in it
  grey sim --seed 4711 --shrink                find a smaller run that still fails
  grey sim --seeds 1..50 --faults crash,loss   with these faults only

Exit status: 0 every promise held, 1 one was broken.")]
pub struct SimArguments {
    /// Run one seed
    #[arg(long, value_name = "N", conflicts_with_all = ["seeds", "minutes"], value_parser = clap::value_parser!(u64).range(..u64::MAX), help_heading = "Runs")]
    seed: Option<u64>,
    /// Range of seeds, excluding B [default: 1..21]
    #[arg(long, value_name = "A..B", value_parser = seeds, conflicts_with = "minutes", help_heading = "Runs")]
    seeds: Option<(u64, u64)>,
    /// Run random seeds for this many minutes
    #[arg(long, value_name = "M", value_parser = clap::value_parser!(u64).range(1..=10_000), help_heading = "Runs")]
    minutes: Option<u64>,
    /// Kinds of faults to inject instead of those that the seed picks: a list, `all` or `none`. Each must occur in
    /// every run
    #[arg(long, value_name = "NAMES", value_parser = faults, help_heading = "Faults")]
    faults: Option<Classes>,
    /// Number of servers
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u8).range(1..=9), help_heading = "Cluster")]
    servers: u8,
    /// Number of workers
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u16).range(1..=1000), help_heading = "Cluster")]
    workers: u16,
    /// Duration of the faults, in virtual seconds
    #[arg(long, default_value_t = STORM_SECONDS, value_parser = clap::value_parser!(u64).range(3..=3_600), help_heading = "Runs")]
    seconds: u64,
    /// Write all events to a file
    #[arg(long, value_name = "FILE", help_heading = "Failures")]
    trace: Option<PathBuf>,
    /// Reduce a failing run to a smaller one
    #[arg(long, help_heading = "Failures")]
    shrink: bool,
    /// Faults to leave out, by number
    #[arg(long, value_name = "NUMBERS", value_parser = numbers, help_heading = "Faults")]
    without_faults: Option<Numbers>,
    /// Operations of a client to leave out, by number; may be repeated
    #[arg(long, value_name = "CLIENT:NUMBERS", value_parser = operations, help_heading = "Faults")]
    without_operations: Vec<(usize, Numbers)>,
}

/// Classes of fault as they are written on the command line.
#[derive(Debug, Clone)]
struct Classes(BTreeSet<Fault>);

/// Numbers and ranges of them.
#[derive(Debug, Clone)]
struct Numbers(BTreeSet<u64>);

fn seeds(text: &str) -> Result<(u64, u64), String> {
    let parsed = text.split_once("..").and_then(|(from, to)| Some((from.parse().ok()?, to.parse().ok()?)));
    parsed.filter(|(from, to)| from < to).ok_or_else(|| "seeds are written as 1..200".to_owned())
}

fn faults(text: &str) -> Result<Classes, String> {
    let classes = match text {
        "all" => Ok(Fault::ALL.iter().copied().collect()),
        "none" => Ok(BTreeSet::new()),
        _ => text
            .split(',')
            .map(|name| name.trim().parse::<Fault>().map_err(|error| error.to_string()))
            .collect(),
    };
    classes.map(Classes)
}

fn numbers(text: &str) -> Result<Numbers, String> {
    let mut found = BTreeSet::new();
    for part in text.split(',') {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        let range = first.trim().parse::<u64>().ok().zip(last.trim().parse::<u64>().ok());
        let (first, last) = range
            .filter(|(first, last)| first <= last && last - first <= 1_000_000)
            .ok_or_else(|| format!("`{part}` is neither a number nor a range such as 3-9"))?;
        found.extend(first..=last);
    }
    Ok(Numbers(found))
}

fn operations(text: &str) -> Result<(usize, Numbers), String> {
    let (client, rest) = text.split_once(':').ok_or("operations are written as CLIENT:NUMBERS")?;
    let client = client.parse().map_err(|_| format!("`{client}` is not the number of a client"))?;
    Ok((client, numbers(rest)?))
}

/// A seed that broke a promise.
#[derive(Debug, Serialize)]
struct Failure {
    seed: u64,
    promise: String,
    what: String,
    at_ms: u64,
    replay: String,
    /// Command for the smaller run, if `--shrink` found one.
    smaller: Option<String>,
    last_events: Vec<String>,
}

/// Results of all runs.
#[derive(Debug, Default, Serialize)]
struct Summary {
    seeds: u64,
    failure: Option<Failure>,
    virtual_hours_milli: u64,
    real_ms: u64,
    times_real_time: u64,
    processor_ms: u64,
    times_processor_time: u64,
    events: u64,
    operations: u64,
    undecided: u64,
    faults: std::collections::BTreeMap<&'static str, u64>,
    /// Hash of the last run's trace.
    trace_hash: String,
}

/// CPU time of this process, in microseconds. It excludes other load on the machine.
fn processor_us() -> u64 {
    let passed = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
    let seconds = u64::try_from(passed.tv_sec).unwrap_or(0);
    seconds.saturating_mul(1_000_000).saturating_add(u64::try_from(passed.tv_nsec).unwrap_or(0) / 1_000)
}

/// Totals over all runs.
struct Tally {
    begun: Instant,
    processor_at_begin_us: u64,
    shown: Instant,
    shows: bool,
    virtual_us: u64,
    counters: Counters,
    summary: Summary,
}

impl Tally {
    fn add(&mut self, outcome: &RunOutcome) {
        self.virtual_us += outcome.virtual_us;
        self.counters.add(&outcome.counters);
        self.summary.seeds += 1;
        self.summary.events += outcome.events;
        self.summary.operations += outcome.operations;
        self.summary.undecided += outcome.undecided;
        self.summary.trace_hash = format!("{:016x}", outcome.trace_hash);
    }

    fn progress(&mut self, text: impl FnOnce(&Tally) -> String) {
        if self.shows && self.shown.elapsed() >= PROGRESS_INTERVAL {
            self.shown = Instant::now();
            eprint!("\r\x1b[K{}", text(self));
        }
    }

    fn clear(&self) {
        if self.shows {
            eprint!("\r\x1b[K");
        }
    }

    fn finish(mut self) -> Summary {
        self.clear();
        let real_us = u64::try_from(self.begun.elapsed().as_micros()).unwrap_or(u64::MAX).max(1);
        self.summary.real_ms = real_us / 1_000;
        self.summary.virtual_hours_milli = self.virtual_us / 3_600_000;
        self.summary.times_real_time = self.virtual_us / real_us;
        let processor_us = processor_us().saturating_sub(self.processor_at_begin_us).max(1);
        self.summary.processor_ms = processor_us / 1_000;
        self.summary.times_processor_time = self.virtual_us / processor_us;
        self.summary.faults =
            Fault::ALL.iter().map(|fault| (fault.name(), self.counters.of(*fault))).collect();
        self.summary
    }
}

fn options(arguments: &SimArguments, seed: u64) -> Options {
    let mut options = Options::new(seed);
    options.servers = usize::from(arguments.servers);
    options.workers = usize::from(arguments.workers);
    options.seconds = arguments.seconds;
    options.faults = arguments.faults.clone().map(|classes| classes.0);
    options.without_blows = arguments.without_faults.clone().map(|numbers| numbers.0).unwrap_or_default();
    let left_out = arguments.without_operations.iter();
    options.without_operations =
        left_out.flat_map(|(client, numbers)| numbers.0.iter().map(|number| (*client, *number))).collect();
    options
}

/// Range of the seeds, and the time limit.
fn range(arguments: &SimArguments) -> (u64, u64, Option<Duration>) {
    match (arguments.seed, arguments.seeds, arguments.minutes) {
        (Some(seed), _, _) => (seed, seed.saturating_add(1), None),
        (None, Some((from, to)), _) => (from, to, None),
        (None, None, Some(minutes)) => {
            let clock =
                std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
            let from = clock.as_secs().wrapping_mul(1_000);
            (from, u64::MAX, Some(Duration::from_secs(60 * minutes)))
        }
        (None, None, None) => (1, 21, None),
    }
}

pub fn sim(arguments: &SimArguments, output: &Output) -> Result<u8, Error> {
    // Damaged files make the database panic inside the store, which catches it. Silence these messages; other
    // panics are reported with their seed.
    std::panic::set_hook(Box::new(|_| {}));
    let now = Instant::now();
    let mut tally = Tally {
        begun: now,
        processor_at_begin_us: processor_us(),
        shown: now,
        shows: std::io::stderr().is_terminal() && !output.is_for_programs(),
        virtual_us: 0,
        counters: Counters::default(),
        summary: Summary::default(),
    };
    let (from, to, time) = range(arguments);
    for seed in from..to {
        if time.is_some_and(|time| tally.begun.elapsed() >= time) {
            break;
        }
        let options = options(arguments, seed);
        let outcome = run(&options, trace(arguments)?).map_err(|error| cannot_trace(arguments, &error))?;
        tally.add(&outcome);
        if let Some(broken) = broken(&options, &outcome) {
            tally.summary.failure = Some(failure(arguments, &options, &outcome, broken, &mut tally)?);
            break;
        }
        tally.progress(|tally| {
            let (seeds, seconds) = (tally.summary.seeds, tally.virtual_us / 1_000_000);
            format!("seed {seed}: {seeds} held, {seconds} virtual seconds, {} faults", tally.counters.total())
        });
    }
    let summary = tally.finish();
    output.result(&summary, || text(&summary))?;
    Ok(if summary.failure.is_some() { ANSWER_IS_NO } else { 0 })
}

/// The promise that a run broke. A requested class of faults that never fired counts, too.
fn broken(options: &Options, outcome: &RunOutcome) -> Option<Broken> {
    let left_out = !options.without_blows.is_empty() || !options.without_operations.is_empty();
    let silent = if left_out { Vec::new() } else { outcome.silent(options) };
    outcome.broken.clone().or_else(|| {
        let names: Vec<&str> = silent.iter().map(|fault| fault.name()).collect();
        let what = format!("the run proves nothing about {}: it never happened", names.join(", "));
        (!silent.is_empty()).then_some(Broken { promise: "chosen-faults-fire", what })
    })
}

fn trace(arguments: &SimArguments) -> Result<Option<Box<dyn Write>>, Error> {
    let Some(path) = &arguments.trace else { return Ok(None) };
    let file = File::create(path).map_err(|error| cannot_trace(arguments, &error))?;
    Ok(Some(Box::new(BufWriter::new(file))))
}

fn cannot_trace(arguments: &SimArguments, error: &std::io::Error) -> Error {
    let path = arguments.trace.as_ref().map(|path| path.display().to_string()).unwrap_or_default();
    Error::io("write", path, error)
}

fn failure(
    arguments: &SimArguments,
    options: &Options,
    outcome: &RunOutcome,
    broken: Broken,
    tally: &mut Tally,
) -> Result<Failure, Error> {
    let mut smaller = None;
    if arguments.shrink && outcome.broken.is_some() {
        let found = shrink(options, SHRINK_RUNS, &mut |runs, _| {
            tally.progress(|_| format!("making it smaller, run {runs} of {SHRINK_RUNS}"));
        });
        let found = found.map_err(|error| Error::failed(format!("a run failed: {error}")))?;
        smaller = found.map(|found| format!("grey sim {}", found.options.arguments()));
    }
    Ok(Failure {
        seed: options.seed,
        promise: broken.promise.to_owned(),
        what: broken.what,
        at_ms: outcome.virtual_us / 1_000,
        replay: format!("grey sim {}", options.arguments()),
        smaller,
        last_events: outcome.last_events.clone(),
    })
}

fn text(summary: &Summary) -> String {
    let mut lines = Vec::new();
    if let Some(failure) = &summary.failure {
        lines.push(format!("seed {} breaks `{}` after {} ms:", failure.seed, failure.promise, failure.at_ms));
        lines.push(format!("  {}", failure.what));
        lines.push("the last events:".to_owned());
        lines.extend(failure.last_events.iter().map(|line| format!("  {line}")));
        lines.push(format!("again:   {}", failure.replay));
        lines.extend(failure.smaller.iter().map(|smaller| format!("smaller: {smaller}")));
    } else {
        let noun = if summary.seeds == 1 { "seed" } else { "seeds" };
        lines.push(format!("{} {noun} held every promise", summary.seeds));
    }
    let (hours, milli) = (summary.virtual_hours_milli / 1_000, summary.virtual_hours_milli % 1_000);
    lines.push(format!(
        "{hours}.{milli:03} virtual hours in {} ms, {} times real time; {} ms of CPU time, {} times that; \
         {} operations, {} events",
        summary.real_ms,
        summary.times_real_time,
        summary.processor_ms,
        summary.times_processor_time,
        summary.operations,
        summary.events
    ));
    if summary.undecided > 0 {
        lines.push(format!(
            "{} time(s) the search for an order of a job's history gave up",
            summary.undecided
        ));
    }
    let fired = summary.faults.iter().filter(|(_, count)| **count > 0);
    let fired: Vec<String> = fired.map(|(name, count)| format!("{name} {count}")).collect();
    lines.push(format!("faults: {}", if fired.is_empty() { "none".to_owned() } else { fired.join(", ") }));
    if summary.seeds == 1 {
        lines.push(format!("trace: {}", summary.trace_hash));
    }
    lines.join("\n") + "\n"
}
