//! `grey init`, and the defaults of a project.

use grey_testkit::author::Author;
use grey_testkit::require;

#[test]
fn run_works_as_a_shell_does_in_any_directory_of_the_project() {
    let user = Author::new();
    user.prints("echo top > a; echo below > sub/a; echo outside > ../b; grey run ls", "");
    user.says(
        0,
        "grey init; echo 'env = { A = 1, B = 2 }' >> grey-project.toml; grey init",
        "grey-project.toml exists",
    );
    user.prints("grey run -e B=3 printenv A B", "1\n3\n");
    user.prints(
        "cd sub; grey run --in ../../b sh -c 'cat a ../a b > c; echo new >> ../a'; cat c ../a",
        "below\ntop\noutside\ntop\nnew\n",
    );
    user.prints("cd sub; grey run --out d touch d e; ls", "a\nc\nd\n");
    user.prints("grey run --no-defaults ls; GREY_NO_DEFAULTS=1 grey run ls", "");
    user.prints("grey run --project sub sh -c 'cat a; touch f'; find . -name f", "below\n");
    user.says(2, "echo sub > .greyignore; cd sub; grey run ls", "the project leaves out `sub`");
}

#[test]
fn run_keeps_an_earlier_result_that_its_task_has_not_seen() {
    let user = Author::new();
    user.exits(0, "grey init; echo log > .gitignore; grey run sh -c 'echo 1 >> log'");
    user.exits(0, "grey run --ignored leave sh -c 'echo 2 >> log'");
    user.prints("cat grey-kept/1/replaced/log log", "1\n2\n");
    user.prints(
        "echo '!log' > .greyignore; grey run sh -c 'echo 3 >> log'; cat log; ls grey-kept",
        "2\n3\n1\n",
    );
}

#[test]
fn file_that_was_fetched_into_a_subdirectory_during_a_run_is_no_conflict() {
    Author::new().prints(
        "grey init; task=$(grey run --detach sh -c 'echo last > sub/model')
         grey run --no-defaults --out model --results sub sh -c 'echo early > model'
         grey attach $task; cat sub/model",
        "last\n",
    );
}

#[test]
fn map_finds_the_files_of_its_lines_from_a_subdirectory() {
    let user = Author::new();
    user.prints(
        "grey init; echo '*.big' > .gitignore; echo 1 > sub/a; echo 2 > a; echo 3 > sub/b.big; echo 4 > ../c",
        "",
    );
    user.prints(
        r"cd sub; printf 'a\n../a\nb.big\n../../c\n' | grey map cat {} ../a",
        "1\n2\n2\n2\n3\n2\n4\n2\n",
    );
}

#[test]
fn submit_and_verify_read_a_task_file_with_the_same_defaults() {
    let user = Author::new();
    user.prints(
        "grey init; echo 'env = { A = 1 }' >> grey-project.toml; cd sub; echo below > a
         grey run --print-task-file sh -c 'cat a; echo $A' | sed '1a results_by_stage = false' > job.toml
         echo '$*' > ../.greyignore
         cd ../..; grey submit app/sub/job.toml --wait --results out >&2; cat out/t1/stdout
         grey job proof j1 --bundle job.bundle --commands >&2",
        "below\n1\n",
    );
    let verify = "grey verify --strict ../job.bundle --task-file sub/job.toml --results ../out";
    user.says(0, verify, "The study is verified");
    user.says(1, &format!("{verify} --no-defaults"), "another value of `A`");
}

#[test]
fn defaults_cannot_ask_for_anything_outside_of_the_project() {
    let user = Author::new();
    user.prints("echo private > ../key; ln -s ../key linked.txt", "");
    for (top, default, said) in [
        ("tenant = 'a'", "", "`tenant`"),
        ("context = 'a'", "", "`context`"),
        ("notify = 'http://127.0.0.1:9'", "", "`notify`"),
        ("task = [{ command = ['true'] }]", "", "`task`"),
        ("", "secrets = ['A']", "use --secret or"),
        ("", "secret_files = ['A']", "--secret-file"),
        ("", "mounts = ['data']", "--mount"),
        ("", "network = 'host'", "the host's network"),
        ("", "workdir = '/'", "--workdir"),
        ("", "trees = { '/opt/a' = '..' }", "--tree"),
        ("", "inputs = ['../key']", "`defaults.inputs`"),
        ("", "env = ['HOME']", "a table of keys and values"),
        ("", "project = '..'", "their own directory"),
        ("", "environment = 'local'", "outside of the project"),
        ("", "environment = '../key'", "only files inside the project"),
        ("", "environment = 'linked.txt'", "only files inside the project"),
        ("", "image = 'linked.txt'", "only files inside the project"),
        ("", "image = 's3://bucket/a.tar'", "only files inside the project"),
    ] {
        user.write("grey-project.toml", &format!("version = 2\n{top}\n[defaults]\n{default}"));
        user.says(2, "grey run --print-task-file true", said);
    }
    user.says(2, "ln -sf ../key grey-project.toml; grey run --dry-run", "no symlink");
    user.says(2, "HOME=$PWD/sub grey init sub", "the directory of one project");
}

#[test]
fn symlinks_bring_files_from_elsewhere_only_if_the_user_says_so() {
    let user = Author::new();
    user.prints(
        "grey init; mkdir ../keys; echo private > ../keys/a; echo own > sub/a
         ln -s ../keys directory; ln -s ../keys/a file; ln -s sub/a inner",
        "",
    );
    let read = "sh -c 'cat inner file directory/a; true'";
    user.says(125, &format!("grey run {read}"), "file (a symlink to ../keys/a)");
    user.says(
        3,
        &format!("grey run --print-task-file {read} | grey submit -"),
        "directory (a symlink to ../keys)",
    );
    // Somebody else's repository can have such a rule.
    user.exits(125, &format!("printf '!file\\n!directory\\n' > .greyignore; grey run {read}"));
    user.prints(&format!("grey run --ignored leave {read}"), "own\n");
    user.prints(&format!("grey run --project . {read}"), "own\nprivate\nprivate\n");
    user.prints(
        &format!("grey init --send=file --send=directory; grey run {read}"),
        "own\nprivate\nprivate\n",
    );
}

#[test]
fn defaults_of_another_user_count_only_in_directories_of_that_user() {
    if !require("root") {
        return;
    }
    let user = Author::new();
    let ran = user.exits(0, "grey init; chown 65534 grey-project.toml; cd sub; grey run --dry-run");
    assert!(ran.text.is_empty() && ran.errors.contains("belongs to another user"), "{ran:?}");
    user.says(0, "chown 65534 . sub; cd sub; grey run --dry-run", "1 file(s)");
}

#[test]
fn missing_module_or_program_gets_a_hint_in_a_project_with_a_lock_file() {
    const HINT: &str = "without the packages of requirements.txt; --project .";
    let (user, import) =
        (Author::new(), "sh -c 'echo ModuleNotFoundError: No module named tiny >&2; exit 1'");
    assert!(!user.exits(1, &format!("grey run {import}")).errors.contains("grey init"));
    user.write("requirements.txt", "tiny\n");
    user.says(1, &format!("grey run {import}"), HINT);
    user.says(127, "grey run no-such-program", HINT);
    user.says(1, &format!("echo a | grey map {import}"), HINT);
    user.says(1, &format!("grey run --print-task-file {import} | grey submit - --wait"), HINT);
    assert!(!user.exits(1, "grey run false").errors.contains(HINT));
}
