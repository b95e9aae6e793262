//! A pipeline that lives in a project: results by stage, names instead of ids, failures, and dry runs.

use grey_testkit::Home;
use grey_testkit::RunsGrey;
use grey_testkit::user::{User, assert_has};

/// `clean` fails for a sample with `bad`. The files of `count` clash.
const SAMPLES: &str = r#"version = 2
name = "samples"
cache = true

[[task]]
name = "clean"
each = { files = "in/*" }
command = ["sh", "-c", '! grep bad "$GREY_ITEM" >&2 && sort "$GREY_ITEM" | tee "$GREY_OUT/${GREY_ITEM#in/}"']
outputs = ["*"]

[[task]]
name = "count"
each = { from = "clean" }
command = ["sh", "-c", 'wc -l < "$GREY_ITEM" > "$GREY_OUT/n"']
outputs = ["n"]

[[task]]
name = "sum"
inputs = [{ from = "clean", to = "all" }]
command = ["sh", "-c", 'cat all/* > "$GREY_OUT/total"']
outputs = ["total"]
"#;

const SUBMIT: &str = "grey submit job.toml --wait --results r 2>&1";
const VERIFY: &str = "grey verify job.bundle --results r";

fn project() -> Home {
    let home = Home::new();
    home.writes("job.toml", SAMPLES);
    home.runs("mkdir in; for name in a b c; do echo $name > in/$name; done");
    home
}

fn files(home: &Home, directory: &str) -> String {
    home.runs(&format!("cd {directory}; echo $(find * -type f -o -empty | LC_ALL=C sort)"))
        .trim_end()
        .to_owned()
}

#[test]
fn second_run_fetches_only_changes_and_removes_only_its_own_unedited_files() {
    let home = project();
    home.runs(SUBMIT);
    assert_eq!(files(&home, "r"), "clean/a clean/b clean/c count/a/n count/b/n count/c/n sum/total");
    let stamps = "stat -c '%i %y' r/clean/a r/count/a/n";
    let (before, said) = (home.runs(stamps), home.runs(SUBMIT));
    assert!(said.contains("0 fetched, 7 unchanged") && !said.contains("earlier run"), "{said}");

    home.runs(
        "mkdir other; echo z > other/z; sed 's,in/,other/,g; s/\"sum\"/\"all\"/' job.toml > other.toml",
    );
    home.runs("grey submit other.toml --wait --results r; echo mine > r/clean/b; rm in/b in/c");
    assert_has(&home.runs(&format!("echo d > in/d; {SUBMIT}")), &["3 fetched, 2 unchanged", "removed 3"]);
    assert_eq!(
        files(&home, "r"),
        "all/total clean/a clean/b clean/d clean/z count/a/n count/d/n count/n sum/total"
    );
    assert_eq!(home.runs(stamps), before);

    home.runs(&format!(
        "sed -i 's/\"sum\"/\"end\"/' job.toml; echo mine > r/clean/a; rm r/clean/d; {SUBMIT}"
    ));
    assert_eq!(
        home.runs("cat r/clean/[ad] r/grey-kept/1/replaced/clean/a r/end/total"),
        "a\nd\nmine\na\nd\n"
    );
    assert!(!home.path("r/sum").exists());
}

#[test]
fn failed_run_shows_item_and_error_and_keeps_earlier_results_as_does_a_rerun() {
    let home = project();
    home.runs(SUBMIT);
    let all = files(&home, "r");
    let said = home.fails(&format!("seq -f 'bad %g.' 30 > in/b; {SUBMIT} --junit report.xml"));
    assert_has(
        &said,
        &["(clean, in/b) exited with 1", "  bad 30.", "submit the file again", "keeps 3 file(s)"],
    );
    assert!(!said.contains("bad 20.") && !said.contains("rerun"), "{said}");
    assert_has(&home.runs("grep -B1 '<failure' report.xml"), &["name=\"clean [in/b]\""]);
    home.runs("grey job rerun j1 --task count/a --wait; grey job result --results r --by-stage");
    assert_eq!(files(&home, "r"), all);
    home.runs("grey job result j1/count --results one");
    assert_eq!(files(&home, "one"), "count/a/n count/b/n count/c/n");
}

