//! The whole output of the main commands, so that a lost or an additional line shows.
//!
//! After an intended change, `INSTA_UPDATE=always cargo test --test e2e snapshots::` rewrites the files in `snapshots/`.

use grey_testkit::Ran;
use grey_testkit::RunsGrey;
use grey_testkit::author::Author;

/// Patterns for what differs between runs or machines, with their replacements.
const FILTERS: &[(&str, &str)] = &[
    // Only a busy machine makes a command say that it waits.
    (r"(?m)^grey: (still waiting for|no answer yet from|[jt]\d+ waits).*\n", ""),
    (r"\b[0-9a-f]{64}\b", "[DIGEST]"),
    (r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?Z *", "[TIMESTAMP]  "),
    (r"\d{4}-\d\d-\d\d( \d\d:\d\d)?", "[DATE]"),
    (r" in [\d.]+ (µs|ms|s)\b", " in [TIME]"),
    // The width of a column follows that of the time in it.
    (r"EXIT  TIME +", "EXIT  TIME  "),
    (r" [\d.]+ (µs|ms|s) +sh -c", " [TIME]  sh -c"),
    (r"(?m)^(time|memory)( +)\d.*$", "$1$2[MEASURED]"),
    (r"peak memory [\d.]+ \w+", "peak memory [SIZE]"),
    (r"(sandbox +)(pid-namespace|subreaper)", "$1[LEVEL]"),
    (r"(?m)^(worker +)\S+", "$1[HOST]"),
    (r"\b([ug]id) \d+", "$1 [ID]"),
    (r"version \d+\.\d+\.\d+, process \d+", "version [VERSION], process [ID]"),
    (r"applied to \d+", "applied to [INDEX]"),
    // The leader measures stored data in the background.
    (r"(?m)^((?:kept      records|          logs for) [^:]*): .*$", "$1: [SIZE]"),
    (r"(?m)^WORKER +STATE .*\n.*$", "[THE WORKER]"),
];

const JOB: &str = r#"version = 2
name = "sorted"

[[task]]
name = "sort"
command = ["sh", "-c", "sort in.txt > sorted.txt; echo done"]
inputs = ["in.txt"]
outputs = ["sorted.txt"]
cache = true
"#;

/// Runs each line in a shell of one user, and compares all that they print with the snapshot `name`.
fn assert_transcript(name: &str, lines: &[&str]) {
    let author = Author::new();
    author.write("in.txt", "b\na\n");
    author.write("job.toml", JOB);
    let mut transcript = String::new();
    for line in lines {
        let ran = Ran::of(author.command(line).output().unwrap());
        transcript += &format!("$ {line}\n{}", ran.text);
        if !ran.errors.is_empty() {
            transcript += &format!("--- stderr\n{}", ran.errors);
        }
        transcript += &format!("--- status {}\n\n", ran.status);
    }
    let home = author.home.path("");
    let transcript = transcript.replace(home.to_str().unwrap(), "[HOME]/");
    insta::with_settings!({ filters => FILTERS.to_vec(), prepend_module_to_snapshot => false, omit_expression => true }, {
        insta::assert_snapshot!(name, transcript);
    });
}

#[test]
fn run_and_map_print_their_snapshots() {
    assert_transcript(
        "run",
        &[
            "grey run echo hello",
            "grey run sh -c 'echo wrong >&2; exit 3'",
            "grey run no-such-program",
            "grey run --in in.txt sh -c 'sort in.txt > new.txt'",
            "grey run --timeout 1m30m true",
            "grey run --print-task-file --memory 1GiB echo hi",
            "seq 2 | grey map echo {}",
            "grey attach t1",
            "grey init",
            "grey run --dry-run",
            "grey run sh -c 'sort in.txt > sorted.txt'",
            "grey environment list",
            "grey down",
        ],
    );
}

#[test]
fn commands_of_jobs_print_their_snapshots() {
    assert_transcript(
        "jobs",
        &[
            "grey submit job.toml --check",
            "grey submit job.toml --wait",
            "grey submit job.toml --wait",
            "grey submit job.toml --dry-run",
            "grey job list",
            "grey job status j1",
            "grey job status j99",
            "grey job wait j1",
            "grey job logs j1",
            "grey job result j1 --results fetched",
            "grey job rerun j1 --wait",
            "grey job cancel j1",
            "grey job proof j1 --bundle job.bundle",
            "grey verify job.bundle --task-file job.toml --results fetched",
        ],
    );
}

#[test]
fn commands_of_tasks_print_their_snapshots() {
    assert_transcript(
        "tasks",
        &[
            "grey -q run echo hello",
            "grey task list",
            "grey task status t1",
            "grey task logs t1",
            "grey task result t1",
            "grey task explain t1",
            "grey task cancel t1",
            "grey task proof t1 --out proof.json",
            "grey verify proof.json",
        ],
    );
}

#[test]
fn commands_of_administrators_print_their_snapshots() {
    assert_transcript(
        "administration",
        &[
            "grey -q run true",
            "grey cluster status",
            "grey node list",
            "grey context list",
            "echo value | grey secret set key",
            "grey secret list",
            "grey schedule create yearly --cron '0 3 29 2 *' job.toml",
            "grey schedule list",
            "grey tenant create lab",
            "grey tenant list -o name",
            "grey token list",
        ],
    );
}
