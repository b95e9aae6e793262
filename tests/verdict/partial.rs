//! Honest bundles that show less than everything, and files that are no bundles of any job.

use grey_testkit::Home;
use grey_testkit::RunsGrey;
use grey_testkit::user::{User, assert_has};

use super::EXPORT;

const VERIFY: &str = "grey verify --root root.json job.bundle --task-file job.toml --results results";
const BARE: &str = "grey verify --root root.json job.bundle";

#[test]
fn each_gap_fails_a_task_file_of_version_1_unless_the_reader_allows_it() {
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
        assert_has(&home.fails(VERIFY), &[&format!("GAP      {kind}"), "--allow NAME"]);
        let allowed = home.runs(&format!("{VERIFY} --allow {kind}"));
        assert!(allowed.ends_with("is incomplete. You have allowed its gaps.\n"), "{change}: {allowed}");
        let verdict = home.reads(&format!("{VERIFY} --allow-partial --json"));
        assert!(verdict["partial"] == true && verdict["gaps"][0]["kind"] == kind, "{change}: {verdict}");
    }
}

#[test]
fn failed_job_fails_with_and_without_a_task_file_unless_the_reader_allows_it() {
    let home = Home::new();
    home.writes("job.toml", "version = 2\n[[task]]\ncommand = ['false']");
    home.runs(&format!("grey submit job.toml --wait || grey job result --results results; {EXPORT}"));
    assert_has(&home.fails(VERIFY), &["Task t1 did not succeed", "--allow NAME"]);
    assert_has(
        &home.runs(&format!("{VERIFY} --allow-partial")),
        &["incomplete, and not all tasks succeeded"],
    );
    assert_has(&home.fails(BARE), &["GAP      unsuccessful", "--allow-partial"]);
    home.runs(&format!("{BARE} --allow-partial"));
    let proof = home.runs("grey task proof t1 --out proof.json; grey verify --root root.json proof.json");
    assert!(proof.ends_with("But the task did not succeed.\n"), "{proof}");
}

#[test]
fn bundle_without_a_task_file_tells_an_empty_array_from_a_cancelled_task() {
    let home = Home::new();
    let first =
        "version = 2\n[[task]]\nname = 'a'\ncommand = ['true']\n[[task]]\nname = 'b'\ncommand = ['true']";
    home.writes("job.toml", format!("{first}\neach = {{ from = 'a' }}"));
    let verdict = home.runs(&format!("grey submit job.toml --wait; {EXPORT}; {BARE}"));
    assert_has(&verdict, &["Task t2 had no proof", "Only --task-file can verify it."]);

    home.writes("job.toml", format!("{first}\nconstraints = {{ tier = 'hardware' }}"));
    home.runs("grey submit job.toml; grey task wait j2/a; grey job cancel j2; grey job wait || true");
    assert_has(&home.fails(&format!("{EXPORT}; {BARE}")), &["GAP      unsuccessful"]);
}

#[test]
fn undeclared_read_of_data_is_a_gap_and_the_workers_programs_are_none() {
    let home = Home::new();
    home.writes("offset", "100");
    let run = |script: &str| {
        let task = format!("name = 'a'\ncommand = ['sh', '-c', '{script} > mean']\noutputs = ['mean']");
        home.writes("job.toml", format!("version = 2\ncache = true\n[[task]]\n{task}"));
        home.runs(&format!("grey submit job.toml --wait --results results; {EXPORT} 2>&1"))
    };
    run("seq 29 | sort | wc -l");
    assert_has(&home.runs(VERIFY), &["The study is verified"]);
    // Debian's lists a directory in `/usr/local/lib`.
    if std::path::Path::new("/usr/bin/python3").exists() {
        run("/usr/bin/python3 -c \"print(29)\"");
        assert_has(&home.runs(VERIFY), &["The study is verified"]);
    }
    let said = run(&format!("expr 29 + $(cat {})", home.path("offset").display()));
    assert_has(&said, &["will not verify", "`grey task reads t"]);
    assert_has(&home.fails(VERIFY), &["GAP      undeclared-reads", "The study is incomplete."]);
    home.runs(&format!("{VERIFY} --allow undeclared-reads; {BARE}"));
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
