//! Data sets as their users meet them: `grey data`, the inputs of tasks, and verdicts.

use grey_testkit::author::Author;

const JOB: &str = r#"version = 2

[[task]]
name = "count"
command = ["sh", "-c", "cat data/raw/*.csv | wc -l > count.txt"]
outputs = ["count.txt"]
cache = "always"
"#;

const PROJECT: &str = "version = 2\ndata = { \"data/raw\" = \"rows\" }\n\n[defaults]\nproject = \".\"\n";

/// The author of a committed project, whose ignored `data/raw` is the data set `rows`.
fn author_with_data() -> Author {
    let author = Author::new();
    author.write("job.toml", JOB);
    author.write("grey-project.toml", PROJECT);
    author.write(".gitignore", "/data/\n");
    author.prints(
        "rmdir sub; mkdir -p data/raw; seq 3 > data/raw/a.csv; seq 200000 > data/raw/b.csv
         git init -q; git add .; git -c user.name=a -c user.email=a@b commit -qm start
         grey data add rows data/raw",
        "rows@1\n",
    );
    author
}

#[test]
fn data_add_makes_a_version_only_for_a_change_and_get_replaces_only_a_version() {
    let author = author_with_data();
    let again = author.exits(0, "grey data add rows data/raw");
    assert!(again.text == "rows@1\n" && !again.errors.contains("sent"), "{}", again.errors);
    // The large file is not sent again.
    let changed = author.exits(0, "seq 4 > data/raw/a.csv; grey data add rows data/raw");
    assert!(changed.text == "rows@2\n" && changed.errors.contains(" B\n"), "{}", changed.errors);
    author.prints("grey data list rows | cut -c 1-14", "NAME  VERSION \nrows  1       \nrows  2       \n");
    author.prints("grey data get rows@1 ../copy > /dev/null; cat ../copy/a.csv", "1\n2\n3\n");
    author.prints("grey data get rows ../copy > /dev/null; diff -r ../copy data/raw", "");
    author.prints("grey data get", "data/raw already has rows@2\n");
    author.says(1, "echo mine > ../copy/notes; grey data get rows@1 ../copy", "nothing was replaced");
    author.prints("cat ../copy/notes; ls -A .. ../copy | grep part || true", "mine\n");
    author.says(2, "grey data delete rows", "rows has 2 versions");
    author.prints("grey data delete rows@2; grey data add rows data/raw", "deleted rows@2\nrows@3\n");
    author.says(0, "grey data delete rows --all; grey audit list", "data.delete");
}

#[test]
fn colleague_without_the_files_gets_the_authors_cache_hit_and_results_leave_the_copy_alone() {
    let author = author_with_data();
    author.prints(
        "grey submit -q job.toml --wait --results ../r > /dev/null; cat ../r/count/count.txt",
        "200003\n",
    );
    author.says(0, "grey job status j1", "its data set is rows@1\n");
    author.says(
        0,
        "git clone -q . ../clone; cd ../clone; grey submit job.toml --dry-run",
        "count  1       0",
    );
    // An ignored file beside the copy does not reach a task unasked.
    author.says(3, "echo x > data/other.csv; grey submit job.toml", "data/other.csv");
    author.prints(
        "rm data/other.csv; grey run sh -c 'wc -l < data/raw/a.csv; rm -r data'; ls data/raw",
        "3\na.csv\nb.csv\n",
    );
    author.prints(
        "cd ../clone; grey run sh -c 'ls data/raw > seen'; cat seen; ls",
        "a.csv\nb.csv\ngrey-project.toml\njob.toml\nseen\n",
    );
    author.prints("mkdir data/out; grey run sh -c 'echo a > data/out/a'; cat data/out/a", "a\n");
    author.prints("cd ../clone; grey data get > /dev/null; ls data/raw", "a.csv\nb.csv\n");
}

#[test]
fn copy_that_differs_from_the_data_set_of_the_project_is_refused_until_it_is_settled() {
    let author = author_with_data();
    let count = "grey run sh -c 'wc -l < data/raw/a.csv'";
    author.prints(&format!("mkdir data/raw/__pycache__; touch data/raw/.DS_Store; {count}"), "3\n");
    author.says(
        125,
        &format!("rm -r data/raw/__pycache__ data/raw/.DS_Store; echo 4 >> data/raw/a.csv; {count}"),
        "data/raw differs from rows@1",
    );
    author.says(3, "grey submit job.toml", "`grey data add rows data/raw`");
    author.prints(&format!("grey data add rows data/raw; {count}"), "rows@2\n4\n");
    author.says(
        125,
        &format!("sed -i 's/\"rows\"/\"rows@1\"/' grey-project.toml; {count}"),
        "data/raw has rows@2 instead of rows@1",
    );
    author.prints(&format!("echo /data/ > .greyignore; {count}"), "3\n");
    author.prints(&format!("rm .greyignore; grey data get > /dev/null; {count}"), "3\n");
    author.prints(&format!("rm data/raw/*; touch data/raw/.DS_Store; {count}"), "3\n");
}

