//! `--environment local`: the environment that is installed on the client.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

use grey_testkit::RunsGrey;
use grey_testkit::{Home, Ran, require, wait_until};

fn write(path: &Path, content: impl AsRef<[u8]>) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, content).unwrap();
    fs::set_permissions(path, Permissions::from_mode(0o755)).unwrap();
}

fn project_of(home: &Home) -> PathBuf {
    write(&home.path("project/.gitignore"), ".venv\n.pixi\n*.so\n_version.py\nprivate.py\n");
    home.path("project").canonicalize().unwrap()
}

fn grey(home: &Home, active: Option<&Path>, arguments: &[&str]) -> Ran {
    let mut command = home.command(arguments);
    command.current_dir(home.path("project")).env_remove("VIRTUAL_ENV").env_remove("CONDA_PREFIX");
    Ran::of(command.envs(active.map(|path| ("CONDA_PREFIX", path))).output().unwrap())
}

fn printed(home: &Home, script: &str) -> String {
    let ran = grey(
        home,
        None,
        &["run", "--environment", "local", "--project", ".", "--ignored=leave", "sh", "-ec", script],
    );
    assert_eq!(ran.status, 0, "{ran:?}");
    ran.text
}

const TOOL: &str = "
import os, sys, app._version, flat, sibling
inside = lambda path, variable: path.startswith(os.environ[variable])
assert inside(os.__file__, 'GREY_ENVIRONMENT') and inside(sys.prefix, 'GREY_ENVIRONMENT')
assert inside(app.__file__, 'GREY_PROJECT') and inside(flat.__file__, 'GREY_PROJECT')
assert all(inside(line.split()[-1], 'GREY_ENVIRONMENT') for line in open('/proc/self/maps') if 'libpython' in line)
assert not os.path.exists('src/app/private.py') and not os.path.exists(sibling.__path__[0] + '/../notes.txt')
print(app.WORD, sibling.WORD, open('src/app/fast.so').read())
";

#[test]
fn virtual_environment_brings_its_python_its_scripts_and_editable_packages() {
    if !require("python3") {
        return;
    }
    let home = Home::new();
    let (project, venv) = (project_of(&home), home.path("linked/.venv"));
    symlink(&project, home.path("linked")).unwrap();
    assert!(
        Command::new("python3").args(["-m", "venv", "--without-pip"]).arg(&venv).status().unwrap().success()
    );
    let site = venv.join("lib").read_dir().unwrap().next().unwrap().unwrap().path().join("site-packages");
    let (top, other) = (project.display(), home.path("other"));
    write(&venv.join("bin/tool"), format!("#!{}/bin/python{TOOL}", venv.display()));
    write(&site.join("app.pth"), format!("{top}/src\n{}\nimport __editable___flat_finder", other.display()));
    let hook = "import sys\nsys.path.append(MAPPING['flat'].rpartition('/')[0])\n";
    write(&site.join("__editable___flat_finder.py"), format!("MAPPING = {{'flat': '{top}/flat'}}\n{hook}"));
    for name in ["flat.py", "src/app/_version.py", "src/app/private.py", "../other/notes.txt"] {
        write(&project.join(name), "");
    }
    let paths = ["old", "new"].map(|word| {
        write(&project.join("src/app/__init__.py"), format!("WORD = '{word}'"));
        write(&project.join("src/app/fast.so"), word);
        write(&other.join("sibling/__init__.py"), format!("WORD = '{word}'"));
        let text = printed(&home, "tool; echo $VIRTUAL_ENV");
        let (words, path) = text.split_once('\n').unwrap();
        assert_eq!(words, [word; 3].join(" "));
        path.to_owned()
    });
    assert_eq!(paths[0], paths[1], "edits of the user's code leave the packages as they are");
}

#[test]
fn conda_environment_is_relocated_and_activated_and_is_packed_again_only_after_a_change() {
    let home = Home::new();
    let prefix = project_of(&home).join(".pixi/envs/default");
    let padded = format!("{:\0<260}", format!("{}/data", prefix.display()));
    write(&prefix.join("lib/libdata.so"), format!("\x7fELF\0{padded}\0"));
    write(&prefix.join("conda-meta/history"), "https://token@channel");
    write(&prefix.join("bin/activate"), "export PASSWORD=1");
    write(&prefix.join("etc/conda/activate.d/data.sh"), "export DATA=$CONDA_PREFIX/data");
    write(&prefix.join("data"), "old");
    let script = r#"test "$(tr -d '\0' <"$CONDA_PREFIX/lib/libdata.so" | cut -c5-)" = "$DATA"
        test "$DATA" = "$GREY_ENVIRONMENT/data"; ls "$CONDA_PREFIX/conda-meta"; ls "$CONDA_PREFIX/bin"; cat "$DATA""#;
    assert_eq!(printed(&home, script), "old");

    // Packing takes new bytecode along, so an equal digest shows that there was none.
    let layers = || {
        let ran = grey(&home, None, &["--json", "environment", "build", "local"]);
        assert_eq!(ran.status, 0, "{ran:?}");
        ran.text
    };
    if grey_files::FileSystem::of(File::open(&prefix).unwrap()) == grey_files::FileSystem::Local {
        wait_until("the files are old enough to be remembered", || {
            let before = layers();
            write(&prefix.join("lib/__pycache__/new.pyc"), &before);
            layers() == before
        });
    }
    let time = prefix.join("data").metadata().unwrap().modified().unwrap();
    write(&prefix.join("data"), "new");
    File::open(prefix.join("data")).unwrap().set_modified(time).unwrap();
    assert_eq!(printed(&home, script), "new");
}

#[test]
fn missing_or_foreign_environment_is_refused() {
    let home = Home::new();
    let project = project_of(&home);
    let refuses = |active, reason: &str| {
        let ran = grey(&home, active, &["run", "--environment", "local", "--", "true"]);
        assert!(ran.status != 0 && ran.errors.contains(reason), "{ran:?}");
    };
    refuses(None, "no environment is active");
    write(&project.join(".venv/pyvenv.cfg"), "home = C:\\Python312\r\n");
    refuses(None, "has no CPython for Linux");
    refuses(Some(&project), "CONDA_PREFIX is");
    if rustix::process::geteuid().is_root() {
        std::os::unix::fs::chown(project.join(".venv"), Some(65_534), None).unwrap();
        refuses(None, "you own no `.venv`");
    }
}
