//! Projects, directories with more files than a request or a result lists, and the files that a task leaves behind.

use std::fs;
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::Path;

use grey_api::TaskResult;
use grey_testkit::RunsGrey;
use grey_testkit::{Home, Ran, wait_until};

/// More than a list has.
const MANY: usize = 1_500;

fn create(top: &Path, files: &[(&str, &str)]) {
    for (name, text) in files {
        fs::create_dir_all(top.join(name).parent().unwrap()).unwrap();
        fs::write(top.join(name), text).unwrap();
    }
}

fn run(home: &Home, options: &[&str], script: &str) -> Ran {
    let ran = home.grey(&[&["run", "--ignored=leave"], options, &["--", "sh", "-c", script]].concat());
    assert_eq!(ran.status, 0, "{ran:?}");
    ran
}

fn files_below(top: &Path) -> String {
    let found =
        std::process::Command::new("sh").args(["-c", "find . ! -type d | sort"]).current_dir(top).output();
    String::from_utf8(found.unwrap().stdout).unwrap().replace("./", "").replace('\n', " ")
}

#[test]
fn project_is_the_working_directory_and_results_are_its_new_and_changed_files() {
    let home = Home::new();
    let kept = [("a.txt", "a"), ("b.txt", "b"), ("log", "1"), ("src/same.py", "x"), (".gitignore", ".env\n")];
    create(&home.path("p"), &kept);
    create(&home.path("p"), &[(".env", "secret"), (".git/HEAD", "")]);
    let script = "ls -A | xargs; stat -c %.9Y a.txt log src/same.py | uniq | wc -l
        gzip a.txt; mv b.txt c.txt; printf 2 >log; mkdir -p model/empty; echo >model/w; echo >$GREY_OUT/o; echo >~/.cache";
    let ran = run(&home, &["--project", "p", "--results", "r", "--reproducible"], script);
    assert_eq!(ran.text, ".gitignore a.txt b.txt log src\n1\n");
    assert_eq!(files_below(&home.path("r")), "a.txt.gz c.txt log model/w o ");
    assert!(home.path("r/model/empty").is_dir());
    let time = |name: &str| home.path(name).metadata().unwrap().modified().unwrap();
    assert_eq!(time("r/a.txt.gz"), time("r/o"));

    let again = run(&home, &["--project", "p", "--in", "r/log"], "cat log; echo >metrics.json");
    assert!(again.text == "2" && again.errors.contains("`grey task result t2 --results DIR`"), "{again:?}");
    home.ok(&["task", "result", "t2", "--results", "later"]);
    assert_eq!(files_below(&home.path("later")), "metrics.json ");
    assert!(!run(&home, &["--project", "p"], "true").errors.contains("grey: sent"));
}

#[test]
fn output_pattern_falls_back_to_the_working_directory_and_can_be_optional() {
    let home = Home::new();
    create(&home.path(""), &[("in.csv", "1"), ("old.json", "1")]);
    let options =
        ["--in", "in.csv", "--in", "old.json", "--out", "*.json", "--out", "*.txt", "--results", "r"];
    let script = "echo >new.json; echo >beside.txt; echo >$GREY_OUT/chosen.txt";
    let ran = run(&home, &[&options[..], &["--optional-out", "core"]].concat(), script);
    assert_eq!(files_below(&home.path("r")), "chosen.txt new.json ");
    assert!(ran.status == 0 && !ran.errors.contains("beside.txt"), "{ran:?}");
    let unchanged = home.grey(&["run", "--in", "in.csv", "--out", "in.csv", "--", "true"]);
    assert!(unchanged.status == 125 && unchanged.errors.contains("has not changed"), "{unchanged:?}");
}

#[test]
fn many_files_pass_through_two_tasks_with_links_and_modes_and_their_proof_covers_each() {
    let home = Home::new();
    for number in 0..MANY {
        create(&home.path("set"), &[(&format!("d{}/f{number}", number % 7), &number.to_string())]);
    }
    fs::write(home.path("set/large"), vec![7; 1 << 20]).unwrap();
    fs::create_dir(home.path("set/empty")).unwrap();
    symlink("d1", home.path("set/link")).unwrap();
    let job = r#"version = 1
        [[task]]
        name = "first"
        inputs = ["set"]
        command = ["sh", "-c", "chmod +x set/large; ln -s /etc set/away; mv set $GREY_OUT"]
        outputs = ["set"]
        [[task]]
        inputs = [{ from = "first" }]
        command = ["mv", "first/set", "moved"]
        outputs = ["moved"]"#;
    fs::write(home.path("job.toml"), job).unwrap();
    let ran = home.grey(&["submit", "job.toml", "--wait", "--results", "r"]);
    // The result lacks the symlink that leads away.
    assert_eq!(ran.status, 1, "{ran:?}");
    let fetched = home.path("r/t2/out/moved");
    assert_eq!(files_below(&fetched), files_below(&home.path("set")));
    assert_eq!(fs::read_to_string(fetched.join("link/f8")).unwrap(), "8");
    assert!(fetched.join("empty").is_dir() && fetched.join("large").metadata().unwrap().mode() & 0o100 != 0);
    let first: TaskResult = home.get("/v1/tasks/t1/result").unwrap();
    assert!(first.files.is_empty() && first.message.contains("`set/away` is a symbolic link"), "{first:?}");
    assert_eq!(first.directory.unwrap().files, MANY as u64 + 2);

    let verified = || home.grey(&["verify", "r/t2/proof.json", "--results", "r/t2/out"]).status;
    assert_eq!(verified(), 0);
    fs::write(fetched.join("d1/f8"), "9").unwrap();
    assert_eq!(verified(), 1);
}