#[test]
fn files_of_a_file_manager_make_no_version_and_no_difference() {
    let author = author_with_data();
    let browse = |times: u8| format!("seq {times} | tee data/raw/.DS_Store > data/raw/desktop.ini");
    author.prints(&format!("{}; grey data add rows data/raw", browse(1)), "rows@1\n");
    author.prints("echo 4 >> data/raw/a.csv; grey data add rows data/raw", "rows@2\n");
    author.prints(&format!("{}; grey run ls -A data/raw", browse(2)), "a.csv\nb.csv\n");
    author.prints("grey data get", "data/raw already has rows@2\n");
    author.prints("grey data get rows@1 data/raw > /dev/null; wc -l < data/raw/a.csv", "3\n");

    // The result of a task keeps such files, and its copy is still that version.
    author.exits(
        0,
        "grey run --no-defaults --name unpack --out d sh -c 'mkdir d; echo a | tee d/a > d/Thumbs.db'
         grey data add unpacked --from j2/unpack d; grey data get unpacked ../copy",
    );
    author.prints(
        "grey data get unpacked ../copy; ls ../copy | sort -f",
        "../copy already has unpacked@1\na\nThumbs.db\n",
    );
}

#[test]
fn study_is_published_with_tracked_and_untracked_files_of_a_file_manager() {
    let author = author_with_data();
    author.write(
        "list.toml",
        "version = 2\n[[task]]\nname = 'list'\ninputs = ['s']\ncommand = 'ls -A s > o'\noutputs = ['o']",
    );
    author.says(
        0,
        "mkdir s; touch s/a s/._a .DS_Store; git add .; git -c user.name=a -c user.email=a@b commit -qm more
         touch s/.DS_Store desktop.ini; grey submit list.toml --wait; grey job publish j1 --out ../study",
        "The study is verified.",
    );
    author.prints("LC_ALL=C sort ../study/results/list/o", "._a\na\n");
    author.says(0, "touch ../study/results/list/._o; grey verify ../study", "The study is verified.");
}

#[test]
fn untracked_file_of_a_file_manager_is_compared_if_a_task_got_it() {
    let author = Author::new();
    author.write("job.toml", "version = 2\n[[task]]\ninputs = ['s']\ncommand = ['true']");
    // Such a file is sent while Git tracks it.
    author.exits(
        0,
        "mkdir s; touch s/a s/.DS_Store; git init -q; git add s; grey submit job.toml --wait
         grey job proof j1 --bundle ../b --commands; rm -rf .git",
    );
    let verify = "grey verify ../b --task-file job.toml --allow-partial";
    author.says(0, verify, "holds    inputs");
    author.says(1, &format!("echo x > s/.DS_Store; {verify}"), "`s/.DS_Store` differs");
}

#[test]
fn flag_gives_a_command_the_data_set_beside_its_work_tree() {
    let author = author_with_data();
    author.exits(
        0,
        "rm grey-project.toml; mkdir sub; echo w > sub/w.pt; grey data add w.pt sub/w.pt; rm -r data",
    );
    author.prints(
        "grey run --in data:rows --in data:w.pt=m/w sh -c 'ls job.toml rows; cat m/w'",
        "job.toml\n\nrows:\na.csv\nb.csv\nw\n",
    );
    author.prints("cd sub; echo a | grey map --in data:rows@1=in 'cat in/{}.csv w.pt'", "1\n2\n3\nw\n");
    author.says(0, "grey run --dry-run --in data:rows=in true", "in (data:rows)");
    author.says(
        0,
        "grey run --print-task-file --in data:rows@1=in true",
        "path = \"data:rows@1\"\nto = \"in\"",
    );
    author.prints("echo file > data:x; grey run --in ./data:x cat data:x", "file\n");
    for (status, flags, expected) in [
        (125, "--in data:rowz", "did you mean `rows`?"),
        (125, "--in data:rows@7", "its latest version is 1"),
        (125, "--in data:x", "`./data:x`"),
        (2, "--in data:rows@new", "write a number from 1"),
        (2, "--in data:rows=../up", "a path below the working directory"),
        (2, "--in data:rows=a --in data:w.pt=a/b", "would share `a`"),
    ] {
        author.says(status, &format!("grey run {flags} true"), expected);
    }
    author.says(2, "echo K=1 > sub/.env; grey data add more sub", "looks like a secret");
}

