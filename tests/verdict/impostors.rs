//! Real jobs that differ from a task file in one respect, and that their author passes off as runs of it.

use grey_testkit::cluster::TestCluster;
use grey_testkit::user::{User, assert_has};
use grey_testkit::{Home, wait_until};
use serde_json::{Value, json};

use super::EXPORT;

const STRICT: &str = "grey verify --root root.json job.bundle --task-file job.toml";
/// Only a refusal fails this check.
const VERIFY: &str = "grey verify --root root.json job.bundle --task-file job.toml --allow-partial";

const JOB: &str = r#"[[task]]
name = "site"
each = ["a", "b", "c"]
inputs = ["table"]
env = { MODE = "all" }
command = ["sh", "-c", 'cp table $GREY_OUT/$GREY_ITEM']
outputs = ["*"]
[[task]]
name = "sum"
inputs = [{ from = "site", to = "in" }]
command = ["sh", "-c", 'cat */? > $GREY_OUT/total || true']
outputs = ["total"]
"#;

fn with_job(job: &str) -> Home {
    let home = Home::new();
    home.writes_job(job);
    home.runs("echo 1 > table; echo 2 > other");
    home
}

/// Runs `job.toml` with one replacement, and exports it. The job may fail.
fn run_other(user: &impl User, (from, to): (&str, &str)) {
    let job = user.runs("cat job.toml");
    assert!(job.contains(from), "{from}");
    user.writes("other.toml", job.replacen(from, to, 1));
    user.runs(&format!(
        "grey submit other.toml; grey job wait || true; {EXPORT}
         rm -rf results; grey job result --by-stage --results results"
    ));
}

fn edit_bundle(user: &impl User, edit: impl FnOnce(&mut Vec<Value>)) {
    let mut lines: Vec<Value> =
        user.runs("zcat -f job.bundle").lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    edit(&mut lines);
    user.writes("job.bundle", Vec::from_iter(lines.iter().map(Value::to_string)).join("\n"));
}

/// Adds a task of `site` without a proof after the last one, and moves the later tasks aside.
fn add_unsigned_task(lines: &mut Vec<Value>) {
    let last = lines.iter().rposition(|line| line["task"]["name"] == "site").unwrap();
    let id = lines[last]["task"]["id"].as_u64().unwrap() + 1;
    for number in lines[last + 1..].iter_mut().filter_map(|line| line.pointer_mut("/task/id")) {
        *number = (number.as_u64().unwrap() + 1).into();
    }
    lines.insert(last + 1, json!({ "task": { "id": id, "name": "site" } }));
    // All tasks now look like the cache hits of a later job.
    lines[0]["job_id"] = 99.into();
    for pointer in ["/task/id", "/sources/0/tasks/0/0"] {
        for number in lines.iter_mut().filter_map(|line| line.pointer_mut(pointer)) {
            *number = (number.as_u64().unwrap() + 100).into();
        }
    }
}

#[test]
fn job_that_differs_in_one_respect_is_refused() {
    let (home, sum) = (with_job(JOB), "name = \"sum\"");
    run_other(&home, ("", ""));
    home.runs(&format!("{STRICT} --results results"));
    let with = |key: &str| format!("{sum}\n{key}");
    for (from, to, refusal) in [
        (", \"c\"", "", "no task of `site` with the item `c`"),
        ("\"c\"]", "\"c\", \"d\"]", "the task file lacks"),
        ("\"a\", \"b\"", "\"b\", \"a\"", "had the index"),
        ("[\"table\"]", "[{ path = 'other', to = 'table' }]", "`table` differs"),
        ("[\"table\"]", "['table', 'other']", "`other` is missing"),
        ("\"all\"", "'some'", "another value of `MODE`"),
        ("outputs = [\"*\"]", "optional_outputs = ['a']", "other output patterns"),
        ("cat */?", "echo 999", "ran with the command"),
        ("to = \"in\"", "to = 'x'", "files of other tasks"),
        ("from = \"site\"", "from = 't1..t2'", "files of other tasks"),
        ("inputs = [{ from = \"site\", to = \"in\" }]", "", "files of other tasks"),
        (sum, &with("stdin = 'other'"), "standard input"),
        (sum, &with("workdir = '/'"), "GREY_WORKDIR"),
        (sum, &with("secret_env = { A = '1' }"), "GREY_SECRET_ENV"),
        (sum, &with("warn_before = '1s'"), "`warn_before`"),
        (sum, &with("count = 2"), "the task file lacks"),
        (sum, &with("executor = 'noop'\n[[task]]"), "another executor"),
    ] {
        run_other(&home, (from, to));
        assert_has(&home.fails(VERIFY), &[refusal]);
    }
}