#[test]
fn results_by_stage_follow_archives_and_directories_that_become_files() {
    let home = Home::new();
    home.writes_job(
        "[[task]]\nname = 'make'\ninputs = ['make.sh']\ncommand = ['sh', 'make.sh']\noutputs = ['**']",
    );
    let run = |script: &str| {
        home.writes("make.sh", format!("cd $GREY_OUT; {script}"));
        home.runs(&format!("{SUBMIT} --by-stage"))
    };
    let many = "mkdir d empty; seq 1030 | split -l 1 -a 3 - d/";
    assert_has(&run(many), &["1030 fetched"]);
    assert_has(&run(many), &[" 0 fetched"]);
    home.runs(&format!("grey job proof --bundle job.bundle; {VERIFY}"));
    run("echo 1 > d");
    assert_eq!(files(&home, "r"), "make/d");
    run("mkdir d; echo 1 > d/x");
    home.runs("mv r/make/d moved; ln -s ../../moved r/make/d");
    run("echo 1 > y");
    assert_eq!(files(&home, "moved"), "x");
}

#[test]
fn verify_names_every_change_of_results_by_stage() {
    let home = project();
    home.runs(&format!("{SUBMIT}; grey job proof samples --bundle job.bundle --commands; cp -r r good"));
    assert_has(&home.runs(&format!("{VERIFY} --task-file job.toml")), &["7 output file(s) of 3 stage(s)"]);
    for (change, refusal) in [
        ("cp r/clean/a r/clean/b", "`r/clean/b` differs"),
        ("rm r/sum/total", "`r/sum/total` is missing"),
        ("touch r/clean/z", "`r/clean/z` is not part"),
        ("mv r/count/a r/count/z", "`r/count/z` is not part"),
        ("echo 2 > r/count/c/n", "`r/count/c/n` differs"),
    ] {
        assert_has(&home.fails(&format!("rm -r r; cp -r good r; {change}; {VERIFY}")), &[refusal]);
    }
    assert_has(&home.runs(&format!("rm -r r/count; {VERIFY}")), &["such as `count`, were not compared"]);
}

#[test]
fn names_find_the_latest_job_and_an_ambiguous_one_changes_nothing() {
    let home = project();
    home.submits("");
    home.runs("echo new > in/b; grey submit job.toml --wait --after samples");
    let logs = "grey logs samples/clean/b; grey logs j1/clean/in/b; grey logs -f samples/clean; grey logs";
    assert_eq!(home.runs(logs), "new\nb\na\nnew\nc\na\nnew\nc\n");
    assert_eq!(home.runs("grey job status samples -o name"), "j2\n");
    assert_has(&home.fails("grey logs samples/claen"), &["its stages are clean, count, sum"]);
    assert_has(&home.fails("grey job delete j1 samples"), &["fits several jobs: j2, j1"]);
    assert_eq!(home.runs("grey logs j1/clean/a"), "a\n");

    home.writes_job("name = 'ci/slow'\n[[task]]\nname = 's'\ncount = 2\ncommand = ['sleep', '600']");
    home.runs("grey submit job.toml; grey submit job.toml");
    for (refused, status) in [
        ("job cancel ci/slow", 2),
        ("job cancel ci", 3),
        ("job cancel ''", 2),
        ("job cancel j3/", 2),
        ("job cancel j3/s", 2),
        ("cancel j3/s", 2),
    ] {
        assert_eq!(home.tries(&format!("grey {refused}")).status, status, "{refused}");
    }
    let cancelled = home.runs("grey cancel j4; grey cancel ci/slow/s/1; grey job cancel ci/slow");
    assert_eq!(
        Vec::from_iter(cancelled.lines().map(|line| &line[..11])),
        ["2 cancelled", "1 cancelled", "1 cancelled"]
    );
}

#[test]
fn pattern_without_a_match_removes_nothing_and_a_new_layout_is_explained() {
    let home = project();
    let submit = |pattern: &str| {
        let task = "name = 's'\ncommand = ['touch', 'o']\noutputs = ['o']";
        home.writes("job.toml", format!("version = 2\n[[task]]\n{task}\neach = {{ files = '{pattern}' }}"));
        home.tries(&format!("{SUBMIT} -q")).text
    };
    submit("in/a*");
    assert_has(&submit("in/A*"), &["it has no items"]);
    assert_eq!(files(&home, "r"), "s/o");
    assert_has(&submit("in/*"), &["each task of `s` now has its own directory, because several wrote `o`"]);
}

