//! The time of each test, from the output of `cargo test`.
//!
//! Stable Rust prints only the end of a test. But a program starts its tests in the order of their names, one on each
//! thread and then one after each end, so the ends also tell the starts. A program with its own harness prints the times.

use std::io::BufRead;
use std::path::Path;
use std::time::{Duration, Instant};

use crate::process::write;

/// The time in a verdict such as `ok <1.5s>`.
fn printed_time(verdict: &str) -> Option<Duration> {
    let seconds = verdict.split_once('<')?.1.strip_suffix("s>")?.parse().ok()?;
    Duration::try_from_secs_f64(seconds).ok()
}

/// The time and the name of each test, from lines of output and the times at which they came.
fn times(lines: &[(Duration, String)], threads: usize) -> Vec<(Duration, &str)> {
    let mut found = Vec::new();
    for program in lines.chunk_by(|_, (_, next)| !next.starts_with("running ")) {
        let Some((begun, _)) = program.first() else { continue };
        let mut ends: Vec<(&str, Duration)> = Vec::new();
        for (time, line) in program {
            let Some((name, verdict)) = line.strip_prefix("test ").and_then(|rest| rest.split_once(" ... "))
            else {
                continue;
            };
            match printed_time(verdict) {
                Some(printed) => found.push((printed, name)),
                None => ends.push((name, *time)),
            }
        }
        let starts: Vec<Duration> =
            std::iter::repeat_n(*begun, threads).chain(ends.iter().map(|(_, time)| *time)).collect();
        ends.sort();
        found.extend(
            ends.into_iter().zip(starts).map(|((name, end), start)| (end.saturating_sub(start), name)),
        );
    }
    found
}

/// Copies the standard input to the standard output, and then writes the seconds of each test to a file.
pub fn record(file: &Path) -> Result<(), String> {
    let threads = std::env::var("RUST_TEST_THREADS").ok().and_then(|text| text.parse().ok());
    let threads = threads.ok_or("RUST_TEST_THREADS must have the number of threads of the tests")?;
    let begun = Instant::now();
    let mut lines = Vec::new();
    for line in std::io::stdin().lock().split(b'\n') {
        let line = line.map_err(|error| format!("the output of the tests cannot be read: {error}"))?;
        let line = String::from_utf8_lossy(&line).into_owned();
        println!("{line}");
        lines.push((begun.elapsed(), line));
    }
    let rows = times(&lines, threads)
        .into_iter()
        .map(|(time, name)| format!("{:6.1} s  {name}\n", time.as_secs_f64()));
    write(file, rows.collect::<String>().as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn test_starts_when_a_thread_becomes_free() {
        let lines = [
            (1, "running 4 tests"),
            (3, "test b ... ok"),
            (4, "test c ... FAILED"),
            (9, "test d ... ok"),
            (61, "test a has been running for over 60 seconds"),
            (70, "test a ... ok"),
            (70, "test result: FAILED. 3 passed; 1 failed"),
            (80, "running 1 test"),
            (82, "test e ... ok"),
            (83, "running 1 tests"),
            (99, "test f ... ok <7.5s>"),
        ];
        let lines = lines.map(|(seconds, line)| (Duration::from_secs(seconds), line.to_owned()));
        let found: Vec<_> = times(&lines, 2).into_iter().map(|(time, name)| (name, time.as_secs())).collect();
        assert_eq!(found, [("a", 69), ("b", 2), ("c", 1), ("d", 5), ("e", 2), ("f", 7)]);
    }
}
