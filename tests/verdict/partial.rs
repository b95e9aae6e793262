//! Honest bundles that show less than everything, and files that are no bundles of any job.

use grey_testkit::Home;
use grey_testkit::user::{User, assert_has};

use super::EXPORT;

const VERIFY: &str = "grey verify --root root.json job.bundle --task-file job.toml --results results";

#[test]
fn partial_check_says_so_and_fails_only_if_it_is_strict() {
    let home = Home::new();
    home.writes_pipeline();
    home.runs(&format!("grey submit job.toml --wait --results kept; cp -r kept results; {EXPORT}"));
    let said = home.runs(&format!("{VERIFY} --strict"));
    assert_has(&said, &["The study is verified", "No hash covers the worker's own files, the network"]);
    for (change, kind) in [
        ("echo 9 > results/total", "results"),
        ("mv results/t1 results/t01", "results"),
        ("sed -i s/part-aa/part-ab/ results/t2/result.json", "results"),
        (r#"sed -i 's/"cpu_time_us": /&1/' results/t2/result.json"#, "results"),
        (r#"sed -i '1a "score": 9,' results/t2/result.json"#, "results"),
        ("mv results old; mkdir results; cp old/*/out/total results", "results"),
        ("grey job proof --bundle job.bundle", "commands"),
    ] {
        home.runs(&format!("rm -r results; cp -r kept results; {change}"));
        assert!(home.runs(VERIFY).ends_with("is incomplete. With --strict, this check fails.\n"), "{change}");
        let verdict = home.reads(&format!("{VERIFY} --json"));
        assert!(verdict["partial"] == true && verdict["gaps"][0]["kind"] == kind, "{change}: {verdict}");
        assert_has(&home.fails(&format!("{VERIFY} --strict")), &[&format!("GAP      {kind}")]);
    }
}

#[test]
fn version_2_is_strict_about_a_failure_unless_the_reader_allows_it() {
    let home = Home::new();
    home.writes("job.toml", "version = 2\n[[task]]\ncommand = ['false']");
    home.runs(&format!("grey submit job.toml --wait || grey job result --results results; {EXPORT}"));
    assert_has(&home.fails(VERIFY), &["Task t1 did not succeed", "--allow NAME"]);
    assert_has(
        &home.runs(&format!("{VERIFY} --allow-partial")),
        &["incomplete, and not all tasks succeeded"],
    );
}

#[test]
fn bundle_root_file_and_results_may_lie_in_the_project() {
    let home = Home::new();
    home.writes("p/job.toml", "version = 2\n[[task]]\nproject = '.'\ncommand = ['touch', 'new']");
    home.runs(&format!("cd p; grey submit job.toml --wait --results results; {EXPORT}; {VERIFY}"));
    if grey_testkit::require("git") {
        home.runs(&format!("cd p; git init -q; git add .; {VERIFY}"));
    }
}

#[test]
fn small_file_that_unpacks_to_much_is_refused_within_bounded_memory() {
    let home = Home::new();
    home.runs("grey cluster root > root.json");
    let (header, text) = (r#"{"type":"urn:grey:provenance:v1","job_id":1}"#, "x".repeat(129));
    let words = format!(r#"{{"program":{{"command":[{}""]}}}}"#, r#""","#.repeat(5_000_000));
    for (line, refusal) in
        [(format!(r#"{{"task":{{"id":1,"name":"{text}"}}}}"#), "128 bytes"), (words, "of memory")]
    {
        home.writes("b", format!("{header}\n{line}"));
        assert_has(&home.fails("gzip -f b; grey verify --root root.json b.gz"), &[refusal]);
    }
}
