//! Builds of environments on a machine without uv, pixi or the project's Python. The tools come from PyPI and
//! conda-forge.

use std::fs;
use std::path::Path;
use std::process::Command;

use grey_proof::Digest;
use grey_testkit::RunsGrey;
use grey_testkit::author::Author;
use grey_testkit::package_index::PackageIndex;
use grey_testkit::{Home, Ran, conda_program, missing};
use serde_json::json;

fn run(files: &[(&str, &str)], variables: &[(&str, &str)], script: &str) -> Ran {
    let home = Home::new();
    fs::create_dir(home.path("app")).unwrap();
    for (name, content) in files {
        fs::write(home.path("app").join(name), content).unwrap();
    }
    let mut grey =
        home.command(&["run", "--project", ".", "--environment", "auto", "--", "python", "-c", script]);
    grey.current_dir(home.path("app")).env("PATH", "/usr/bin:/bin").env("HOME", home.path("user"));
    Ran::of(grey.env_remove("PYENV_ROOT").envs(variables.iter().copied()).output().unwrap())
}

#[test]
fn uv_downloads_python_from_a_mirror() {
    let Some(python) = conda_program("python", "3.12", "python") else { return };
    let printed = Ran::of(Command::new(&python).arg("-V").output().unwrap()).text;
    let patch: u32 = printed.trim().rsplit('.').next().unwrap().parse().unwrap();
    // Conda's Python stands in for the archives on GitHub, which have one directory named `python`.
    let mut tar = Command::new("tar");
    tar.args([
        "-c",
        "-Igzip -1",
        "--hard-dereference",
        "--transform=s,^,python/,S",
        "--exclude=terminfo",
        "bin",
        "lib",
        "include",
    ]);
    let archive = tar.current_dir(Path::new(&python).ancestors().nth(2).unwrap()).output().unwrap().stdout;
    let architecture = std::env::consts::ARCH;
    let list = json!({format!("cpython-3.12.{patch}-linux-{architecture}-gnu"): {
        "name": "cpython", "arch": {"family": architecture}, "os": "linux", "libc": "gnu",
        "major": 3, "minor": 12, "patch": patch, "prerelease": "",
        "url": "https://github.com/astral-sh/python-build-standalone/releases/download/1/python.tar.gz",
        "sha256": Digest::of(&archive).to_string(),
    }});
    let mirror = PackageIndex::start();
    let url = mirror.add_file("python", "1/python.tar.gz", archive);
    let ran = run(
        &[("requirements.txt", "six==1.17.0"), (".python-version", "3.12")],
        &[
            ("UV_MANAGED_PYTHON", "1"),
            ("UV_PYTHON_INSTALL_MIRROR", url.trim_end_matches("/1/python.tar.gz")),
            (
                "UV_PYTHON_DOWNLOADS_JSON_URL",
                &mirror.add_file("python", "list.json", list.to_string().into()),
            ),
        ],
        "import six, sqlite3, ssl, sys; print(sys.version.split()[0], ssl.__file__.startswith(sys.prefix))",
    );
    assert_eq!(ran.text, format!("3.12.{patch} True\n"), "{}", ran.errors);
}

#[test]
fn changed_wheel_of_uv_is_refused() {
    if ["/usr/local/bin/uv", "/usr/bin/uv"].iter().any(|path| Path::new(path).exists()) {
        return missing("conda-forge", "the system has its own uv, so no build downloads one");
    }
    let index = PackageIndex::start();
    for platform in
        ["musllinux_1_1_x86_64", "manylinux2014_aarch64.manylinux_2_17_aarch64.musllinux_1_1_aarch64"]
    {
        index.add_file("uv", &format!("uv-0.14.0-py3-none-{platform}.whl"), b"other".into());
    }
    let ran = run(&[("requirements.txt", "six")], &[("UV_DEFAULT_INDEX", &index.url())], "");
    assert!(ran.status == 125 && ran.errors.contains("has the SHA-256"), "{ran:?}");
}

#[test]
fn pixi_brings_python_and_the_variables_of_its_activation() {
    let Some(_) = conda_program("python", "3.12", "python") else { return };
    let platform = std::env::consts::ARCH.trim_start_matches("x86_");
    let manifest = format!(
        "[workspace]\nchannels = ['conda-forge']\nplatforms = ['linux-{platform}']\n\
         [dependencies]\npython = '3.12.*'\n[activation]\nscripts = ['activate.sh']\n"
    );
    let ran = run(
        &[
            ("pixi.toml", &manifest),
            ("activate.sh", "export DATA=$PIXI_PROJECT_ROOT/data"),
            ("data", "found"),
        ],
        &[],
        // OpenSSL has this path in its binary.
        "import os, ssl, sys\n\
         print(open(os.environ['DATA']).read(), ssl.get_default_verify_paths().openssl_cafile.startswith(sys.prefix))",
    );
    assert_eq!(ran.text, "found True\n", "{}", ran.errors);
}

