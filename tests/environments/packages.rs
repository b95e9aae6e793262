//! The packages of an environment, built by the real uv from an index on the loopback interface.

use std::fs;

use grey_testkit::RunsGrey;
use grey_testkit::author::Author;
use grey_testkit::package_index::{PackageIndex, Wheel, uv};
use grey_testkit::{Home, Ran};

const LIST: &str =
    "import importlib.metadata as m; print(*sorted(d.name + d.version for d in m.distributions()))";

fn write(home: &Home, name: &str, content: impl AsRef<[u8]>) {
    let path = home.path("app").join(name);
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, content).unwrap();
}

fn run(home: &Home, index: &PackageIndex, arguments: &[&str]) -> Ran {
    let mut command = home.command(&["run", "--environment", "auto"]);
    Ran::of(command.args(arguments).current_dir(home.path("app")).envs(index.variables()).output().unwrap())
}

#[test]
fn stale_lock_file_gives_the_packages_of_uv_run_with_a_warning() {
    let Some(_) = uv() else { return };
    let (home, index) = (Home::new(), PackageIndex::start());
    for name in ["kept", "removed", "added", "tester", "fast", "docs"] {
        index.add(Wheel::new(name, "1.0"));
    }
    let manifest = "[project]\nname = 'app'\nversion = '1'\nrequires-python = '>=3.9'\n\
        dependencies = ['kept', 'removed']\noptional-dependencies.fast = ['fast']\n\
        [dependency-groups]\ndev = ['tester']\ndocs = ['docs']\n";
    write(&home, "pyproject.toml", manifest);
    index.lock(&home.path("app"));
    index.add(Wheel::new("kept", "2.0").script("kept", "kept:main"));
    write(&home, "pyproject.toml", manifest.replace("removed", "added"));

    let ran = run(&home, &index, &["--extra", "fast", "--", "python", "-c", LIST]);
    assert_eq!(ran.text, "added1.0 fast1.0 kept1.0 tester1.0\n", "{}", ran.errors);
    assert!(
        ran.errors.contains("uv.lock is out of date") && ran.errors.contains("added==1.0"),
        "{}",
        ran.errors
    );

    // Python reads nothing of the worker, and compiles nothing.
    let script = "import os, sys\n\
        sys.addaudithook(lambda event, what: event == 'compile' and str(what[1]).endswith('.py') and print(what[1]))\n\
        import kept, json, math\n\
        maps = [line.split()[-1] for line in open('/proc/self/maps') if 'python' in line]\n\
        print([path for path in maps + [json.__file__] if not path.startswith(sys.prefix)])";
    let own = run(&home, &index, &["--extra", "fast", "--", "python", "-c", script]);
    assert_eq!(own.text, "[]\n", "{}", own.errors);
    assert_eq!(ran.text, index.uv(&home.path("app"), &["run", "--extra", "fast", "python", "-c", LIST]));
}

#[test]
fn requirements_follow_includes_and_dependencies_that_only_a_backend_knows() {
    let Some(_) = uv() else { return };
    let (home, index) = (Home::new(), PackageIndex::with_password("me", "sesame-7351"));
    for (name, version) in [("capped", "1.0"), ("capped", "2.0"), ("computed", "1.0")] {
        index.add(Wheel::new(name, version).script(name, &format!("{name}:main")));
    }
    write(&home, "requirements.txt", "-r more/base.txt\n-e .\n./near-1.0-py3-none-any.whl\n");
    write(&home, "more/base.txt", "-c limits.txt\ncapped\n");
    write(&home, "more/limits.txt", "capped<2\n");
    write(&home, "near-1.0-py3-none-any.whl", Wheel::new("near", "1.0").bytes());
    write(
        &home,
        "pyproject.toml",
        "[build-system]\nrequires = []\nbuild-backend = 'backend'\nbackend-path = ['.']",
    );
    let backend = "def prepare_metadata_for_build_wheel(directory: str) -> str:\n    \
        open(directory + '/METADATA', 'w').write('Name: app\\nVersion: 1\\nRequires-Dist: computed\\n')\n    \
        return '.'\n";
    write(&home, "backend.py", backend);
    let script = format!("capped; python -c '{LIST}'; grep -rl 'sesame-735[1]' \"$VIRTUAL_ENV\"");
    let ran = run(&home, &index, &["--", "sh", "-c", &script]);
    assert_eq!(ran.text, "capped 1.0\ncapped1.0 computed1.0 near1.0\n", "{}", ran.errors);

    let downloads = index.downloads();
    write(&home, "backend.py", format!("{backend}# An edit\n"));
    assert_eq!(run(&home, &index, &["--", "computed"]).text, "computed 1.0\n");
    assert_eq!(index.downloads(), downloads);
}