#[test]
fn unsigned_task_hides_no_item() {
    let home = with_job(JOB);
    run_other(&home, (", \"c\"", ""));
    let said = home.fails(VERIFY);
    assert!(said.contains("no task of `site`") && !said.contains("ran although"), "{said}");
    edit_bundle(&home, add_unsigned_task);
    assert_has(&home.fails(VERIFY), &["`sum` ran although `site` has not succeeded"]);
    // Grey could have produced this job, had `c` been cancelled.
    home.writes_job(&format!("{JOB}after_any = ['site']"));
    assert_has(
        &home.runs(VERIFY),
        &["Only a part of the files of `site`", "incomplete, and not all tasks succeeded."],
    );
    assert_has(&home.fails(&format!("{STRICT} --results results")), &["missing, or hidden"]);
}

#[test]
fn withheld_salt_hides_no_command() {
    let home = with_job(JOB);
    run_other(&home, ("cat */?", "echo 999"));
    edit_bundle(&home, |lines| {
        lines.remove(lines.iter().rposition(|line| line.get("program").is_some()).unwrap());
        lines.last_mut().unwrap()["task"].as_object_mut().unwrap().remove("program_salt").unwrap();
    });
    assert_has(&home.fails(VERIFY), &["hides the command of t4"]);
}

#[test]
fn array_over_files_must_have_each_of_them() {
    let copy = "[[task]]\nname = 'copy'\neach = { from = 'site' }\ncommand = ['true']";
    let home = with_job(&format!("{JOB}{copy}"));
    home.runs("cp table a; cp table b");
    run_other(&home, ("from = 'site'", "files = '?'"));
    assert_has(&home.fails(VERIFY), &["no task of `copy` with the item `c`"]);
}

#[test]
fn requirements_of_the_task_file_and_of_the_reader_count() {
    let cluster = TestCluster::founded(1);
    ["w1", "w2"].into_iter().for_each(|name| cluster.start_worker(name));
    wait_until("the workers are there", || cluster.workers() == 2);
    cluster.runs("grey tenant isolation default process-group");
    let job = "[[task]]\ncommand = ['echo', '1']\n";
    cluster.writes_job(job);
    run_other(&cluster, ("", ""));
    cluster.runs("grey task proof t1 > proof.json");
    for verify in [VERIFY, "grey verify --root root.json proof.json"] {
        assert_has(
            &cluster.runs(&format!("{verify} --tenant default --tier software --isolation process-group")),
            &["holds    required"],
        );
        for (flag, value) in [("tenant", "bio"), ("tier", "hardware"), ("isolation", "full")] {
            assert_has(
                &cluster.fails(&format!("{verify} --{flag} {value}")),
                &[&format!("`{value}` is required")],
            );
        }
    }
    cluster.writes_job(&format!("tenant = 'bio'\n{job}"));
    assert_has(&cluster.fails(VERIFY), &["`bio` is required"]);
    for (key, refusal) in [
        ("constraints = { tier = 'hardware' }", "`hardware` is required"),
        ("constraints = { sandbox = 'full' }", "`full` is required"),
        ("network = 'none'", "had the network `host`"),
        ("verify = 'always'", "no other worker"),
    ] {
        cluster.writes_job(&format!("{job}{key}"));
        assert_has(&cluster.fails(VERIFY), &[refusal]);
    }
    cluster.runs("grey task verify t1 --wait; grey job result j1 --results r; grey job proof j1 --bundle job.bundle --commands");
    cluster.runs(&format!("{STRICT} --results r"));
}

#[test]
fn strict_check_refuses_a_project_that_the_reader_would_not_send() {
    let home = Home::new();
    home.writes("p/job.toml", "version = 2\n[[task]]\nproject = '.'\ncommand = ['touch', 'new']");
    home.runs("cd p; mkdir d; touch d/a d/b d/left; ln -s d g; ln -s d/a f; echo left > .greyignore");
    for change in
        ["rm g; mkdir g; cp d/a g", "rm f; cp d/a f", r"printf '!left\n.greyignore' > d/.greyignore"]
    {
        home.runs(&format!(
            "rm -rf q r; cp -a p q; (cd q; {change}); grey submit q/job.toml --wait --results r; {EXPORT}"
        ));
        assert_has(
            &home.fails("grey verify job.bundle --task-file p/job.toml --results r"),
            &["would not be sent like that"],
        );
    }
}

#[test]
fn strict_check_refuses_what_no_signature_can_tell_apart() {
    let home = Home::new();
    for (own, other, gap) in [
        ("gang = 2", "count = 2", "in a gang"),
        ("secret_env = { A = '1' }", "secret_env = { B = '1' }", "any variable"),
    ] {
        home.writes_job(&format!("[[task]]\ncommand = ['true']\n{own}"));
        run_other(&home, (own, other));
        assert_has(
            &home.fails(&format!("rm -rf r; grey job result --results r; {STRICT} --results r")),
            &[gap],
        );
    }
}
