//! Real processes run by the process executor.
//!
//! This binary is its own launcher, so it has a `main` of its own instead of the usual test harness.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "a failed expectation ends a test"
)]

mod earlier;
mod ending;
mod exec;
mod files;
mod full;
mod limits;
mod many;
mod network;
mod outlive;
mod reuse;
mod rig;
mod secrets;
mod shim;
mod tree;

use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The name of a test and its function.
type Test = (&'static str, fn());

/// Tests that run at the same time. Most of them wait.
const PARALLEL: usize = 4;
/// Tests that measure the speed of a task, which others would slow down. They run one after another at the end.
const ALONE: [&str; 1] = ["limits_busy_neighbours_leave_a_task_its_processor"];

fn main() {
    grey_exec::launcher::run_if_requested();
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    if let Some((role, rest)) = arguments.split_first()
        && (tree::played(role, rest)
            || shim::played(role, rest)
            || outlive::played(role, rest)
            || earlier::played(role, rest)
            || network::played(role, rest))
    {
        return;
    }
    let filters: Vec<&String> = arguments.iter().filter(|argument| !argument.starts_with('-')).collect();
    let tests: Vec<Test> = [
        earlier::TESTS,
        ending::TESTS,
        exec::TESTS,
        files::TESTS,
        full::TESTS,
        limits::TESTS,
        reuse::TESTS,
        tree::TESTS,
        shim::TESTS,
        outlive::TESTS,
        many::TESTS,
        secrets::TESTS,
        network::TESTS,
    ]
    .concat()
    .into_iter()
    .filter(|(name, _)| filters.is_empty() || filters.iter().any(|filter| name.contains(filter.as_str())))
    .collect();
    if arguments.iter().any(|argument| argument == "--list") {
        tests.iter().for_each(|(name, _)| println!("{name}: test"));
        return;
    }
    if !tests.is_empty() && !rig::has_pid_namespaces(tests.len()) {
        return;
    }
    let failed = Mutex::new(Vec::new());
    let run = |(name, test): &Test| {
        // `require` takes the name of a test from its thread.
        let thread = std::thread::Builder::new().name((*name).to_owned());
        let begun = std::time::Instant::now();
        let passed = thread.spawn(*test).unwrap().join().is_ok();
        let seconds = begun.elapsed().as_secs_f64();
        println!("test {name} ... {} <{seconds:.1}s>", if passed { "ok" } else { "FAILED" });
        if !passed {
            failed.lock().unwrap().push(*name);
        }
    };
    let count = tests.len();
    println!("\nrunning {count} tests");
    let (alone, tests): (Vec<Test>, Vec<Test>) =
        tests.into_iter().partition(|(name, _)| ALONE.contains(name));
    let next = AtomicUsize::new(0);
    std::thread::scope(|scope| {
        for _ in 0..PARALLEL {
            scope.spawn(|| {
                while let Some(test) = tests.get(next.fetch_add(1, Ordering::SeqCst)) {
                    run(test);
                }
            });
        }
    });
    alone.iter().for_each(run);
    let failed = failed.into_inner().unwrap();
    println!("\ntest result: {} passed; {} failed", count - failed.len(), failed.len());
    if !failed.is_empty() {
        println!("failed: {failed:?}");
        std::process::exit(101);
    }
}
