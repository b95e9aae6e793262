//! `grey job publish`, and a stranger's check of the directory that it writes.

use grey_testkit::author::Author;
use grey_testkit::user::{User, assert_has};

const SWEEP: &str = "grey run --cache --each rate=2,3 -e SCALE=10 sh train.sh {rate}";
const VERIFY: &str = "cd clone; grey verify ../study --root ../root.json";

fn author() -> Author {
    let author = Author::new();
    author.write("train.sh", r#"echo "{\"loss\": $(($1 * SCALE))}" > metrics.json"#);
    author.exits(
        0,
        "rmdir sub; git init -q; git config user.name A; git config user.email a@example.com
        git add .; git commit -qm 1",
    );
    author
}

/// Publishes the latest job, and makes the reader's clone.
fn publish(author: &Author) {
    author.exits(
        0,
        "grey job publish --out ../study; cd ..; grey cluster root > root.json; git clone -q app clone",
    );
}

#[test]
fn stranger_verifies_a_published_sweep_and_sees_its_metrics() {
    let author = author();
    author.exits(0, &SWEEP.replace("2,3", "3"));
    author.exits(0, SWEEP);
    publish(&author);
    author.exits(0, "grey down");
    let verdict = author.home.runs(VERIFY);
    assert_has(&verdict, &[r#"["sh", "train.sh", "{rate}"]"#, "loss", "The study is verified."]);
    let metrics = &author.home.reads(&format!("{VERIFY} --json"))["metrics"];
    assert_eq!([&metrics[0]["rate"], &metrics[0]["loss"], &metrics[1]["loss"]], [2, 20, 30]);
}

#[test]
fn any_change_to_a_publication_contradicts_it() {
    let author = author();
    author.exits(0, SWEEP);
    publish(&author);
    author.home.runs("mv study original");
    for change in [
        "sed -i s/20/2/ results/train/rate=2/metrics.json",
        "cp -r results/train/rate=2 results/train/rate=1",
        "sed -i s/10/11/ job.toml",
        // An author must not hide the worse run.
        "sed -i 's/\"2\", //' job.toml; rm -r results/train/rate=2",
    ] {
        author.home.runs(&format!("rm -rf study; cp -r original study; cd study; {change}"));
        assert_has(&author.home.fails(VERIFY), &["The study is contradicted"]);
    }
}

#[test]
fn root_and_commit_do_not_come_from_the_author() {
    let author = author();
    author.exits(0, SWEEP);
    publish(&author);
    author.home.runs("cp root.json study/; ln -s study/root.json link.json");
    for root in ["../study/root.json", "../link.json"] {
        let refusal = author.home.fails(&VERIFY.replace("../root.json", root));
        assert_has(&refusal, &["lies in the publication"]);
    }
    author
        .home
        .runs("cd clone; git checkout -q --orphan other; git -c user.name=B -c user.email=b@c commit -qm 2");
    assert_has(&author.home.fails(VERIFY), &["not in the history of your HEAD"]);
}

#[test]
fn study_is_published_only_once_its_files_are_committed() {
    let author = author();
    author.exits(0, &format!("echo '# new' >> train.sh; {SWEEP}"));
    author.says(1, "grey job publish --out ../study", "train.sh");
    assert!(!author.home.file("study").exists());
    author.exits(0, "git commit -qam 2");
    publish(&author);
    assert_has(&author.home.runs(VERIFY), &["The study is verified."]);
}

#[test]
fn credential_is_published_only_on_request() {
    let author = author();
    author.exits(0, &SWEEP.replace("-e SCALE", "-e HF_TOKEN=hush -e SCALE"));
    let ran = author.exits(1, "grey job publish --out ../study");
    assert_has(&ran.errors, &["--disclose HF_TOKEN"]);
    assert!(!(ran.text + &ran.errors).contains("hush") && !author.home.file("study").exists());
    author.exits(0, "grey job publish --out ../study --disclose HF_TOKEN");
    // A secret is no disclosed value.
    author.exits(0, &format!("export HF_TOKEN=hush; {}", SWEEP.replace("-e SCALE", "-e HF_TOKEN -e SCALE")));
    author.exits(0, "grey job publish --out ../second --allow secrets; ! grep -r hush ../second");
}

#[test]
fn publication_of_a_task_file_has_its_flags_and_may_join_the_repository() {
    let author = author();
    author.write("job.toml", "version = 2\n[[task]]\nproject = '.'\ncommand = 'sh train.sh 4'");
    author.exits(
        0,
        "git add .; git commit -qm 2; grey submit job.toml -e SCALE=2 --wait
        grey job publish --out paper/study; git add .; git commit -qm 3
        cd ..; grey cluster root > root.json; git clone -q app clone",
    );
    let verdict = author.home.runs(&VERIFY.replace("../study", "paper/study"));
    assert_has(&verdict, &["env.SCALE = \"2\"", "The study is verified."]);
}

#[test]
fn commands_in_the_readme_of_a_publication_give_its_results_again() {
    let author = author();
    author.exits(0, "export SCALE=10; grey run --each rate=2,3 sh train.sh {rate}");
    publish(&author);
    let readme = author.home.runs("cat study/README.md").replace("DIRECTORY", "../study");
    let again = readme.rsplit("```").nth(1).unwrap().strip_prefix("sh").unwrap();
    author.home.runs(&format!("cd clone; {again}"));
    assert_has(&author.home.runs(&format!("{VERIFY} --results mine")), &["The study is verified."]);
}
