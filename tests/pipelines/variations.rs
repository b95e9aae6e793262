//! The flags of `grey submit` and `grey job rerun` that change a job, or run some of its stages.

use grey_testkit::Home;
use grey_testkit::user::{User, assert_has};

/// Each stage adds a line with its name and its variables to the file of the one before.
fn pipeline() -> Home {
    let home = Home::new();
    let mut job = "version = 2\n[defaults]\nmemory = '64MiB'\nenv = { A = 'a', B = 'b' }\n".to_owned();
    let mut inputs = String::new();
    for stage in ["data", "fit", "plot"] {
        job += &format!("[[task]]\nname = '{stage}'\ninputs = [{inputs}]\noutputs = ['{stage}.txt']\n");
        job += &format!("command = 'cat *.txt > .old; echo {stage} $A $B | cat .old - > {stage}.txt'\n");
        inputs = format!("{{ from = '{stage}', to = '.' }}");
    }
    home.writes("job.toml", job);
    home
}

fn names(home: &Home, job: &str) -> Vec<String> {
    home.tasks(job).iter().map(|task| task["name"].as_str().unwrap().to_owned()).collect()
}

#[test]
fn flags_of_submit_replace_the_values_of_each_task() {
    let home = pipeline();
    home.runs("grey submit job.toml -e B=2 --memory 128MiB --wait --results out");
    assert_eq!(home.runs("cat out/plot/*"), "data a 2\nfit a 2\nplot a 2\n");
    assert_eq!(home.reads("grey task status t2 --json")["resources"]["memory_bytes"], 128 << 20);
}

#[test]
fn submit_runs_up_to_a_stage_and_then_from_the_next_on() {
    let home = pipeline();
    assert_has(&home.fails("grey submit job.toml --from fit"), &["has completed `data`"]);
    home.runs("grey submit job.toml --until data --wait --results out");
    assert_eq!(names(&home, "j1"), ["data"]);
    home.runs("grey submit job.toml --from fit -e A=1 --wait --results out");
    assert_eq!(names(&home, "j2"), ["fit", "plot"]);
    assert_eq!(home.runs("cat out/data/* out/plot/*"), "data a b\ndata a b\nfit 1 b\nplot 1 b\n");
    assert_has(&home.fails("grey submit job.toml --until plots"), &["did you mean `plot`?"]);
}

#[test]
fn stage_has_the_same_cached_result_in_a_part_of_its_pipeline() {
    let home = pipeline();
    home.submits("--cache");
    assert_eq!(home.submits("--cache --from fit")["cached"], 2);
    assert_eq!(home.submits("--cache --until fit")["cached"], 2);
}

#[test]
fn rerun_takes_other_values_from_a_stage_on() {
    let home = pipeline();
    home.runs("grey submit job.toml --wait --results out");
    home.runs("grey job rerun j1 --from fit -e B=2 --memory 128MiB --wait --results out");
    assert_eq!(names(&home, "j2"), ["fit", "plot"]);
    assert_eq!(home.reads("grey task status t4 --json")["resources"]["memory_bytes"], 128 << 20);
    assert_eq!(home.runs("cat out/data/* out/plot/*"), "data a b\ndata a b\nfit a 2\nplot a 2\n");
    home.runs("grey job rerun j1 --until fit --wait");
    assert_eq!(names(&home, "j3"), ["data", "fit"]);
}

#[test]
fn rerun_uses_refreshes_or_leaves_the_cache() {
    let home = pipeline();
    home.submits("--cache");
    for (flags, cached) in [("", 3), ("--cache=refresh", 0), ("--cache=off", 0), ("-e A=1", 0), ("-e A=1", 3)]
    {
        let job = home.reads(&format!("grey job rerun j1 --all {flags} --wait --json"));
        assert_eq!(job["cached"].as_u64().unwrap_or(0), cached, "{flags}");
    }
}
