//! The files that each stage and each item gets. A shell in a copy of the project is the oracle.

use grey_testkit::Home;
use grey_testkit::user::{User, assert_has};

const VERIFY: &str =
    "grey job proof --bundle ../b --commands; grey verify --strict ../b --task-file job.toml --results ../r";

/// A script for the shell and a task file with the same stages, each of which gets the files of all earlier ones.
fn write_stages(home: &Home, stages: &[(&str, &str)]) {
    let mut job = "version = 2\ncache = true\n[defaults]\nproject = '.'\n".to_owned();
    for (number, (script, output)) in stages.iter().enumerate() {
        let inputs =
            Vec::from_iter((0..number).map(|from| format!("{{ from = 's{from}', to = '.' }}"))).join(", ");
        job += &format!(
            "[[task]]\nname = 's{number}'\ninputs = [{inputs}]\ncommand = ['sh', '-ec', '{script}']\noutputs = ['{output}']\n"
        );
    }
    home.writes("p/job.toml", job);
    home.writes("all.sh", Vec::from_iter(stages.iter().map(|(script, _)| *script)).join("\n"));
}

#[test]
fn stage_gets_new_files_where_they_were_written_and_no_old_output() {
    let home = Home::new();
    let stages = [
        ("mkdir -p data/parts; split -l 1 data/raw data/parts/", "data/parts"),
        ("cat data/parts/* > data/all", "data/all"),
        ("(cat data/all data/raw; find data | sort) >> report", "report"),
    ];
    write_stages(&home, &stages);
    home.runs("mkdir p/data; seq 3 > p/data/raw; (cd p; sh ../all.sh); seq 7 8 > p/data/raw");
    home.runs("mkdir -p fresh/data; cp p/data/raw fresh/data; cd fresh; sh ../all.sh");
    home.runs("cd p; grey submit job.toml --wait --results ../r; cmp ../r/s2/report ../fresh/report");
    assert_has(&home.runs(&format!("cd p; {VERIFY}")), &["The study is verified"]);

    // A stage that looks at the old place fails, instead of reading the old file there.
    let elsewhere = "cd p; sed \"s/to = '.'/to = 'in'/g\" job.toml > old.toml; grey submit old.toml --wait";
    assert_has(&home.fails(elsewhere), &["No such file"]);
}

#[test]
fn source_that_an_output_matches_is_named_and_arrives_if_the_stage_names_it() {
    let home = Home::new();
    write_stages(&home, &[("echo new > x.csv", "*.csv"), ("cat *.csv > all", "all")]);
    let submit = "cd p; grey submit job.toml --wait --results ../r 2>&1";
    assert_has(
        &home.runs(&format!("echo source > p/a.csv; {submit}")),
        &["do not get the project's `a.csv`"],
    );
    home.runs(&format!("echo \"project_files = ['a.csv']\" >> p/job.toml; {submit}"));
    assert_eq!(home.runs("cat r/s1/all"), "source\nnew\n");
}

#[test]
fn two_sources_of_one_path_are_refused() {
    let home = Home::new();
    write_stages(&home, &[("echo 1 > a", "a"), ("echo 2 > a", "a"), ("cat a > b", "b")]);
    assert_has(&home.fails("cd p; grey submit job.toml --wait"), &["two inputs have the path `a`"]);
}

#[test]
fn ten_thousand_files_land_in_place_beside_those_of_the_project() {
    let home = Home::new();
    let stages = [
        ("seq 5000 | split -l 1 -a 4 - x; seq 5000 | split -l 1 -a 4 - data/x", "**/x????"),
        ("cat x???? data/* | cksum > sum", "sum"),
    ];
    write_stages(&home, &stages);
    home.runs("mkdir p/data; echo own > p/data/own; cp -r p fresh; cd fresh; sh ../all.sh");
    home.runs("cd p; grey submit job.toml --wait --results ../r; cmp ../r/s1/sum ../fresh/sum");
    home.runs(&format!("cd p; {VERIFY}"));
}