#[test]
fn quiet_submit_says_how_to_fetch_the_files_of_failed_tasks() {
    let home = Home::new();
    home.writes(
        "job.toml",
        "version = 2\n[[task]]\ncount = 2\ncommand = ['sh', '-c', 'echo x > o; false']\noutputs = ['o']",
    );
    assert_has(
        &home.fails(&format!("{SUBMIT} -q")),
        &["2 failed or cancelled task(s) were not fetched", "`grey job result j1 --by-task --results DIR`"],
    );
    assert_eq!(home.runs("grey job result j1 --by-task --results all >&2; cat all/*/out/o"), "x\nx\n");
}

#[test]
fn item_of_a_named_map_needs_no_stage_and_for_reading_no_job() {
    let home = project();
    home.runs("ls in/* | grey map --name each -- cat");
    let logs = "grey logs each/a; grey logs j1/in/b; grey logs each/each/c; grey logs in/a";
    assert_eq!(home.runs(logs), "a\nb\nc\na\n");
    assert_has(&home.fails("grey logs each/z"), &["j1 has no task `z`"]);
    assert_has(&home.fails("grey cancel in/a"), &["names no active job"]);
}

#[test]
fn dry_run_says_which_stages_would_run_and_why_and_submits_nothing() {
    let home = project();
    let follower =
        "[[task]]\nname = 'next'\neach = { after = 'count' }\ninputs = [{ from = 'count', to = 'c' }]";
    let outside = home.path("outside").display().to_string();
    home.writes("job.toml", format!("{SAMPLES}{follower}\ncommand = ['cat', 'c/n', '{outside}']"));
    home.writes("outside", "1");
    home.submits("");
    let dry_run = |change: &str| home.runs(&format!("{change}; grey submit job.toml --dry-run | tr -s ' '"));
    assert_has(&dry_run("true"), &["2 B in/a", "clean 3 0 0", "count 3 0 0", "sum 1 0 0", "next 3 0 0"]);
    assert_has(&dry_run("echo 2 > outside"), &["count 3 0 0", "next 0 3 0", &outside]);
    assert_has(
        &dry_run("echo 0 > in/0; echo new > in/b"),
        &[
            "clean 2 2 0 `in/0`: it is new",
            "the input `in/b` has changed",
            "count 2 0 2 it depends on the files of `clean`",
            "sum 0 0 1",
        ],
    );
    let last = home.reads("grey --addr unix:absent.sock submit job.toml --dry-run -o jsonl | tail -n 1");
    assert_eq!((&last["kind"], &last["unknown"]), (&"stage".into(), &1.into()));
    assert_eq!(home.runs("grey jobs -o name"), "j1\n");
    assert_eq!(home.submits("")["cached"], 4);
}

#[test]
fn quiet_submit_and_map_name_a_few_results_that_are_not_cached() {
    let home = Home::new();
    // Files in the temporary directory do not count as written.
    let outside = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let script = format!("echo 1 >> {}/$GREY_ITEM", outside.path().display());
    home.writes_job(&format!("[[task]]\neach = {{ range = '1..5' }}\ncommand = ['sh', '-c', '{script}']"));
    for command in [
        "grey submit -q --cache --wait job.toml",
        &format!("seq 5 | grey map -q --cache -- sh -c '{script}'"),
    ] {
        let said = home.runs(&format!("{command} 2>&1"));
        assert!(
            said.matches("not cached: ").count() == 3 && said.contains("5 task(s) will run again"),
            "{said}"
        );
    }
}

#[test]
fn csv_has_one_file_name_in_each_column() {
    let home = Home::new();
    home.runs(r"printf 'score\nscore warn\nerror\n' | grey map -- sh -c 'for f in $GREY_ITEM; do echo +3 > $f; done'");
    assert_eq!(home.runs("grey job result --csv | cut -d, -f11-"), "score,warn,error\n+3,,\n+3,+3,\n,,+3\n");
}
