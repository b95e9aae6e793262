//! An environment is stored in parts, and a change costs only the packages that it concerns.

use grey_testkit::author::Author;
use grey_testkit::package_index::{PackageIndex, Wheel, uv};

/// Prints the names of all files of the packages, and the content of those in `space`.
const FILES: &str =
    "sh -c 'cd $GREY_ENVIRONMENT; find bin lib | sort; grep -r . lib/*/site-packages/space --include=*.py'";
const MANIFEST: &str =
    "[project]\nname = 'app'\nversion = '1'\nrequires-python = '>=3.9'\ndependencies = []\n";

/// A user in a Git work tree. The packages `one`, `two` and `three` share a namespace.
fn user() -> Option<(Author, PackageIndex)> {
    uv()?;
    let index = PackageIndex::start();
    for name in ["one", "two", "three"] {
        for version in ["1.0", "2.0"] {
            let wheel = Wheel::new(name, version).script(name, &format!("{name}:main"));
            index.add(wheel.file("space/__init__.py", "").file(&format!("space/{name}.py"), version));
        }
    }
    let user = Author { variables: index.variables(), ..Author::new() };
    user.exits(0, "git init -q");
    Some((user, index))
}

fn environments(user: &Author) -> Vec<grey_api::StoredEnvironment> {
    let list: grey_api::EnvironmentList = user.home.get("/v1/tenants/default/environments").unwrap();
    list.environments
}

#[test]
fn change_downloads_only_its_package_and_gives_the_layer_of_a_new_build() {
    for is_locked in [true, false] {
        let Some((user, _index)) = user() else { return };
        let steps =
            [("one==1.0 two==1.0", 2), ("one==1.0 two==1.0 three==1.0", 1), ("two==2.0 three==1.0", 1)];
        for (number, (packages, installed)) in steps.into_iter().enumerate() {
            if is_locked {
                user.write("pyproject.toml", MANIFEST);
                user.exits(0, &format!("uv add -q --no-sync {packages}"));
            } else {
                user.write("requirements.txt", &packages.replace(' ', "\n"));
            }
            let log = user.exits(0, &format!("grey run two; grey logs t{} 2>&1", 2 * number + 1)).text;
            assert!(log.contains(&format!("Prepared {installed} package")), "{packages}: {log}");
        }
        user.prints("grey run sh -c 'two; three; command -v one || true'", "two 2.0\nthree 1.0\n");
        let files = user.exits(0, &format!("grey run {FILES}")).text;
        assert!(files.contains("space/__init__.py") && !files.contains("space/one"), "{files}");

        // Another cluster has no earlier build, and no unpacked files.
        let other = "export XDG_DATA_HOME=$PWD/../other GREY_DATA=$PWD/../other";
        let anew = user.exits(0, &format!("{other}; grey run {FILES}; grey down -q; chmod -R u+w ../other"));
        assert_eq!(anew.text, files);
        user.exits(0, "grey environment build --refresh-environment");
        assert_eq!(environments(&user).len(), 3);
    }
}

#[test]
fn package_that_overwrites_a_file_of_another_is_installed_with_it() {
    let Some((user, index)) = user() else { return };
    index.add(Wheel::new("rival", "1.0").file("space/one.py", "rival"));
    user.write("requirements.txt", "one==1.0\n");
    user.exits(0, "grey run true; echo rival >> requirements.txt; grey run one");
    user.says(0, "grey logs t3", "two packages have the file");
    user.exits(0, "for _ in 1 2 3; do grey environment build --refresh-environment || exit; done");
    assert_eq!(environments(&user).len(), 2);
    user.write("requirements.txt", "one==1.0\ntwo\n");
    user.prints("grey run sh -c 'cat $GREY_ENVIRONMENT/lib/*/site-packages/space/one.py'", "1.0");
}

#[test]
fn same_version_from_another_file_is_installed_again() {
    let Some((user, _index)) = user() else { return };
    let script = "sh -c 'cat $GREY_ENVIRONMENT/lib/*/site-packages/space/one.py'";
    let wheel = Wheel::new("one", "1.0").file("space/one.py", "local").bytes();
    std::fs::write(user.exits(0, "pwd").text.trim().to_owned() + "/one-1.0-py3-none-any.whl", wheel).unwrap();
    user.write("requirements.txt", "./one-1.0-py3-none-any.whl\n");
    user.prints(&format!("grey run {script}"), "local");
    user.write("requirements.txt", "one==1.0\n");
    user.prints(&format!("grey run {script}"), "1.0");
}

#[test]
fn pruning_keeps_the_parts_that_another_environment_has() {
    let Some((user, _index)) = user() else { return };
    user.write("requirements.txt", "one==1.0\n");
    user.exits(0, "grey run one");
    let first = environments(&user).remove(0).id;
    user.exits(0, "echo two==1.0 >> requirements.txt; grey run two");
    user.exits(0, &format!("grey environment prune {first}"));
    user.prints("grey run one", "one 1.0\n");
    user.exits(0, "grey environment prune");
    user.prints("echo three==1.0 >> requirements.txt; grey run sh -c 'one; three'", "one 1.0\nthree 1.0\n");
}

#[test]
fn declared_work_takes_no_package_from_an_earlier_build() {
    let Some((user, _index)) = user() else { return };
    user.write("pyproject.toml", MANIFEST);
    user.write("job.toml", "version = 2\n[[task]]\ncommand = ['two']\nenvironment = 'auto'\n");
    user.exits(0, "uv add -q --no-sync one; grey run one; uv add -q --no-sync two; grey run two");
    user.exits(0, "grey submit job.toml --wait; grey job proof j6 --bundle ../job.bundle --commands");
    let verdict = user.exits(0, "grey verify ../job.bundle --task-file job.toml --allow-partial");
    assert!(!format!("{verdict:?}").contains("its build"), "{verdict:?}");
}