#[test]
fn result_becomes_the_same_version_as_its_files_and_outlasts_its_job() {
    let author = Author::new();
    // The second result has too many files for a list.
    for (job, files) in [("j1", 3), ("j2", 1_100)] {
        let script =
            format!("mkdir -p d/raw/empty; cd d/raw; seq {files} | split -l 1 -a 4; seq 200000 > big");
        author.exits(
            0,
            &format!(
                "grey run --name get --out d sh -c '{script}'; mkdir ../{job}; sh -c 'cd ../{job}; {script}'"
            ),
        );
        for (name, path) in [("all", ""), ("part", "d/raw"), ("one", "d/raw/xaaab")] {
            author.prints(
                &format!("grey data add {job}{name} --from {job}/get {path}"),
                &format!("{job}{name}@1\n"),
            );
            let local = author.exits(0, &format!("grey data add {job}{name} ../{job}/{path}"));
            assert!(local.errors.contains("no new one"), "{job} {name}: {}", local.errors);
        }
        author.says(1, &format!("grey data add x --from {job}/get d/row"), "did you mean `d/raw`?");
        author.exits(
            0,
            &format!(
                "grey job delete {job}; grey data get {job}all ../{job}-copy; diff -r ../{job} ../{job}-copy"
            ),
        );
    }
    author.says(1, "grey data add x --from j1", "is deleted");
    author.prints(
        "grey down; grey run --in data:j2part --in data:j2one sh -c 'ls j2part | wc -l; cat j2one'",
        "1102\n2\n",
    );
}

#[test]
fn data_set_counts_against_the_quota_of_its_tenant_and_a_schedule_outlasts_it() {
    let author = author_with_data();
    author.exits(0, "grey tenant create red --max-storage 2MiB --output-limit 64KiB");
    author.prints("grey data list -t red -o jsonl; grey data add -t red rows data/raw", "rows@1\n");
    author.says(3, "seq 2 200000 > other; grey data add -t red more other", "grey data delete");
    author.prints(
        "grey data delete -t red rows > /dev/null; grey data add -t red more other; rm other",
        "more@1\n",
    );
    author.exits(0, "grey schedule create nightly job.toml --cron @yearly; grey data delete rows");
    author.prints("grey schedule run nightly > /dev/null; grey job wait -q j1 --results ../r > /dev/null; find ../r -name count.txt | xargs cat", "200003\n");
}

#[test]
fn verdict_names_the_data_set_and_compares_the_readers_copy() {
    let author = author_with_data();
    let digest =
        author.exits(0, "grey data list -o wide | grep -o '[0-9a-f]\\{64\\}'").text.trim().to_owned();
    author.exits(
        0,
        "grey submit job.toml --wait --results ../r; grey job proof j1 --bundle ../b --commands; git clone -q . ../clone",
    );
    let verify =
        |flags: &str| format!("cd ../clone; grey verify ../b --task-file job.toml --results ../r {flags}");
    let gap = format!("The data set rows@1 with the digest {digest} was not compared");
    author.says(1, &verify(""), &gap);
    author.says(0, &verify("--allow data"), "The study is incomplete");
    author.says(0, &verify("--data rows=../app/data/raw"), "The study is verified.");
    author.says(2, &verify("--data row=../app/data/raw"), "did you mean `rows`?");
    author.says(
        1,
        &format!("mkdir -p ../clone/data/raw; touch ../clone/data/raw/.gitkeep; {}", verify("")),
        &gap,
    );
    author.says(
        0,
        "grey job publish j1 --out ../study; cat ../study/README.md",
        &format!("`rows@1`, with the digest `{digest}`"),
    );
    author.says(1, "cd ../clone; grey verify ../study", &gap);
    author.says(0, "cd ../clone; grey verify ../study --data rows=../app/data/raw", "The study is verified.");
    author.exits(0, "cd ../clone; grey data get; touch data/raw/.DS_Store");
    for flags in ["", "--commit HEAD"] {
        author.says(
            0,
            &verify(flags),
            &format!("tasks got your copy of rows@1 in data/raw, with the digest {digest}"),
        );
    }
    author.exits(0, "echo 4 >> ../clone/data/raw/a.csv");
    author.says(1, &verify("--allow-partial"), "`a.csv` is changed");
    author.says(
        1,
        &format!("sed -i 's,data/raw,data/new,' ../clone/grey-project.toml; {}", verify("")),
        "got nothing at `data/new`",
    );
}
