//! The variables of a shell that tasks get.

use grey_testkit::author::Author;

#[test]
fn command_gets_the_variables_that_matter_and_no_others() {
    let user = Author::new();
    user.write("sub/lib.py", "seed = os.environ['SEED']; os.environ['SSH_AUTH_SOCK']; os.environ['OUT']\n");
    let shell =
        "git init -q; export SEED=3 OTHER=1 SSH_AUTH_SOCK=/x TZ=Asia/Tokyo OUT=$PWD/sub/out TORCH_TOKEN=hush";
    let names = "| grep -E '^(SEED|OTHER|SSH_AUTH_SOCK|TZ|OUT|TORCH_TOKEN)=' | sed 's,=/.*/work/,=TASK/,'";
    user.prints(&format!("{shell}; grey run env {names}"), "OUT=TASK/sub/out\nSEED=3\nTZ=Asia/Tokyo\n");
    user.prints(
        &format!("{shell}; cd sub; grey run -e SEED=4 env {names}"),
        "OUT=TASK/sub/out\nSEED=4\nTZ=Asia/Tokyo\n",
    );
    user.prints(&format!("{shell}; grey run --no-defaults sh -c 'echo $OTHER'"), "1\n");
    user.prints(&format!("{shell}; printf '$TZ\\n$OUT\\n' > .greyignore; grey run env {names}"), "SEED=3\n");
}

#[test]
fn command_on_a_local_cluster_has_the_programs_and_the_home_of_its_shell() {
    let user = Author::new();
    let shell = "export HOME=$PWD/../home PATH=$PWD/../bin:$PATH";
    user.exits(0, "mkdir ../home ../bin; echo setting > ../home/.toolrc; echo 'cat ~/.toolrc' > ../bin/tool; chmod +x ../bin/tool");
    user.prints(&format!("{shell}; grey run tool"), "setting\n");
    user.exits(127, &format!("{shell}; grey run --cache tool"));
}

#[test]
fn declared_work_that_mentions_a_variable_of_the_shell_is_refused() {
    let user = Author::new();
    user.write("train.sh", "echo ${LR:-0.001}\n");
    user.write(
        "job.toml",
        "version = 2\n[[task]]\ninputs = 'train.sh'\ncommand = ['sh', '-c', 'sh train.sh']\n",
    );
    user.says(2, "LR=0.5 grey submit job.toml", "`train.sh` mentions LR");
    user.says(2, "LR=0.5 grey run --cache --in train.sh sh train.sh", "-e LR");
    user.prints("LR=0.5 grey run --cache -e LR --in train.sh sh train.sh", "0.5\n");
    user.prints("echo '$LR' > .greyignore; LR=0.5 grey run --cache --in train.sh sh train.sh", "0.001\n");
}

#[test]
fn declared_work_is_refused_for_a_script_that_another_one_starts() {
    let user = Author::new();
    user.write("sub/fit.js", "console.log(process.env.LR)\n");
    user.write("Makefile", "go:\n\tnode sub/fit.js\n");
    user.write("package.json", r#"{"scripts": {"go": "node sub/fit.js"}}"#);
    for command in ["make go", "npm run go", "node sub/fit"] {
        user.says(2, &format!("git init -q; LR=0.5 grey run --cache {command}"), "`sub/fit.js` mentions LR");
    }
}

#[test]
fn variables_of_the_shell_and_times_of_files_are_no_part_of_an_idempotency_key() {
    let user = Author::new();
    user.write("seed.sh", "echo $SEED\n");
    let run = "grey run --key once --in seed.sh sh seed.sh";
    user.prints(&format!("SEED=1 {run}; touch -d 2020-01-01 seed.sh; SEED=2 {run}"), "1\n1\n");
    user.says(125, &format!("echo : >> seed.sh; {run}"), "idempotency_conflict");
}

#[test]
fn credential_that_is_passed_by_name_stays_out_of_the_records() {
    let user = Author::new();
    user.prints("API_KEY=hush grey run -e API_KEY -e SORT_KEY=size sh -c 'echo ${#API_KEY}'", "4\n");
    let bundle = user.exits(0, "grey job proof j1 --bundle b --commands; zcat b").text;
    assert!(bundle.contains("SORT_KEY") && !bundle.contains("hush"), "{bundle}");
}

#[test]
fn env_file_gives_only_defaults() {
    let user = Author::new();
    user.write("a.env", "CUDA_VISIBLE_DEVICES=7\nOMP_NUM_THREADS=32\nLEVEL=1\n");
    let run = "grey run --env-file a.env";
    let print = "sh -c 'echo ${CUDA_VISIBLE_DEVICES:-none} $OMP_NUM_THREADS $LEVEL'";
    user.prints(&format!("{run} {print}; {run} --cpu 1 -e LEVEL=2 {print}"), "none 32 1\nnone 1 2\n");
    user.says(2, &format!("LEVEL=3 {run} {print}"), "this shell has another value");
    user.says(2, "echo 'A: 1' > bad.env; grey run --env-file bad.env true", "bad.env: line 1");
}