#[test]
fn script_with_a_missing_package_shows_the_error_of_uv_until_the_index_has_it() {
    let Some(_) = uv() else { return };
    let (home, index) = (Home::new(), PackageIndex::start());
    write(&home, "a.py", "# /// script\n# dependencies = ['late']\n# ///\nimport late\nlate.main()\n");
    let arguments = ["--project", ".", "--", "python", "a.py"];
    let failed = run(&home, &index, &arguments);
    assert!(failed.status == 125 && failed.errors.contains("late was not found"), "{failed:?}");
    index.add(Wheel::new("late", "1.0"));
    let ran = run(&home, &index, &arguments);
    assert_eq!(ran.text, "late 1.0\n", "{}", ran.errors);
}

const MANIFEST: &str =
    "[project]\nname = 'app'\nversion = '1'\nrequires-python = '>=3.9'\ndependencies = ['tiny']\n";

#[test]
fn mirror_serves_only_the_files_of_the_lock() {
    let Some(_) = uv() else { return };
    let home = Home::new();
    let [origin, honest, altered] = [(); 3].map(|()| PackageIndex::start());
    let tiny = || Wheel::new("tiny", "1.0");
    let other_code = || tiny().file("tiny/__init__.py", "print('other code')");
    origin.add(tiny());
    honest.add(tiny());
    // Uv prefers a wheel with a build number.
    honest.add_file("tiny", "tiny-1.0-1-py3-none-any.whl", other_code().bytes());
    altered.add(other_code());
    write(&home, "pyproject.toml", MANIFEST);
    origin.lock(&home.path("app"));
    drop(origin);

    let command = ["--", "python", "-c", "import tiny; tiny.main()"];
    let ran = run(&home, &honest, &command);
    assert_eq!(ran.text, "tiny 1.0\n", "{}", ran.errors);
    let refused = run(&home, &altered, &command);
    assert!(refused.status == 125 && refused.errors.contains("Hash mismatch"), "{refused:?}");
    assert!(refused.errors.contains(", version 0."), "{refused:?}");
}

#[test]
fn builds_of_one_lock_give_one_layer_and_machine_settings_cause_none() {
    let Some(_) = uv() else { return };
    let index = PackageIndex::start();
    let code = "def main():\n    return 'a' in {'a', 'b', 'c', 'd'}\n";
    index.add(Wheel::new("tiny", "1.0").script("tiny", "tiny:main").file("tiny/sets.py", code));
    let user = Author { variables: index.variables(), ..Author::new() };
    user.write("pyproject.toml", MANIFEST);
    let build = "grey environment build --json";
    let first = user.exits(0, &format!("uv lock; {build}")).text;
    assert_eq!(user.exits(0, &format!("{build} --refresh-environment")).text, first);
    let downloads = index.downloads();
    let again = user.exits(0, &format!("uv venv; UV_HTTP_TIMEOUT=99 {build}"));
    assert_eq!((again.text, index.downloads()), (first, downloads), "{}", again.errors);
}

#[test]
fn settings_that_a_build_cannot_follow_are_refused() {
    let Some(_) = uv() else { return };
    let index = PackageIndex::start();
    index.add(Wheel::new("tiny", "1.0"));
    let user = Author { variables: index.variables(), ..Author::new() };
    user.write("requirements.txt", "--pre\ntiny\n");
    user.says(0, "grey init; grey run -q true", "`--pre`");
    user.says(2, "UV_NO_SOURCES=1 grey run true", "cannot get them: UV_NO_SOURCES;");
    user.says(2, "grey run --python newest true", "a version such as 3.12");
    user.says(125, "grey run --tool uv=0.0.1 true", "/simple/uv/");
    user.says(2, "UV_TORCH_BACKEND=auto grey environment build --gpu 1", "a PyTorch for CPUs");
}

#[test]
fn standard_lock_file_comes_before_its_manifest() {
    let Some(_) = uv() else { return };
    let index = PackageIndex::start();
    index.add(Wheel::new("tiny", "1.0").script("tiny", "tiny:main"));
    let user = Author { variables: index.variables(), ..Author::new() };
    user.write("pyproject.toml", MANIFEST);
    user.exits(0, "uv export -o pylock.toml; rm -r uv.lock");
    index.add(Wheel::new("tiny", "2.0").script("tiny", "tiny:main"));
    user.prints("grey run --environment auto tiny", "tiny 1.0\n");
    user.prints("grey init; grey run tiny", "tiny 1.0\n");
}

#[test]
fn extra_index_gives_the_versions_of_pip_after_the_advice_of_init() {
    let Some(_) = uv() else { return };
    let [index, extra] = [(); 2].map(|()| PackageIndex::start());
    index.add(Wheel::new("tiny", "2.0").script("tiny", "tiny:main"));
    extra.add(Wheel::new("tiny", "1.0").script("tiny", "tiny:main"));
    let user = Author { variables: index.variables(), ..Author::new() };
    user.write("requirements.txt", &format!("--extra-index-url {}\ntiny\n", extra.url()));
    user.says(0, "grey init", "`index_strategy = \"unsafe-best-match\"`");
    user.prints(
        "echo 'index_strategy = \"unsafe-best-match\"' >> grey-project.toml; grey run tiny",
        "tiny 2.0\n",
    );
}

