//! Tables, grids, placeholders and `grey map`.

use grey_testkit::Home;
use grey_testkit::user::{User, assert_has};

#[test]
fn csv_gives_values_as_typed_to_words_and_variables() {
    let home = Home::new();
    home.writes(
        "params.csv",
        "\u{feff}lr;Sample Name\r\n0,10;\"a; $(touch x) \"\"b\"\"\"\r\n;\r\n007;{lr}\r\n",
    );
    home.writes_job(
        r#"[[task]]
        each = { csv = "params.csv" }
        command = ["sh", "-c", 'echo "$1|$2|$GREY_ITEM_LR"', "sh", "--lr={lr}", "{Sample Name}"]"#,
    );
    home.submits("");
    assert_eq!(home.runs("grey job logs j1"), "--lr=0,10|a; $(touch x) \"b\"|0,10\n--lr=007|{lr}|007\n");
    assert_has(&home.runs("grey task list --job j1"), &["lr=007 Sample Name={lr}"]);
}

#[test]
fn grid_makes_the_product_and_csv_joins_items_with_outcomes_and_outputs() {
    let home = Home::new();
    home.writes("run.sh", "echo \"=$1\"; echo \"$2\" > \"$GREY_OUT/score\"; [ \"$1 $2\" != '0.01 2' ]");
    home.writes_job(
        r#"[[task]]
        name = "fit"
        each = { grid = { lr = [0.10, 0.01], seed = "1..2" } }
        inputs = ["run.sh"]
        outputs = ["score"]
        command = ["sh", "run.sh", "{lr}", "{seed}"]"#,
    );
    home.fails("grey submit job.toml --wait --results results");
    let table = home.runs("grey job result j1 --csv | cut -d, -f1-8,11-");
    let expected = "task,name,index,lr,seed,state,outcome,exit_code,stdout,output\n\
        t1,fit,0,0.10,1,completed,exited,0,'=0.10,1\nt2,fit,1,0.10,2,completed,exited,0,'=0.10,2\n\
        t3,fit,2,0.01,1,completed,exited,0,'=0.01,1\nt4,fit,3,0.01,2,failed,exited,1,'=0.01,2\n";
    assert_eq!(table, expected);
    assert_eq!(home.reads("cat results/t2/result.json")["item"], r#"{"lr":"0.10","seed":"2"}"#);
}

#[test]
fn placeholder_in_script_is_refused_with_its_variable_and_other_arrays_keep_their_braces() {
    let home = Home::new();
    home.writes_job("[[task]]\neach = { grid = { lr = [1] } }\ncommand = ['python3', '-c', 'print({lr})']");
    assert_has(&home.fails("grey submit job.toml"), &["`{lr}` in a script", "\"$GREY_ITEM_LR\""]);
    assert_has(&home.fails("echo a | grey map -- sh -c 'eval {}'"), &["\"$GREY_ITEM\""]);
    home.writes_job("[[task]]\neach = [{ lr = 1 }]\ncommand = ['echo', '{}', '{lr}', '{.}']");
    home.submits("");
    assert_eq!(home.runs("grey job logs j1"), "{} {lr} {.}\n");
}

#[test]
fn map_sends_named_files_and_changes_no_original() {
    let home = Home::new();
    for name in ["a b.txt", "it's.txt", "sub/c.d.txt"] {
        home.writes(name, name);
    }
    home.runs("ls *.txt sub/* | grey map --results out -- gzip {}");
    assert_eq!(
        home.runs("cat *.txt sub/*; zcat out/*.gz out/sub/*.gz"),
        "a b.txtit's.txtsub/c.d.txt".repeat(2)
    );
    let words =
        home.runs("printf 'sub/c.d.txt\\r\\n\\r\\nno file\\r\\n' | grey map -- echo {.} {/} {//} {/.}");
    assert_eq!(words, "sub/c.d c.d.txt sub c.d\nno file no file . no file\n");
    assert_eq!(home.runs("printf 'a\\nb\\0c' | grey map --null -- echo x"), "x a\nb\nx c\n");
    home.runs("ls *.txt | grey map --results . -- sed -i s/txt/new/ {}");
    assert_eq!(home.runs("cat *.txt t*/*.txt"), "a b.txtit's.txta b.newit's.new");
    assert_has(&home.fails("grey map -- false < /dev/null"), &["no lines"]);
    assert_eq!(home.runs("grey map --allow-empty -- false < /dev/null"), "");
    assert_eq!(home.tries("seq 2 | grey map -- test {} = 1").status, 1);
}

#[test]
fn placeholder_without_a_column_is_refused_unless_it_is_doubled() {
    let home = Home::new();
    home.writes_job("[[task]]\neach = { csv = 'p.csv' }\ncommand = ['echo', '${other}', '{{x}}', '{rate}']");
    for (table, advice) in [("RATE\n1", "did you mean `{RATE}`"), ("speed\n1", "begin with `speed`")] {
        home.writes("p.csv", table);
        assert_has(&home.fails("grey submit job.toml"), &["`{rate}` is not a column", advice]);
    }
    home.writes("p.csv", "Plan for May\nrate\n1");
    home.submits("");
    assert_eq!(home.runs("grey job logs j1"), "${other} {x} 1\n");
}

#[test]
fn keys_of_json_lines_are_columns() {
    let home = Home::new();
    home.writes("p.jsonl", "{\"lr\": 0.1}\n{\"lr\": \"a b\"}\n");
    home.writes_job("[[task]]\neach = { lines = 'p.jsonl' }\ncommand = ['echo', '--lr={lr}']");
    home.submits("");
    assert_eq!(home.runs("grey job logs j1"), "--lr=0.1\n--lr=a b\n");
}

#[test]
fn inputs_items_and_outputs_match_the_files_that_bash_matches() {
    let home = Home::new();
    home.runs("mkdir d; touch d/a.csv d/x.csv d/é.csv d/b.json");
    for pattern in ["d/[^a].csv", "d/*.{csv,json}", "**/?.csv"] {
        home.writes(
            "job.toml",
            format!(
                "version = 2\n\
                 [[task]]\nname = 'in'\ninputs = ['{pattern}']\ncommand = ['sh', '-c', 'cp -r d $GREY_OUT']\noutputs = ['d']\n\
                 [[task]]\nname = 'each'\neach = {{ files = '{pattern}' }}\n\
                 command = ['sh', '-c', 'cp -r d $GREY_OUT']\noutputs = ['d']\n\
                 [[task]]\nname = 'out'\ninputs = ['d']\ncommand = ['sh', '-c', 'cp -r d $GREY_OUT']\noutputs = ['{pattern}']\n\
                 [[task]]\nname = 'optional'\ninputs = ['d']\ncommand = ['sh', '-c', 'cp -r d $GREY_OUT']\n\
                 optional_outputs = ['{pattern}']\n"
            ),
        );
        let expected =
            home.runs(&format!("LC_ALL=C.UTF-8 bash -O globstar -c 'ls {pattern}' | LC_ALL=C sort"));
        home.runs("grey submit job.toml --wait --results r");
        for stage in ["in", "each", "out", "optional"] {
            let found = home.runs(&format!("cd r/{stage}; find d -type f | LC_ALL=C sort"));
            assert_eq!(found, expected, "{pattern} in {stage}");
        }
        home.runs("rm -r r");
    }
    assert_has(&home.fails("grey run --out 'd/**.csv' true"), &["`**` must be a whole part"]);
}

#[test]
fn map_gives_no_file_as_an_option_and_warns_of_foreign_placeholders() {
    let home = Home::new();
    home.writes("-r", "b\na\n");
    assert_eq!(home.runs("echo ./-r | grey map -- sh -c 'sort $1 $GREY_ITEM' sh {}"), "a\na\nb\nb\n");
    assert_has(
        &home.runs("echo a | grey map -q -- true 'out-{#}' 2>&1"),
        &["`{#}` in `command` is not replaced"],
    );
}
