//! `grey run --each`: a sweep in a project, without a task file.

use grey_testkit::author::Author;
use grey_testkit::user::assert_has;

/// Its loss is the product of its arguments. It fails for the rate 0.
const TRAIN: &str = r#"[ "$1" != 0 ] || { echo diverged >&2; exit 3; }
    echo "{\"loss\": $(($1 * $2)), \"data\": {\"rows\": $(wc -l < rows.txt)}}" > metrics.json"#;

/// An author who has committed `train.sh` and its data.
pub(super) fn author() -> Author {
    let author = Author::new();
    author.write("train.sh", TRAIN);
    author.exits(
        0,
        "seq 7 > rows.txt; echo x > sub/x; git init -q; git config user.name A
        git config user.email a@example.com; git add .; git commit -qm 1",
    );
    author
}

fn sweep(flags: &str) -> String {
    format!("grey run {flags} sh train.sh {{rate}} {{seed}}")
}

#[test]
fn sweep_prints_its_table_and_keeps_the_files_of_each_row_out_of_git() {
    let author = author();
    let command = sweep("--each rate=5,2 --each seed=1..2 --sort loss --csv");
    author.prints(
        &format!("{command} | cut -d, -f1,3,5-9"),
        "task,name,rate,seed,loss,data.rows,state\n\
         t3,train,2,1,2,7,completed\n\
         t4,train,2,2,4,7,completed\n\
         t1,train,5,1,5,7,completed\n\
         t2,train,5,2,10,7,completed\n",
    );
    author.prints(
        "git status --porcelain; cut -c2-11 grey-results/train/rate=5,seed=2/metrics.json",
        "\"loss\": 10\n",
    );
}

#[test]
fn attach_fetches_a_detached_sweep_into_its_directory() {
    let author = author();
    author.says(0, &sweep("--detach --each rate=5,2 --each seed=1"), "grey attach j1");
    author.prints(
        "cd sub; grey attach > /dev/null; ls ../grey-results/train",
        "rate=2,seed=1\nrate=5,seed=1\n",
    );
}

#[test]
fn rows_stay_together_only_while_the_variables_of_the_shell_are_the_same() {
    let author = author();
    let rows_after = |variables: &str, rate: u32| {
        let command = sweep(&format!("--each rate={rate} --each seed=1"));
        format!("{variables} {command} > /dev/null; ls grey-results/train")
    };
    author.prints(&rows_after("OMP_NUM_THREADS=1", 2), "rate=2,seed=1\n");
    author.prints(&rows_after("OMP_NUM_THREADS=1 PATH=$PATH:/opt", 3), "rate=2,seed=1\nrate=3,seed=1\n");
    author.prints(&rows_after("OMP_NUM_THREADS=2", 5), "rate=5,seed=1\n");
}

#[test]
fn later_command_gets_the_results_of_a_sweep_only_if_its_code_mentions_them() {
    let author = author();
    author.exits(0, &sweep("--each rate=5 --each seed=1"));
    author.exits(
        0,
        "grey run --name one sh train.sh 1 1; rm metrics.json; grey job publish one --out ../study",
    );
    author.write("sub/count.sh", "find grey-results -name metrics.json | wc -l");
    author.prints("grey run sh -c 'sh sub/*.sh'", "1\n");
}

#[test]
fn added_value_of_a_cached_sweep_is_the_only_one_that_runs() {
    let author = author();
    author.exits(0, &sweep("--cache --each rate=5,2 --each seed=1..2"));
    author.says(0, &sweep("--cache --each rate=3,5,2 --each seed=1..2"), "4 of 6 task(s) were cache hits");
    author.prints("ls grey-results/train | wc -l; grey job compare --csv | wc -l", "6\n7\n");
    // The results are no input, wherever they land.
    let elsewhere = sweep("--cache --each rate=5 --each seed=1..2 --results out/a");
    author.says(0, &format!("{elsewhere} 2> /dev/null; {elsewhere}"), "2 of 2 task(s)");
}

#[test]
fn added_value_in_the_grid_of_a_task_file_is_the_only_one_that_runs() {
    let author = author();
    let job = "version = 2\ncache = true\n[[task]]\nproject = '.'\neach = { grid = { rate = [1, 2] } }\n\
        command = 'sh train.sh {rate} 1'";
    author.write("job.toml", job);
    author.exits(0, "grey submit job.toml --wait");
    author.write("job.toml", &job.replace("[1, 2]", "[3, 1, 2]"));
    author.says(0, "grey submit job.toml --wait", "2 of 3 task(s) were cache hits");
}

#[test]
fn failed_row_fails_the_sweep_and_leaves_the_others_in_the_table() {
    let author = author();
    let ran = author.exits(1, &sweep("--each rate=0,2 --each seed=4 --sort loss"));
    assert_has(&ran.errors, &["diverged"]);
    let rows = Vec::from_iter(ran.text.lines().skip(1));
    assert!(rows.len() == 2 && rows[0].contains("completed") && rows[1].contains("failed"), "{}", ran.text);
    author.exits(0, "test -f grey-results/train/rate=2,seed=4/metrics.json");
}

#[test]
fn printed_task_file_of_a_sweep_gets_its_cached_results() {
    let author = author();
    author.exits(0, &sweep("--cache --each seed=1..2 --each rate=5"));
    let printing = sweep("--cache --each seed=1..2 --each rate=5 --print-task-file");
    author.says(0, &format!("{printing} > job.toml; grey submit job.toml --wait"), "2 of 2 task(s)");
}

#[test]
fn cached_sweep_is_refused_if_an_imported_module_would_miss_a_variable_of_the_shell() {
    let author = author();
    author.write("fit.py", "from sub import settings");
    author.write("sub/settings.py", "from .deep import *");
    author.write("sub/deep.py", "import os; print(os.environ.get('EPOCHS', 1))");
    let command = "export EPOCHS=50; grey run --cache --each k=1 python3 fit.py {k}";
    author.says(2, command, "`sub/deep.py` mentions EPOCHS");
}

#[test]
fn parameter_that_nothing_uses_is_refused() {
    let author = author();
    author.says(
        2,
        &sweep("--each rate=1 --each seed=1 --each depth=1,2"),
        "nothing uses the parameter `depth`",
    );
    author.says(2, &sweep("--each rate=1"), "{seed}");
}
