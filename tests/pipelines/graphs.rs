//! Arrays over output files, arrays that follow by item, and inputs from failed and from earlier work.

use grey_testkit::RunsGrey;
use grey_testkit::user::{User, assert_has};
use grey_testkit::{Home, wait_until};

#[test]
fn array_has_a_task_for_each_output_file_also_after_kill() {
    let home = Home::new();
    home.writes_pipeline();
    let gate = home.path("gate");
    let script =
        format!("until [ -e {} ]; do sleep 0.05; done; seq 12 | split -l 5 - \"$GREY_OUT/\"", gate.display());
    home.writes("split.sh", script);
    home.runs("grey submit job.toml");
    wait_until("`split` runs", || home.tasks("j1")[0]["state"] == "running");
    home.kill_9();
    home.writes("gate", "");
    let status = home.reads("grey job wait j1 --json");
    assert_eq!((&status["tasks"], &status["counts"]["completed"]), (&5.into(), &5.into()));
    let items: Vec<_> =
        home.tasks("j1").iter().map(|task| task["item"].as_str().map(str::to_owned)).collect();
    assert_eq!(items, [None, Some("aa"), Some("ab"), Some("ac"), None].map(|item| item.map(str::to_owned)));
    assert_eq!(home.runs("grey job logs j1"), "12\n");
}

#[test]
fn array_without_files_or_after_failure_ends_its_job_and_rerun_completes_it() {
    let home = Home::new();
    home.writes_pipeline();
    home.writes("split.sh", format!("[ -e {} ] && echo 1 > \"$GREY_OUT/a\"", home.path("gate").display()));
    home.fails("grey submit job.toml --wait");
    assert_eq!(home.tasks("j1").iter().filter(|task| task["state"] == "cancelled").count(), 2);
    home.writes("gate", "");
    home.runs("grey job rerun j1 --wait");
    assert_eq!(home.runs("grey job logs j2"), "1\n");
    home.writes("split.sh", "true");
    home.runs("sed -i 's/^outputs = \\[\"\\*\"\\]/optional_outputs = [\"*\"]/' job.toml");
    assert_has(&home.fails("grey submit job.toml --wait"), &["cancelled"]);
}

#[test]
fn item_starts_when_its_own_predecessor_has_ended_and_gets_only_its_files() {
    let home = Home::new();
    // The item `slow` ends only after the follower of `quick` has run.
    home.writes_job(&format!(
        r#"[defaults]
        cpu = "100m"
        [[task]]
        name = "first"
        each = ["slow", "quick", "bad"]
        outputs = ["*"]
        command = ["sh", "-c", '''
            while [ $GREY_ITEM = slow -a ! -e {0} ]; do sleep 0.05; done
            echo > $GREY_OUT/$GREY_ITEM; [ $GREY_ITEM != bad ]''']
        [[task]]
        name = "second"
        each = {{ after = "first" }}
        inputs = [{{ from = "first", to = "in" }}]
        command = ["sh", "-c", 'echo $GREY_ITEM in/*; touch {0}']"#,
        home.path("gate").display()
    ));
    home.fails("grey submit job.toml --wait");
    assert_eq!(home.runs("grey job logs j1"), "slow in/slow\nquick in/quick\n");
    assert_eq!(home.tasks("j1")[5]["state"], "cancelled");
}

#[test]
fn task_after_any_result_gets_the_files_of_those_that_succeeded() {
    let home = Home::new();
    home.writes_job(
        r#"[[task]]
        name = "work"
        each = { range = "1..3" }
        outputs = ["*"]
        command = ["sh", "-c", 'echo > $GREY_OUT/$GREY_ITEM; [ $GREY_ITEM != 2 ]']
        [[task]]
        after_any = ["work"]
        inputs = [{ from = "work", to = "in" }]
        command = ["ls", "in"]"#,
    );
    home.fails("grey submit job.toml --wait");
    assert_eq!(home.runs("grey task logs t4"), "1\n3\n");
    home.runs("grey job proof j1 --bundle b --commands");
    home.runs("grey verify b --task-file job.toml --allow results,unsuccessful");
    assert_has(&home.runs("grey job rerun j1 2>&1"), &["t4 does not run again"]);
}

#[test]
fn input_names_the_outputs_of_an_earlier_job() {
    let home = Home::new();
    home.writes_pipeline();
    home.submits("");
    home.writes_job("[[task]]\ninputs = [{ from = 'j1/count', to = 'in' }]\ncommand = ['ls', 'in']");
    home.submits("");
    assert_eq!(home.runs("grey job logs j2"), "part-aa.n\npart-ab.n\n");
    let said = home.runs("grey job proof j2 --bundle b; grey verify b --task-file job.toml --allow-partial");
    assert_has(&said, &["split of j1", "count of j1"]);
    home.writes_job("[[task]]\ninputs = [{ from = 'j1/cuont', to = 'in' }]\ncommand = ['true']");
    assert_has(&home.fails("grey submit job.toml"), &["cuont"]);
}
