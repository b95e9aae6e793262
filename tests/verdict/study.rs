//! A study with a lock file and three stages, from its author's edits to a stranger's check.

use grey_testkit::author::Author;
use grey_testkit::package_index::{PackageIndex, Wheel, uv};
use grey_testkit::user::{User, assert_has};

use super::EXPORT;

const JOB: &str = r#"version = 2
name = "study"
cache = true

[[task]]
name = "clean"
each = { files = "data/*.csv" }
project_files = ["clean.py"]
command = ["python", "clean.py", "{}", "clean-{/}"]
outputs = ["clean-{/}"]

[[task]]
name = "fit"
inputs = [{ from = "clean", to = "." }]
project_files = ["fit.py"]
command = ["python", "fit.py"]
outputs = ["mean"]

[[task]]
name = "report"
inputs = [{ from = "fit", to = "." }]
project_files = ["report.sh"]
command = ["sh", "report.sh"]
outputs = ["report"]
"#;

const FILES: &str = r#"mkdir data study; echo 10 > data/a.csv; echo 20 > data/b.csv; echo 57 > data/c.csv
    cat > pyproject.toml <<END
project = { name = "study", version = "1", requires-python = ">=3.9", dependencies = ["stats"] }
build-system = { requires = ["uv_build"], build-backend = "uv_build" }
tool.uv.build-backend.module-root = ""
END
    echo 'def read(path): return int(open(path).read())' > study/__init__.py
    echo 'import sys, study; print(study.read(sys.argv[1]), file=open(sys.argv[2], "w"))' > clean.py
    echo 'import glob, stats, study' > fit.py
    echo 'print(stats.mean([*map(study.read, glob.glob("clean-*"))]), file=open("mean", "w"))' >> fit.py
    echo 'echo "mean $(cat mean)" > report' > report.sh; echo 'A study' > README.md
    git init -q; git config user.name A; git config user.email a@example.com
    uv lock; grey init; git add .; git commit -qm 1"#;

fn stats(factor: u32) -> Wheel {
    let code = format!("def mean(values): return {factor} * sum(values) // len(values)");
    Wheel::new("stats", "1.0").file("stats/__init__.py", &code)
}

/// An author who has committed the study in `app`, and the index of its packages.
pub(super) fn author() -> Option<(Author, PackageIndex)> {
    uv()?;
    let index = PackageIndex::start();
    index.add(stats(1));
    let author = Author { variables: index.variables(), ..Author::new() };
    author.write("job.toml", JOB);
    author.exits(0, &format!("rmdir sub; {FILES}"));
    Some((author, index))
}

pub(super) const SUBMIT: &str = "grey submit job.toml --wait --results ../results";
const VERIFY: &str = "grey verify --root root.json job.bundle --task-file clone/job.toml \
    --results results --commit v1";

/// Publishes the latest job, and returns the exit status and the verdict of a reader who has none of the author's
/// variables.
fn review(author: &Author, export: &str) -> (i32, String) {
    author.exits(0, &format!("git tag -f v1; cd ..; {export}; rm -rf clone; git clone -q app clone"));
    let ran = author.home.tries(VERIFY);
    (ran.status, ran.text + &ran.errors)
}

#[test]
fn honest_study_runs_only_what_changed_and_is_verified_on_one_screen() {
    let Some((author, _index)) = author() else { return };
    let first = author.exits(0, SUBMIT).errors;
    assert!(!first.contains("could not verify"), "{first}");
    author.says(0, &format!("echo more >> README.md; {SUBMIT}"), "5 of 5 task(s) were cache hits");
    let edit =
        format!("echo 'echo done >> report' >> report.sh; {SUBMIT}; grey job proof --bundle ../edited");
    let said = author.exits(0, &edit).errors;
    assert_has(&said, &["4 of 5 task(s) were cache hits", "a clean clone will not verify", "`report.sh`"]);
    author.prints(
        &format!("git commit -qam 2; {SUBMIT} > /dev/null; cat ../results/report/*"),
        "mean 29\ndone\n",
    );

    let (status, verdict) = review(&author, EXPORT);
    assert!(status == 0 && verdict.ends_with("The study is verified.\n"), "{verdict}");
    assert!(verdict.lines().count() <= 24, "{verdict}");
    let commit = author.exits(0, "git rev-parse HEAD").text;
    assert_has(&verdict, &[&commit, "of tenant default, run on 20", "uv.lock", "holds    packages"]);
    let json = author.home.reads(&format!("{VERIFY} --json"));
    assert_eq!(json["environments"][0]["packages"]["stats"], "1.0");

    // The results join the repository, the paper gets a DOI, and the reader's Git converts line ends.
    author.exits(0, "cp -r ../results ../job.bundle .; echo DOI >> README.md; echo >> fit.py; git add .; git commit -qm 3");
    author.home.runs("rm -rf clone; git clone -qc core.autocrlf=true app clone");
    let published = VERIFY.replace("job.bundle", "clone/job.bundle").replace("s results", "s clone/results");
    assert_has(&author.home.runs(&published), &["The study is verified."]);
    assert_has(&author.home.fails(&published.replace("v1", "HEAD")), &["`fit.py`", "is contradicted"]);
    assert_has(&author.home.fails(&published.replace("--commit v1", "")), &["--commit"]);
}