#[test]
fn content_of_directories_outlasts_sweeps_and_goes_with_its_job() {
    let home = Home::new();
    create(&home.path("p"), &[("count", &MANY.to_string())]);
    let script = "for n in $(seq $(cat count)); do echo output-$n >f$n; done";
    run(&home, &["--project", "p", "--results", "r"], script);
    run(&home, &["--out", "o"], "seq 5000 >o");
    let holders = |text: &str| {
        let mut grep = std::process::Command::new("grep");
        grep.args(["-rlax", text]).arg(home.data().join("blobs")).output().unwrap().stdout.len()
    };
    let packs = || {
        std::process::Command::new("grep")
            .args(["-rqa", "output-1500"])
            .arg(home.data().join("blobs"))
            .status()
    };
    // The removal of this job's output shows that a sweep has passed.
    assert!(holders("4999") > 0);
    home.ok(&["job", "delete", "j2"]);
    wait_until("a sweep has passed", || holders("4999") == 0);
    home.ok(&["task", "result", "t1", "--results", "later"]);
    assert_eq!(files_below(&home.path("later")), files_below(&home.path("r")));
    home.ok(&["job", "delete", "j1"]);
    wait_until("the packs are gone", || !packs().unwrap().success());
}

#[test]
fn results_are_never_written_through_a_link() {
    let home = Home::new();
    create(&home.path(""), &[("elsewhere/mine", "1"), ("r/.keep", "")]);
    symlink("../elsewhere", home.path("r/d")).unwrap();
    let ran = home.grey(&["run", "--out", "d", "--results", "r", "--", "sh", "-c", "mkdir d; echo >d/mine"]);
    assert!(ran.status != 0 && ran.errors.contains("never written through"), "{ran:?}");
    assert_eq!(fs::read_to_string(home.path("elsewhere/mine")).unwrap(), "1");
}

#[test]
fn interrupted_upload_continues_with_its_next_part() {
    let home = Home::new();
    run(&home, &[], "true");
    let content = "0123456789abcdef".repeat(5 << 20);
    fs::write(home.path("large"), &content).unwrap();
    let digest = grey_proof::Digest::of(content.as_bytes());
    let part = |offset: usize, text: &str| {
        let path = format!("/v1/blobs?digest={digest}&size_bytes={}&offset={offset}", content.len());
        home.post::<grey_api::BlobCreated>(&path, "application/octet-stream", text.to_owned(), None)
            .unwrap()
            .size_bytes
    };
    assert_eq!(part(0, &content[..70 << 20]), 70 << 20);
    assert_eq!(part(5, "misplaced"), 70 << 20);
    let ran = run(&home, &["--in", "large"], "tail -c 16 large");
    assert!(ran.text == "0123456789abcdef" && ran.errors.contains("sent 1 file(s), 10 MiB"), "{ran:?}");
}

#[test]
fn task_gets_more_files_from_an_array_than_are_listed_one_by_one() {
    let home = Home::new();
    let job = r#"version = 1
        [[task]]
        name = "a"
        count = 9
        outputs = ["**"]
        command = ["sh", "-c", "mkdir $GREY_INDEX empty; cd $GREY_INDEX; seq 1000 | split -l 1 -a 3; seq 9000 > large"]
        [[task]]
        inputs = [{ from = "a", to = "in/all" }]
        command = ["sh", "-c", "test -d in/all/empty && find in -type f | wc -l && cat in/all/*/* | wc -l"]"#;
    std::fs::write(home.path("job.toml"), job).unwrap();
    let ran = home.grey(&["submit", "--wait", "job.toml"]);
    assert_eq!(home.grey(&["task", "logs", "t10"]).text, "9009\n90000\n", "{ran:?}");
}
