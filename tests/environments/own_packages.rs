//! The packages of the project itself. `tests/interop/backends.rs` has the build backends of PyPI.

use grey_testkit::author::Author;
use grey_testkit::package_index::{PackageIndex, uv};

const PROJECT: &str = r#"
[project]
name = "app"
version = "1.0"
dependencies = ["member"]
scripts = { app = "app:main" }

[build-system]
requires = ["uv_build"]
build-backend = "uv_build"

[tool.uv]
workspace = { members = ["sub"] }
sources = { member = { workspace = true } }
"#;

const MAIN: &str = r#"
import importlib.metadata, generated

def main() -> None:
    print("first", importlib.metadata.version("member"), generated.VALUE, generated.BUILD)
"#;

const MEMBER: &str = r#"
project = { name = "member", version = "2.0" }
build-system = { requires = [], build-backend = "setup", backend-path = ["."] }
"#;

/// It succeeds with an empty `value` too, and each of its builds has another number.
const BACKEND: &str = r#"
import os, time, zipfile

def build_editable(directory: str, *others: object) -> str:
    with open("generated.py", "w") as file:
        file.write(f"VALUE = {int(open('value').read() or 0) * int(os.getenv('FACTOR', 1))}; BUILD = {time.time_ns()}")
    with zipfile.ZipFile(f"{directory}/member-2.0-py3-none-any.whl", "w") as wheel:
        wheel.writestr("member.pth", os.getcwd())
        wheel.writestr("member-2.0.dist-info/METADATA", "Metadata-Version: 2.1\nName: member\nVersion: 2.0\n")
        wheel.writestr("member-2.0.dist-info/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\n")
        wheel.writestr("member-2.0.dist-info/RECORD", "")
    return os.path.basename(wheel.filename)
"#;

#[test]
fn a_workspace_runs_its_current_code_and_is_rebuilt_only_for_files_that_its_build_reads() {
    if uv().is_none() {
        return;
    }
    let index = PackageIndex::start();
    let user = Author { variables: index.variables(), ..Author::new() };
    user.exits(0, "mkdir -p src/app; echo 7 > sub/value; echo 'VALUE = BUILD = 0' > sub/generated.py");
    user.write("pyproject.toml", PROJECT);
    user.write("src/app/__init__.py", MAIN);
    user.write("sub/pyproject.toml", MEMBER);
    user.write("sub/setup.py", BACKEND);

    let first = user.exits(0, "uv lock; grey init >&2; grey run sh -c 'app; touch model.pt'").text;
    assert!(first.starts_with("first 2.0 7 "), "{first}");
    user.prints("cat model.pt sub/generated.py", "VALUE = BUILD = 0\n");
    user.write("src/app/__init__.py", &MAIN.replace("first", "second"));
    user.prints("cd src; grey run app", &first.replace("first", "second"));
    user.says(0, "echo 8 > sub/value; grey run app", "second 2.0 8 ");
    user.says(0, "grey run --build-env FACTOR=2 app", "second 2.0 16 ");
    let if_stale = r#"open("generated.py" if os.path.getmtime("value") > os.path.getmtime("generated.py") else os.devnull"#;
    user.write("sub/setup.py", &BACKEND.replace(r#"open("generated.py""#, if_stale));
    user.says(0, "grey run app", "second 2.0 8 ");
    user.says(125, "rm model.pt; echo nine > sub/value; grey run app", "ValueError");
}