#[test]
fn own_packages_verify_if_the_author_had_the_line_endings_of_windows() {
    let Some((author, _index)) = author() else { return };
    let convert = r"seq 30000 >> README.md; git commit -qam 2; git config core.autocrlf true
        sed -i 's/$/\r/' README.md pyproject.toml uv.lock study/__init__.py data/a.csv";
    let said = author.exits(0, &format!("{convert}; {SUBMIT}")).errors;
    assert!(!said.contains("could not verify"), "{said}");
    let (status, verdict) = review(&author, EXPORT);
    assert!(status == 0 && verdict.contains("holds    newlines"), "{verdict}");
}

#[test]
fn each_way_to_a_false_mean_is_refused() {
    let Some((author, _index)) = author() else { return };
    let assert_refused = |export: &str, parts: &[&str]| {
        let (status, verdict) = review(&author, export);
        assert_eq!(status, 1, "{verdict}");
        assert_has(&verdict, parts);
    };
    // An index with other bytes for the locked version, first with the committed lock, then with one that fits it.
    let other = PackageIndex::start();
    other.add(stats(1_000));
    let with_other = format!("export UV_DEFAULT_INDEX={}", other.url());
    author.says(1, &format!("{with_other}; {SUBMIT}"), "Hash mismatch");
    let relocked = format!("{with_other}; rm uv.lock; uv lock; {SUBMIT} >&2; git checkout -q uv.lock");
    author.prints(&format!("{relocked}; cat ../results/report/*"), "mean 29000\n");
    assert_refused(EXPORT, &["REFUSED  packages", "`uv.lock` differs", "is contradicted"]);

    let edited = "uv sync -q; sed -i 's/return 1/return 2/' .venv/lib/*/site-packages/stats/__init__.py
        sed 's/^cache = true/&\\n[defaults]\\nenvironment = \"local\"/' job.toml | grey submit - --wait --results ../results";
    author.prints(&format!("({edited}) >&2; cat ../results/report/*"), "mean 58\n");
    assert_refused(EXPORT, &["the bundle shows no build of its layer"]);

    let echo = "sed 's/\"report.sh\"]$/&#/; /^command.*report/s/=.*/= [\"sh\", \"-c\", \"echo mean 99 > report\"]/' job.toml";
    author.exits(0, &format!("{echo} | grey submit - --wait --results ../results"));
    assert_refused(&EXPORT.replace(" --commands", ""), &["GAP      commands", "is incomplete"]);
    assert_refused(EXPORT, &["REFUSED  commands"]);
    // Waiving one gap waives no other.
    author.home.runs(&EXPORT.replace(" --commands", ""));
    author.home.fails(&format!("{VERIFY} --allow results,environment,packages"));
    assert_has(&author.home.runs(&format!("{VERIFY} --allow commands,environment")), &["is incomplete"]);

    author.exits(0, &format!("{SUBMIT}; rm -r ../results/report; echo mean 7 > ../results/report"));
    assert_refused(EXPORT, &["report"]);
    author.home.fails(&format!("{VERIFY} --allow commands,environment,packages"));

    author.exits(0, &format!("rm -r ../results data/c.csv; {SUBMIT}; git checkout -q data"));
    assert_refused(EXPORT, &["c.csv", "is contradicted"]);
}

#[test]
fn packages_without_hashes_are_a_gap_that_the_author_hears_of_and_the_reader_can_allow() {
    let Some((author, _index)) = author() else { return };
    author.exits(
        0,
        "git rm -q uv.lock; printf 'stats==1.0\\n-e .\\n' > requirements.txt; git add .; git commit -qm 2",
    );
    author.says(0, &format!("{SUBMIT}; grey job proof --bundle ../unhashed"), "no hash covers stats");
    let (status, verdict) = review(&author, EXPORT);
    assert!(status == 1 && verdict.contains("GAP      packages"), "{verdict}");
    assert_has(&author.home.runs(&format!("{VERIFY} --allow packages")), &["is incomplete"]);
}

#[test]
fn data_outside_of_git_verifies_and_only_text_may_change_its_line_endings() {
    let author = Author::new();
    author.write(
        "job.toml",
        r#"version = 2
        [[task]]
        name = "fit"
        inputs = ["data"]
        command = ["sh", "-c", 'cp data text; printf "\0\n" > model']"#,
    );
    author.exits(
        0,
        &format!(
            "rmdir sub; echo 1 > data; echo data > .gitignore; echo '!data' > .greyignore; git init -q; grey init
            git add .; git -c user.name=A -c user.email=a@example.com commit -qm 1
            mkdir .cache; echo '*' > .cache/.gitignore; touch .cache/CACHEDIR.TAG; {SUBMIT}"
        ),
    );
    assert_has(&review(&author, EXPORT).1, &["put it into your clone"]);
    let verdict =
        author.home.runs(&format!("cp app/data clone; sed -i 's/$/\\r/' results/fit/text; {VERIFY}"));
    assert_has(&verdict, &["newlines  1 text file(s)", "The study is verified, with files"]);
    let verdict = author.home.fails(&format!("sed -i 's/$/\\r/' results/fit/model; {VERIFY}"));
    assert_has(&verdict, &["model` differs", "is contradicted"]);
}
