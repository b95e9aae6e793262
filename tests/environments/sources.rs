//! The packages of a task follow the environment that works in its user's shell.

use grey_testkit::author::Author;
use grey_testkit::package_index::{PackageIndex, Wheel, uv};

use super::commands::builds;

const LIST: &str = "python -c \"import importlib.metadata as m; print(*sorted(d.name + d.version for d in m.distributions()))\"";
const MANIFEST: &str =
    "[project]\nname = 'app'\nversion = '1'\nrequires-python = '>=3.9'\ndependencies = ['tiny']\n";

/// A user in a Git work tree. The index has the versions 1.0 to 3.0 of `tiny`, `tester` and `docs`.
fn user() -> Option<(Author, PackageIndex)> {
    uv()?;
    let index = PackageIndex::start();
    for name in ["tiny", "tester", "docs"] {
        for version in ["1.0", "2.0", "3.0"] {
            index.add(Wheel::new(name, version).script(name, &format!("{name}:main")));
        }
    }
    let user = Author { variables: index.variables(), ..Author::new() };
    user.exits(0, "git init -q");
    Some((user, index))
}

#[test]
fn installed_version_settles_a_requirement_until_that_excludes_it() {
    for (file, text) in [("requirements.txt", "tiny\n"), ("pyproject.toml", MANIFEST)] {
        let Some((user, _index)) = user() else { return };
        user.write(file, text);
        let ran = user.exits(0, "uv venv -q; uv pip install -q tiny==1.0; grey run -q tiny");
        assert_eq!((ran.text.as_str(), ran.errors.as_str()), ("tiny 1.0\n", ""), "{file}");
        user.prints("uv pip install -q docs; grey run tiny", "tiny 1.0\n");
        assert_eq!(builds(&user).len(), 1, "{file}");
        user.prints("uv pip install -q tiny==2.0; grey run tiny", "tiny 2.0\n");
        user.write(file, &text.replace("tiny", "tiny>2"));
        user.says(0, "grey run -q true", "resolved tiny==3.0");
    }
}

#[test]
fn constraints_of_the_user_reach_the_build() {
    for (file, text) in [("requirements.txt", "tiny\n"), ("pyproject.toml", MANIFEST)] {
        let Some((user, _index)) = user() else { return };
        user.write(file, text);
        user.exits(
            0,
            "echo 'tiny<2' > ../low.txt; printf '[install]\\nconstraint = ../low.txt' > ../pip.conf",
        );
        user.prints("PIP_CONFIG_FILE=../pip.conf grey run tiny; grey run tiny", "tiny 1.0\ntiny 3.0\n");
    }
}

#[test]
fn command_gets_the_source_and_the_optional_packages_that_are_installed() {
    let Some((user, _index)) = user() else { return };
    let optional = "optional-dependencies = { test = ['tester'], docs = ['docs'] }\n";
    user.write("pyproject.toml", &format!("{MANIFEST}{optional}"));
    user.exits(
        0,
        "uv sync -q --extra test; echo 'tiny==1.0' > requirements.txt; echo docs > requirements-dev.txt",
    );
    user.prints(&format!("grey run {LIST}"), "tester3.0 tiny3.0\n");
    user.prints("grey run uv run --extra docs docs", "docs 3.0\n");
    // Declared work follows only from its description.
    user.prints(&format!("grey run --cache {LIST}"), "tiny3.0\n");

    user.exits(0, "rm -r .venv; uv venv -q; uv pip install -q -r requirements.txt docs==2.0 tester");
    user.exits(0, "mkdir requirements; echo tester > requirements/docs.txt");
    user.prints(&format!("grey run {LIST}"), "docs2.0 tiny1.0\n");
    user.says(1, "grey run python -c 'import tester'", "the task lacks `tester`, which your shell has as /");
    user.says(
        127,
        ". .venv/bin/activate; grey run --env PATH=/usr/bin:/bin sh -c tester",
        "--environment local",
    );
}

#[test]
fn project_without_a_source_uses_the_environment_in_place_or_asks_for_a_copy() {
    let Some((user, _index)) = user() else { return };
    user.exits(0, "uv venv -q; uv pip install -q tiny==1.0");
    user.prints("grey run sh -c '. .venv/bin/activate; tiny'", "tiny 1.0\n");
    // A task at this level sees as little of this machine as one on another cluster.
    let isolated = ". .venv/bin/activate; grey run --dry-run --network none tiny";
    assert!(!user.exits(0, isolated).errors.contains("the environment comes from"));
    user.says(0, &format!("grey init --send=@environment; {isolated}"), "the environment comes from");
    assert!(builds(&user).is_empty());
}

#[test]
fn new_version_of_the_project_builds_nothing() {
    let Some((user, _index)) = user() else { return };
    user.write("pyproject.toml", MANIFEST);
    user.prints(
        "uv lock -q; grey run tiny; uv version -q --no-sync 2 >&2; grey run tiny",
        "tiny 3.0\ntiny 3.0\n",
    );
    assert_eq!(builds(&user).len(), 1);
}

#[test]
fn lock_has_the_versions_of_the_build_and_closes_the_gap_of_a_study() {
    for (file, text, lock) in
        [("requirements.txt", "tiny\n", "pylock.toml"), ("pyproject.toml", MANIFEST, "uv.lock")]
    {
        let Some((user, _index)) = user() else { return };
        user.write(file, text);
        user.says(
            0,
            "uv venv -q; uv pip install -q tiny==2.0; grey environment lock",
            &format!("wrote {lock}"),
        );
        user.says(2, "grey environment lock", "locked already");
        let task =
            "name = 'a'\nproject = '.'\ncommand = ['sh', '-c', 'tiny > version']\noutputs = ['version']";
        user.write("job.toml", &format!("version = 2\n[[task]]\n{task}"));
        let submit =
            "rm -r .venv .git; grey submit job.toml --wait --results ../out >&2; cat ../out/a/version";
        user.prints(submit, "tiny 2.0\n");
        user.exits(0, "grey job proof j3 --bundle ../job.bundle --commands");
        user.says(0, "grey verify -v ../job.bundle --task-file job.toml --results ../out", "by their hashes");
    }
}

#[test]
fn inactive_venv_settles_the_versions_and_a_stale_lock_file_is_named() {
    let Some((user, _index)) = user() else { return };
    user.write("requirements.txt", "tiny\n");
    user.exits(0, "uv venv -q venv; uv pip install -q --python venv tiny==1.0");
    user.prints("grey run venv/bin/tiny", "tiny 1.0\n");
    user.exits(0, "grey environment lock; echo docs >> requirements.txt");
    user.says(0, "grey run -q true", "pylock.toml lacks docs of requirements.txt");
}
