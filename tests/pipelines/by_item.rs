//! The arrays of version 2: a cache by item, placeholders everywhere, and empty and partial arrays.

use grey_testkit::Home;
use grey_testkit::RunsGrey;
use grey_testkit::user::{User, assert_has};

/// `clean` copies each sample that is not empty, `count` and `label` handle each copy, and `sum` lists their files. A task
/// fails while a file `STAGE-SAMPLE` exists.
fn writes_samples(home: &Home) {
    let job = r#"version = 2
        [defaults]
        env = { NAME = "{/.}", FAULTS = "HOME" }
        [[task]]
        name = "clean"
        each = { files = "samples/*" }
        command = ["sh", "-ec", '[ ! -e $FAULTS/clean-$NAME ]; [ ! -s $GREY_ITEM ] || cp $GREY_ITEM $GREY_OUT']
        optional_outputs = ["{/}"]
        [[task]]
        name = "count"
        each = { from = "clean" }
        command = ["sh", "-ec", '[ ! -e $FAULTS/count-$NAME ]; env | grep -c ^GREY_IND..=[0-9] > $NAME.n || true']
        outputs = ["{.}.n"]
        [[task]]
        name = "label"
        each = { after = "count" }
        inputs = [{ from = "count" }]
        command = ["cp", "count/{.}.n", "{.}.out"]
        outputs = ["{.}.out"]
        [[task]]
        name = "sum"
        inputs = [{ from = "label" }]
        command = ["sh", "-ec", 'cd label; echo sum $(grep -r . | sort)']"#;
    home.writes("job.toml", job.replace("HOME", home.path("faults").to_str().unwrap()));
    home.runs("mkdir samples faults; echo 1 > samples/b.txt; echo 2 > samples/c.txt");
}

fn verifies(home: &Home, job: &str) {
    let verdict = home.reads(&format!(
        "grey job proof {job} --bundle {job}.b --commands
         grey verify {job}.b --task-file job.toml --allow-partial --json"
    ));
    let gaps = verdict["gaps"].as_array().unwrap();
    assert!(gaps.iter().all(|gap| gap["kind"] == "results"), "{verdict}");
}

#[test]
fn new_first_item_leaves_the_others_cached_and_no_task_sees_an_index() {
    let home = Home::new();
    writes_samples(&home);
    home.submits("--cache");
    home.writes("samples/a.txt", "3");
    assert_eq!(home.submits("--cache")["cached"], 6);
    assert_eq!(home.runs("grey job logs j2"), "sum a.out:0 b.out:0 c.out:0\n");
    let unasked = home.fails("grey job proof j2 --bundle b; grey verify b --task-file job.toml");
    assert_has(&unasked, &["asks for no cache"]);
    home.runs("sed -i '1a cache = true' job.toml");
    verifies(&home, "j2");
    home.writes("samples/b.txt", "4");
    assert_has(
        &home.fails("grey verify j2.b --task-file job.toml --allow results"),
        &["`samples/b.txt` differs"],
    );
}

#[test]
fn failed_item_stops_only_the_sum_and_reruns_complete_it() {
    let home = Home::new();
    writes_samples(&home);
    home.fails("touch faults/clean-b faults/count-b; grey submit job.toml --wait");
    let tasks = home.tasks("j1");
    let states: Vec<_> = tasks.iter().map(|task| task["state"].as_str().unwrap()).collect();
    assert_eq!(states, ["failed", "completed", "completed", "completed", "cancelled"]);
    assert_has(
        &home.fails(&format!("grey job rerun j1 --task {}", tasks[4]["id"])),
        &["a part of its inputs"],
    );
    home.writes("later.toml", "version = 1\n[[task]]\ninputs = [{ from = 'j1/label' }]\ncommand = ['true']");
    assert_has(&home.fails("grey submit later.toml"), &["incomplete"]);
    assert_has(&home.fails("rm faults/clean-b; grey job rerun j1 --wait"), &["`count` gets its items anew"]);
    home.runs("rm faults/count-b; grey job rerun j2 --wait");
    assert_eq!(home.runs("grey job logs j3"), "sum b.out:1 c.out:1\n", "uncached tasks have their index");
    verifies(&home, "j3");
    let uses =
        |source: &str| format!("sed s,j1/label,{source}, later.toml >next.toml; grey submit next.toml");
    for source in ["j2/clean", "j3/count", "j3"] {
        assert_has(&home.fails(&uses(source)), &["repeats only some of these tasks of j1"]);
    }
    home.runs(&uses("j3/sum"));
    let refusal = home.fails(&uses("j3/count"));
    home.runs(&format!("{} --wait", uses(refusal.rsplit('`').nth(1).unwrap())));
    assert_eq!(home.runs("grey job result j3 --csv | grep -c ,completed,"), "7\n");
}

