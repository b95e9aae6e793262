//! The commands that take an environment share one build.

use std::process::Stdio;

use grey_testkit::author::Author;
use grey_testkit::package_index::{PackageIndex, Wheel, uv};
use grey_testkit::{finish, kill, wait_until};

/// The states of the jobs that have built environments.
pub fn builds(user: &Author) -> Vec<String> {
    let list: grey_api::JobList = user.home.get("/v1/jobs").unwrap();
    list.jobs.into_iter().filter(|job| job.name.starts_with("environment")).map(|job| job.state).collect()
}

#[test]
fn commands_share_one_build_until_it_is_refreshed() {
    if uv().is_none() {
        return;
    }
    let index = PackageIndex::start();
    index.add(Wheel::new("tiny", "1.0").script("tiny", "tiny:main"));
    let user = Author { variables: index.variables(), ..Author::new() };
    user.write("requirements.txt", "tiny\n");
    user.write(
        "job.toml",
        "version = 2\ncache = 'always'\n[[task]]\nname = 'a'\nproject = '.'\ncommand = ['sh', '-c', 'tiny > version']",
    );
    // The output limit of a build has to fit.
    user.exits(0, "grey tenant quota default --max-storage 6GiB");
    user.says(0, "grey submit job.toml --check", "requirements.txt");
    user.says(0, "grey submit job.toml --dry-run", "the environment is not built yet");
    assert!(builds(&user).is_empty());

    user.says(0, "grey submit job.toml --wait --results ../out", "resolved tiny==1.0");
    user.says(0, "grey submit job.toml --dry-run --results ../out -o jsonl", r#""cached":1"#);
    let verify = "grey verify ../job.bundle --task-file job.toml --results ../out";
    user.exits(0, "grey job proof j2 --bundle ../job.bundle --commands");
    user.says(1, verify, "no hash covers tiny==1.0");
    user.says(0, &format!("{verify} --allow-partial"), "no hash covers tiny==1.0");

    index.add(Wheel::new("tiny", "2.0").script("tiny", "tiny:main"));
    user.prints(
        "grey init; cd sub; grey run --cpu 500m --memory 100MiB tiny; echo a | grey map tiny",
        "tiny 1.0\ntiny 1.0\n",
    );
    user.exits(0, "grey schedule create a job.toml --cron @yearly; grey schedule run a; grey job wait j5");
    user.says(0, "grey environment build --json", "environment_layers");
    user.exits(127, "grey run --environment none tiny");
    assert_eq!(builds(&user), ["completed"]);

    let colleague = "XDG_CACHE_HOME=$PWD/../other grey environment build --refresh-environment";
    user.says(0, colleague, "resolved tiny==2.0");
    assert_eq!(user.exits(0, "grey run -q tiny").errors, "");
    user.prints("grey run tiny; XDG_CACHE_HOME=$PWD/../new grey run tiny", "tiny 1.0\ntiny 2.0\n");
    assert_eq!(builds(&user).len(), 2);
}

#[test]
fn unpinned_versions_outlast_a_failed_refresh_and_another_build() {
    let Some(_) = uv() else { return };
    let index = PackageIndex::start();
    let user = Author { variables: index.variables(), ..Author::new() };
    let sources = [
        ("requirements.txt", "tiny\n"),
        ("script.py", "# /// script\n# dependencies = ['tiny']\n# ///\n"),
        ("pyproject.toml", "[project]\nname = 'app'\nversion = '1'\ndependencies = ['tiny']\n"),
    ];
    index.add(Wheel::new("tiny", "1.0").script("tiny", "tiny:main"));
    for (file, text) in sources {
        user.write(file, text);
        user.prints(&format!("grey run --environment {file} tiny"), "tiny 1.0\n");
    }

    index.add(Wheel::new("tiny", "2.0").script("tiny", "tiny:main"));
    for (file, _) in sources {
        // Another path for tools gives the build another key.
        let run = format!("GREY_BUILD_PATH=$GREY_BUILD_PATH:/opt grey run --environment {file} tiny");
        user.prints(&run, "tiny 1.0\n");
    }
    assert_eq!(builds(&user).len(), 6);

    user.prints("grey run --environment auto --refresh-environment tiny", "tiny 2.0\n");
    index.add_file("tiny", "tiny-3.0.tar.gz", b"damaged".to_vec());
    user.says(125, "grey run --environment auto --refresh-environment tiny", "was not built");
    user.prints("grey run --environment auto tiny", "tiny 2.0\n");
    assert_eq!(builds(&user).len(), 8);
}

#[test]
fn signal_cancels_a_build_and_submits_no_task() {
    let user = Author::new();
    user.write("requirements.txt", "");
    // The build stays in the queue.
    user.exits(0, "grey tenant quota default --max-concurrent 1; grey run --detach sleep 600");
    let mut command = user.command("exec \"$0\" run --environment auto true");
    let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    wait_until("the build is submitted", || !builds(&user).is_empty());
    kill(child.id().try_into().unwrap(), "INT");
    let ran = finish(child);
    assert!(ran.status == 130 && ran.errors.contains("no task was submitted"), "{ran:?}");
    assert_eq!(builds(&user), ["cancelled"]);
    user.prints("grey cancel t1 >&2; grey job list -o name", "j2\nj1\n");
}

#[test]
fn verify_refuses_a_task_that_ran_without_the_environment_of_its_task_file() {
    let user = Author::new();
    user.write("requirements.txt", "");
    user.write("job.toml", "version = 1\n[[task]]\ncommand = ['true']\n");
    user.exits(0, "grey submit job.toml --wait; grey job proof j1 --bundle ../job.bundle --commands");
    user.says(
        1,
        "echo 'environment = \"auto\"' >> job.toml; grey verify ../job.bundle --task-file job.toml",
        "environment",
    );
}

#[test]
fn wrong_environment_is_refused_before_a_cluster_starts() {
    let user = Author::new();
    user.says(2, "grey run --environment auto true", "there is no uv.lock");
    user.says(2, "grey run --environment A=1 true", "--env sets a variable");
    user.write("job.toml", "version = 2\n[[task]]\ncommand = ['true']\nenvironment = { A = 1 }");
    user.says(1, "grey submit job.toml --check", "`env` has the variables");
    assert!(!user.home.data().exists());
}