#[test]
fn scripts_that_start_their_environment_print_what_they_do_in_a_shell() {
    let Some(_) = uv() else { return };
    let index = PackageIndex::start();
    index.add(Wheel::new("tiny", "1.0").script("tiny", "tiny:main"));
    let user = Author { variables: index.variables(), ..Author::new() };
    user.write(
        "pyproject.toml",
        "[tool.uv.workspace]\nmembers = ['lib']\n[project]\nname = 'top'\nversion = '1'",
    );
    user.exits(0, "mkdir lib");
    user.write("lib/pyproject.toml", MANIFEST);
    user.write("a.py", "#!/usr/bin/env -S uv run\nimport tiny\ntiny.main()\n");
    user.write("inline.py", "# /// script\n# dependencies = []\n# ///\n");
    user.write(
        "run.sh",
        "set -e; uv sync --all-packages; uv run --frozen a.py; ./a.py; (cd lib; uv -q run -m this | wc -l)
         .venv/bin/tiny; . .venv/bin/activate; python a.py; deactivate",
    );
    let expected = user.exits(0, "chmod +x a.py; bash run.sh").text;
    user.prints("rm -r .venv; grey init; grey run bash run.sh; test ! -L .venv", &expected);
    user.prints("grey run bash -lc tiny", "tiny 1.0\n");
    user.says(2, "grey run uv run --with rich a.py", "`uv run --with`");
    user.says(2, "grey run uv run inline.py", "the packages of inline.py");
    user.says(2, "grey run --env UV_NO_DEV=1 uv run a.py", "cannot follow UV_NO_DEV");
    user.write("sub/pyproject.toml", MANIFEST);
    user.says(2, "grey run sh -c 'cd sub; uv run true'", "the packages of sub/pyproject.toml");
}

#[test]
fn branch_of_a_requirement_keeps_its_commit_until_a_refresh() {
    let Some(_) = uv() else { return };
    let index = PackageIndex::start();
    let user = Author { variables: index.variables(), ..Author::new() };
    user.write(
        "sub/pyproject.toml",
        "[project]\nname = 'lib'\nversion = '1'\n[build-system]\nrequires = ['uv_build']\nbuild-backend = 'uv_build'",
    );
    let commit = |word: &str| {
        format!(
            "cd ../lib; echo 'print(\"{word}\")' > src/lib/__init__.py; git add .
             git -c user.name=a -c user.email=a@example.com commit -qm {word}"
        )
    };
    user.exits(0, "mv sub ../lib; cd ../lib; mkdir -p src/lib; git init -qb main");
    user.exits(0, &commit("first"));
    let run = "grey run --environment auto";
    user.exits(0, "echo \"-e git+file://$(realpath ../lib)@main#egg=lib\" > requirements.txt");
    user.prints(&format!("{run} python -c 'import lib'"), "first\n");
    user.exits(0, &commit("second"));
    user.prints(&format!("GREY_BUILD_PATH=$GREY_BUILD_PATH:/opt {run} python -c 'import lib'"), "first\n");
    user.prints(&format!("{run} --refresh-environment python -c 'import lib'"), "second\n");
}

#[test]
fn prune_deletes_unused_environments_and_the_next_run_builds_again() {
    let Some(_) = uv() else { return };
    let index = PackageIndex::start();
    let user = Author { variables: index.variables(), ..Author::new() };
    let run = |name: &str| format!("grey run --environment {name}.txt");
    for name in ["old", "busy"] {
        index.add(Wheel::new(name, "1.0").script(name, &format!("{name}:main")));
        user.write(&format!("{name}.txt"), name);
    }
    user.prints(&format!("{} old", run("old")), "old 1.0\n");
    user.exits(0, &format!("{} --detach sleep 600 > task", run("busy")));
    let listed = user.exits(0, "grey environment list").text;
    let rows = Vec::from_iter(listed.lines().skip(1));
    assert!(
        matches!(rows[..], [busy, old] if busy.contains("in use") && old.contains("old.txt")),
        "{listed}"
    );

    user.says(1, &format!("grey environment prune {}", &rows[0][..6]), "kept");
    user.says(1, "grey environment prune xyz", "no environment has");
    user.prints("grey environment prune --unused-for 1h -o name", "");
    user.prints("grey environment prune -o name | cut -c -12", &format!("{}\n", &rows[1][..12]));
    user.prints("grey environment list -o name | cut -c -12", &format!("{}\n", &rows[0][..12]));
    // The job keeps its results, and can run again once the environment is back.
    user.prints("grey logs t2", "old 1.0\n");
    user.says(0, &format!("{} old", run("old")), "building the environment");
    user.exits(0, "grey job rerun j2 --all --wait");
}

#[test]
fn script_that_declares_its_encoding_starts_the_python_of_the_environment() {
    let Some(_) = uv() else { return };
    let (home, index) = (Home::new(), PackageIndex::start());
    let script = "#!python\n# coding: utf-8\nimport old\nold.main()\n";
    index.add(Wheel::new("old", "1.0").file("old-1.0.data/scripts/old.py3", script));
    write(&home, "requirements.txt", "old\n");
    let ran = run(&home, &index, &["--", "old.py3"]);
    assert_eq!(ran.text, "old 1.0\n", "{}", ran.errors);
}