#[test]
fn last_stage_runs_on_no_files_after_an_empty_array() {
    let home = Home::new();
    writes_samples(&home);
    home.runs("truncate -s 0 samples/*");
    home.submits("--results out");
    assert!(home.tasks("j1").iter().all(|task| task["state"] == "completed"));
    verifies(&home, "j1");
    assert_has(
        &home.fails("grey job rerun j1 --all --wait; rm samples/*; grey submit job.toml"),
        &["allow_empty"],
    );
    home.runs("sed -i 's/{ files/{ allow_empty = true, files/' job.toml; grey submit job.toml --wait");
    assert_eq!(home.runs("for job in j1 j2 j3; do grey job logs $job; done"), "sum\n".repeat(3));
}

#[test]
fn map_suggests_by_item_and_then_hits_at_any_position() {
    let home = Home::new();
    let twice = |flags: &str| {
        home.runs(&format!("for first in 2 1; do seq $first 3 | grey map {flags} -- echo 2>&1; done"))
    };
    assert_eq!(twice("--cache").matches("with --by-item").count(), 1);
    assert_has(&twice("--cache --by-item"), &["2 of 3 task(s) were cache hits"]);
}

#[test]
fn program_of_the_worker_fails_on_an_index_that_its_task_lacks() {
    let home = Home::new();
    home.runs("mkdir tools; echo 'echo seed $((${GREY_INDEX:-0} + 1))' >tools/seed");
    let submit = |shell: &str, each: &str| {
        home.writes("job.toml", format!(
            "version = 2\n[[task]]\ncache = true\neach = {{ items = ['a', 'b']{each} }}\ncommand = ['{shell}', '{}']",
            home.path("tools/seed").display()
        ));
        "grey submit job.toml --wait >&2"
    };
    for shell in ["sh", "bash"] {
        assert_has(&home.fails(submit(shell, "")), &["write index = true"]);
    }
    home.runs(submit("sh", ", index = true"));
    assert_eq!(home.runs("grey job logs j3"), "seed 1\nseed 2\n");
}

#[test]
fn checkpoint_carries_an_output_that_a_placeholder_names() {
    let home = Home::new();
    home.writes_job(
        r#"[[task]]
        each = { items = [{ python = 3.10 }], placeholders = "everywhere" }
        resume = true
        retries = 1
        outputs = ["{python}.log"]
        command = ["sh", "-c", 'echo x >> $GREY_OUT/3.10.log; cd $GREY_STATE; touch 1.done; [ -e last ]']"#,
    );
    home.submits("--results out");
    assert_eq!(home.runs("cat out/t1/out/3.10.log"), "x\nx\n");
}

#[test]
fn dropped_checkpoint_is_named() {
    let home = Home::new();
    let script =
        "cd $GREY_STATE; case $GREY_ATTEMPT in 1) touch ckpt.pt; false;; 2) ln -s /etc 1.done; false;; esac";
    let said = home.runs(&format!("grey run --resume --retries 2 -- sh -c '{script}' 2>&1"));
    assert_has(&said, &["`$GREY_STATE/ckpt.pt` was not saved", "attempt 2: its state cannot be saved"]);
    assert_has(&home.runs("grey job rerun j1 --task t1 2>&1"), &["start from nothing"]);
}

#[test]
fn missing_directory_and_missing_value_are_refused() {
    let home = Home::new();
    for (each, said) in
        [("{files: 'typo/*'}", "there is no directory `typo`"), ("[{a: 1}, {b: 2}]", "only some items")]
    {
        home.writes("job.yaml", format!("version: 2\ntask: [{{each: {each}, command: [echo, '{{a}}']}}]"));
        assert_has(&home.fails("grey submit job.yaml"), &[said]);
    }
}

#[test]
fn results_of_one_run_are_no_items_of_the_next() {
    let home = Home::new();
    home.writes("p/a.csv", "1");
    home.writes(
        "p/job.yaml",
        "version: 2\ntask: [{each: {files: '**/*.csv'}, command: [cp, '{}', b.csv], outputs: [b.csv]}]",
    );
    for _ in 0..2 {
        assert_eq!(home.reads("cd p; grey submit job.yaml --wait --json --results r")["tasks"], 1);
    }
}

#[test]
fn rerun_of_a_job_without_a_name_replaces_no_file_of_another_item() {
    let home = Home::new();
    let script = format!("[ $GREY_ITEM = 1 -o -e {} ] && echo $GREY_ITEM > o", home.path("mended").display());
    home.writes_job(&format!(
        "[[task]]\nname = 'a'\neach = [1, 2]\noutputs = ['o']\ncommand = ['sh', '-c', '{script}']"
    ));
    home.fails("grey submit job.toml --wait --by-stage --results r");
    home.runs("touch mended; grey job rerun j1 --wait; grey job result --by-stage --results r");
    assert_eq!(home.runs("cat $(find r -name o) | sort"), "1\n2\n");
    assert_has(&home.runs("grey job proof --bundle b 2>&1"), &["grey job rerun j1 --all"]);
}
