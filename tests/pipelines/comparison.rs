//! `grey job compare`: the runs of several jobs in one table.

use grey_testkit::Home;
use grey_testkit::user::{User, assert_has};
use serde_json::{Value, json};

use super::flag_sweeps::author;

fn column(rows: &Value, name: &str) -> Value {
    rows.as_array().unwrap().iter().map(|row| row[name].clone()).collect()
}

#[test]
fn table_has_the_jobs_of_the_project_with_the_arguments_and_variables_that_differ() {
    let author = author();
    let run = |flags: &str, rate: u32| {
        format!("grey run -e SAME=1 -e API_TOKEN=s{rate} {flags} sh train.sh {rate} 1; rm metrics.json")
    };
    author.exits(0, &run("-e DEPTH=4 --name first", 9));
    author.exits(0, &format!("echo 8 >> rows.txt; {}", run("-e DEPTH=6", 3)));
    author.exits(0, "cd ..; grey run true");
    let commit = author.exits(0, "git rev-parse --short=7 HEAD").text;
    let commit = commit.trim();
    author.prints(
        "cd sub; grey job compare --sort loss --csv | cut -d, -f2-9",
        &format!(
            "job,name,commit,arg2,DEPTH,loss,data.rows,state\n\
             j2,,{commit}+,3,6,3,8,completed\n\
             j1,first,{commit},9,4,9,7,completed\n"
        ),
    );
    author.prints("grey job compare --name first --csv | cut -d, -f2", "job\nj1\n");
    author.prints("grey job compare --all-projects --sort job --csv | cut -d, -f2", "job\nj1\nj2\nj3\n");
    author.says(2, "grey job compare --sort los", "did you mean `loss`?");
}

#[test]
fn nan_missing_keys_and_unreadable_files_are_visible_and_sort_last() {
    let home = Home::new();
    home.writes(
        "fit.sh",
        r#"case $1 in
            nan) echo '{"loss": NaN}' ;;
            other) echo '{"auc": 0.5}' ;;
            long) printf '{"loss": 2, "pad": "%9000s"}' ;;
            huge) printf '{"loss": 0, "pad": "%2000000s"}' ;;
            broken) echo '{"loss": ' ;;
            many) seq 1100 | xargs touch; echo '{"loss": 1.5}' ;;
        esac > metrics.json"#,
    );
    home.runs("grey run --in fit.sh --each kind=nan,other,long,huge,broken,many sh fit.sh {kind}");
    let rows = home.reads("grey job compare j1 --sort loss --reverse --json");
    assert_eq!(column(&rows, "kind"), json!(["long", "many", "nan", "other", "huge", "broken"]));
    assert_eq!(column(&rows, "loss"), json!([2, 1.5, "NaN", null, null, null]));
    let text = home.runs("grey job compare j1 -o wide");
    assert_has(&text, &["NaN", "metrics.json has 2000022 bytes", "metrics.json is invalid"]);
}

#[test]
fn task_names_its_file_of_metrics_and_keeps_it() {
    let home = Home::new();
    let script = "'mkdir eval; echo auc: 0.75 > eval/scores.yaml; echo 3 > n.txt'";
    home.runs(&format!("grey run --out n.txt --metrics eval/scores.yaml sh -c {script}"));
    assert_eq!(home.reads("grey job compare --json")[0]["auc"], 0.75);
    assert_eq!(home.reads("grey job compare --metrics n.txt --json")[0]["n"], 3);
}

#[test]
fn long_output_shows_its_end_as_cut() {
    let home = Home::new();
    home.runs("grey run seq 5000");
    assert_eq!(home.reads("grey job compare --json")[0]["output"], "…5000");
    let table = home.runs("grey job result j1 --csv");
    assert_has(&table, &["\"…4981\n", "\n5000\""]);
}