/// A user in a Git work tree, with none of the tools.
fn author(files: &[(&str, &str)]) -> Option<Author> {
    conda_program("python", "3.12", "python")?;
    let mut user = Author::new();
    let home = user.home.path("user").display().to_string();
    user.variables = vec![("PATH".to_owned(), "/usr/bin:/bin".to_owned()), ("HOME".to_owned(), home)];
    user.variables.push(("PYENV_ROOT".to_owned(), "/nowhere".to_owned()));
    user.exits(0, "git init -q; mkdir -p ~");
    files.iter().for_each(|(name, text)| user.write(name, text));
    Some(user)
}

#[test]
fn conda_file_is_read_as_conda_does_and_its_lock_can_be_verified() {
    // It has no channel, 2 lines for one package, and variables that look like truth values.
    let file = "name: study\nvariables: {SEED: 007, FAST: on, DATA: $HOME/data}\n\
                dependencies:\n  - python=3.12\n  - six<1.17\n  - six>=1\n  - pip:\n    - -r more.txt\n";
    let script = "source ~/miniconda3/etc/profile.d/conda.sh\neval \"$(conda shell.bash hook)\"\nconda activate $1\n\
                  conda run -n study python -c 'import dateutil, six; print(dateutil.__version__, six.__version__)'\n\
                  echo $SEED $FAST $DATA\n";
    let task =
        "name = 'a'\nproject = '.'\ncommand = ['sh', '-c', 'bash run.sh study > out']\noutputs = ['out']";
    let job = format!("version = 2\n[[task]]\n{task}");
    let files = [
        ("environment.yml", file),
        ("more.txt", "python-dateutil==2.8.2"),
        ("run.sh", script),
        ("job.toml", &job),
    ];
    let Some(user) = author(&files) else { return };
    let expected = "2.8.2 1.16.0\n007 on $HOME/data\n";
    user.prints("echo 'channels: [conda-forge]' > ~/.condarc; grey run bash run.sh study", expected);
    let other = user.exits(2, "grey run --env PATH=/usr/bin:/bin bash run.sh other");
    assert!(other.text.is_empty() && other.errors.contains("not conda's other"), "{other:?}");

    user.exits(0, "grey environment lock; rm -r .git");
    user.prints("grey submit job.toml --wait --results ../out >&2; cat ../out/a/out", expected);
    user.exits(0, "grey job proof j5 --bundle ../job.bundle --commands");
    user.says(
        0,
        "grey verify -v ../job.bundle --task-file job.toml --results ../out",
        "conda-lock.yml, by their hashes",
    );
    user.says(
        1,
        "sed -i s/linux-/osx-/ conda-lock.yml; grey submit job.toml",
        "it has no packages for linux-",
    );
}

#[test]
fn poetry_installs_the_locked_versions_of_the_groups_that_are_not_optional() {
    let files = [
        ("pyproject.toml", include_str!("poetry/pyproject.toml")),
        ("poetry.lock", include_str!("poetry/poetry.lock")),
        ("uv.lock", "version = 1\n"),
        (
            "list.py",
            "import importlib.metadata as m\nprint(*sorted(d.name + d.version for d in m.distributions()))",
        ),
    ];
    let Some(user) = author(&files) else { return };
    user.prints(
        "grey run sh -c 'poetry install -n && poetry run python list.py'",
        "iniconfig2.0.0 six1.15.0\n",
    );
    user.says(2, "grey run poetry install --extras fast", "give grey --extra fast");
}

#[test]
fn poetry_1_installs_a_package_and_passes_over_a_python_that_it_does_not_allow() {
    let manifest = include_str!("poetry/pyproject.toml")
        .replace("package-mode = false", "name = 'app'\nversion = '1'\ndescription = 'An app'\nauthors = []");
    let lock = include_str!("poetry/poetry.lock").replace("lock-version = \"2.1\"", "lock-version = \"2.0\"");
    let files = [("pyproject.toml", &*manifest), ("poetry.lock", &lock), (".python-version", "3.7")];
    let Some(user) = author(&files) else { return };
    user.prints("grey run python -c 'import six; print(six.__version__)'", "1.15.0\n");
}

#[test]
fn setup_py_gives_its_dependencies_its_extras_and_its_scripts() {
    let script = "from setuptools import setup\nsetup(name='app', version='1', py_modules=['app'], \
                  install_requires=['six==1.15.0'], extras_require={'test': ['iniconfig']}, \
                  entry_points={'console_scripts': ['app=app:main']})";
    let module = "import iniconfig, six\ndef main(): print(six.__version__)";
    let Some(user) = author(&[("setup.py", script), ("app.py", module)]) else { return };
    user.prints("grey run --extra test app", "1.15.0\n");
}

#[test]
fn pixi_runs_its_tasks_in_the_environment_of_the_task() {
    let platform = std::env::consts::ARCH.trim_start_matches("x86_");
    let manifest = format!(
        "[workspace]\nchannels = ['conda-forge']\nplatforms = ['linux-{platform}']\n[dependencies]\nzstd = '*'\n\
         [tasks]\nfirst = 'echo one'\nboth = {{ cmd = 'zstd -q --version', depends-on = ['first'] }}\n"
    );
    let Some(user) = author(&[("pixi.toml", &manifest)]) else { return };
    user.prints("grey run pixi run both | cut -c -2; test ! -e .pixi/envs", "on\n1.\n");
    user.says(2, "grey run sh -c 'pixi run -e other true'", "--group other");
}
