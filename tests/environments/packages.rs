//! The packages of an environment, built by the real uv from an index on the loopback interface.

use std::fs;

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