#[test]
fn project_files_limit_a_stage_and_are_advised_after_an_unrelated_edit() {
    let home = Home::new();
    write_stages(&home, &[("find . -type f | sort > $GREY_OUT/list", "list")]);
    home.runs("cd p; mkdir -p src/deep docs; touch src/deep/a docs/b params.yaml README");
    let submit = "cd p; grey submit job.toml --wait --results ../r 2>&1";
    home.runs(&format!("({submit}); echo 1 >> p/README; {submit}"));
    assert_has(&home.runs("grey task explain t2"), &["`README`", "`project_files`"]);

    home.runs(&format!("echo \"project_files = ['src', '*.yaml']\" >> p/job.toml; {submit}"));
    assert_eq!(home.runs("cat r/s0/list"), "./params.yaml\n./src/deep/a\n");
    assert_has(&home.runs(&format!("echo 2 >> p/README; {submit}")), &["1 of 1 task(s) were cache hits"]);
    home.runs(&format!("cd p; {VERIFY}"));
    assert_has(&home.fails(&format!("cd p; touch src/new; {VERIFY}")), &["src/new"]);
    assert_has(&home.fails(&format!("rm p/params.yaml; {submit}")), &["the project has no path `*.yaml`"]);
}

#[test]
fn each_row_of_a_sheet_sends_its_own_files() {
    let home = Home::new();
    home.writes(
        "p/job.toml",
        r#"version = 2
name = "sheet"
cache = true
[[task]]
name = "read"
each = { csv = "sheet.csv" }
inputs = ["{r1}", "extra/{id}_*.txt", "lib/*.{sh,awk}", "odd[1]"]
command = ["sh", "-c", '(find . -type f | sort; cat "$1") > "$GREY_OUT/$0"', "{id}", "{r1}"]
outputs = ["{id}"]
[[task]]
name = "again"
each = { after = "read" }
inputs = ["{r1}"]
command = ["cat", "{r1}"]
"#,
    );
    home.runs(
        "cd p; mkdir reads extra lib; printf 'id,r1\\na,reads/a 1\\nb,reads/b\\n' > sheet.csv; echo A > 'reads/a 1'
         echo B > reads/b; touch extra/a_1.txt extra/a_2.txt extra/b_1.txt lib/x.sh lib/y.py 'odd[1]' odd1",
    );
    let submit = "grey submit job.toml --wait --results ../r 2>&1";
    home.runs(&format!("cd p; {submit}; {VERIFY}"));
    assert_eq!(home.runs("cat r/read/b"), "./extra/b_1.txt\n./lib/x.sh\n./odd[1]\n./reads/b\nB\n");
    assert_eq!(home.runs("grey logs sheet/again"), "A\nB\n");

    home.runs("echo C > p/reads/b");
    assert_has(&home.fails(&format!("cd p; {VERIFY}")), &["reads/b"]);
    assert_has(&home.runs("cd p; grey submit job.toml --dry-run"), &["read   1       1"]);
    assert_has(&home.runs(&format!("cd p; {submit}")), &["2 of 4 task(s) were cache hits"]);
    home.runs("grey job rerun j1 --task t2 --wait; grey job result --results again; grep -rx B again");
    assert_has(&home.fails(&format!("cd p; rm reads/b; {submit}")), &["item 2", "reads/b"]);
}

#[test]
fn paths_as_people_write_them_work_or_get_a_message() {
    let home = Home::new();
    home.runs("mkdir in own; touch in/a.jpg in/b.png in/c.gif own/ref.fa; echo in/a.jpg > list; printf 'a,b\\n1,2,3\\n' > long.csv");
    for (keys, expected) in [
        ("each = { files = 'in/*.{jpg,png}' }", "2 file(s)"),
        ("inputs = ['~/ref.fa']", "ref.fa"),
        ("inputs = ['in/*.bmp']", "no file matches `in/*.bmp`"),
        ("each = { lines = 'list' }", "`in/a.jpg`, which its task does not get"),
        ("each = { csv = 'long.csv' }", "line 2 has 3 value(s)"),
        ("each = ['a']\noutputs = ['sorted/{/}']", "without the directory `sorted`"),
        ("env = { OUT = '$GREY_OUT/x' }", "replaces no variables"),
    ] {
        home.writes(
            "job.toml",
            format!(
                "version = 2\n[[task]]\nname = 'a'\ncommand = ['echo', 'sorted/{{/}}', '{{}}']\n{keys}\n"
            ),
        );
        let ran = home.tries("HOME=$PWD/own grey submit job.toml --dry-run");
        assert_has(&(ran.text + &ran.errors), &[expected]);
    }
}
