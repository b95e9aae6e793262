use std::fs;

use super::*;

const BUILT: &str = "[build-system]\nrequires = ['hatchling']\n";

struct Project(tempfile::TempDir);

impl Project {
    fn with(files: &[(&str, &str)]) -> Project {
        let project = Project(tempfile::tempdir().unwrap());
        files.iter().for_each(|(name, content)| project.write(name, content));
        project
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join("root").join(name)
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        fs::write(self.path(name), content).unwrap();
    }

    fn find(&self, directory: &str, command: &str) -> Result<Source, EnvironmentError> {
        let command: Vec<_> = command.split(' ').map(str::to_owned).collect();
        Search::new(&self.path(directory), Some(&self.path("")), &command).run().map(Option::unwrap)
    }

    /// All that the cache key has of the project.
    fn key(&self) -> Result<String, EnvironmentError> {
        let outline = self.find("", "python run.py")?.outline(&Choices::default())?;
        Ok(format!("{:?} {:?}", outline.recipe, outline.files))
    }
}

fn package(name: &str, rest: &str) -> String {
    format!("{BUILT}[project]\nname = '{name}'\nversion = '1'\n{rest}\n")
}

#[test]
fn find_takes_the_script_that_runs_or_else_the_nearest_file() {
    let project = Project::with(&[
        ("uv.lock", "[[package]]\ndependencies = []"),
        ("requirements.txt", ""),
        ("docs/requirements.txt", ""),
        ("src/a.py", "# /// script\n# ///\n"),
        ("src/b.py", ""),
        ("old/pdm.lock", ""),
        ("old/pyproject.toml", ""),
        ("tool/pyproject.toml", ""),
        ("tool/requirements.txt", ""),
    ]);
    for (directory, command, kind) in [
        ("src", "python3.12 -u -X dev a.py", Kind::Script),
        ("", "src/a.py", Kind::Script),
        ("src", "python b.py a.py", Kind::Uv),
        ("src", "python -m pylint a.py", Kind::Uv),
        ("docs", "make", Kind::Uv),
        ("tool", "make", Kind::Requirements),
    ] {
        assert_eq!(project.find(directory, command).unwrap().kind, kind, "{command}");
    }
    assert!(project.find("old", "make").unwrap_err().to_string().contains("export a requirements.txt"));
}

#[test]
fn outline_changes_with_dependencies_and_with_nothing_else() {
    for (name, content, unrelated) in [
        (
            "pyproject.toml",
            package("app", "dependencies = ['six']").as_str(),
            "readme = 'x'\n[tool.ruff]\nfix = true",
        ),
        ("requirements.txt", "six\n", "\n# Comment\n"),
        ("run.py", "# /// script\n# dependencies = ['six']\n# ///\n", "print(1)"),
        ("pixi.toml", "[dependencies]\nsix = '*'\n[tasks]\nlint = 'ruff'\n", "test = 'pytest'"),
    ] {
        let project = Project::with(&[(name, content)]);
        let before = project.key().unwrap();
        let edited = format!("\u{feff}{content}{unrelated}").replace('\n', "\r\n");
        project.write("app.py", "print(1)");
        for bytes in [edited.encode_utf16().flat_map(u16::to_le_bytes).collect(), edited.into_bytes()] {
            project.write(name, bytes);
            assert_eq!(project.key().unwrap(), before, "{name}");
        }
        project.write(name, content.replace("six", "ten"));
        assert_ne!(project.key().unwrap(), before, "{name}");
    }
}

#[test]
fn outline_of_a_workspace_installs_the_members_that_are_needed() {
    let root = "[tool.uv]\nworkspace.members = ['all/*']\nsources = { b.workspace = true, c.path = 'c' }";
    let project = Project::with(&[
        ("pyproject.toml", root),
        ("uv.lock", ""),
        (".python-version", "# Comment\n3.12\n"),
        ("all/a/pyproject.toml", &package("a", "optional-dependencies.more = ['B[fast]>=1']")),
        ("all/b/pyproject.toml", &package("b", "optional-dependencies.fast = ['c']")),
        ("all/a/.python-version", "3.9"),
        ("c/setup.py", ""),
    ]);
    let installed = |directory: &str, extras: &[&str]| {
        let selection = Selection {
            extras: extras.iter().map(ToString::to_string).collect(),
            groups: Vec::new(),
            all_packages: false,
        };
        let outline = project
            .find(directory, "true")
            .unwrap()
            .outline(&Choices { selection, ..Choices::default() })
            .unwrap();
        assert_eq!(outline.recipe.lock.as_deref(), Some("uv.lock"));
        assert_eq!(outline.recipe.pythons, ["3.12"]);
        assert_eq!(outline.recipe.stubs["c"], None);
        outline.installed.iter().map(|one| format!("{} {}", one.path, one.editable)).collect::<Vec<_>>()
    };
    assert_eq!(installed("all/a", &[]), ["all/a true"]);
    assert_eq!(installed("all/a", &["more"]), ["all/a true", "all/b true", "c false"]);
    assert_eq!(installed("", &[]), ["all/a true", "all/b true"]);
}

#[test]
fn outline_refuses_files_outside_of_the_project() {
    for (name, content) in [
        ("requirements.txt", "-r ../private.txt"),
        #[cfg(unix)]
        ("requirements.txt", "-clink"),
        ("requirements.txt", "--find-links=.."),
        ("requirements.txt", "x @ file:../private.txt"),
        ("pyproject.toml", &package("a", "[tool.uv.sources]\nx.path = '../private.txt'")),
        ("pixi.toml", "activation.scripts = ['../private.txt']"),
    ] {
        let project = Project::with(&[(name, content), ("../private.txt", "")]);
        #[cfg(unix)]
        std::os::unix::fs::symlink("../private.txt", project.path("link")).unwrap();
        assert!(project.key().unwrap_err().to_string().contains("outside of the project"), "{content}");
    }
}

#[test]
fn outline_warns_of_an_activation_script_that_may_read_other_files() {
    for (script, warnings) in [("export A=$PIXI_PROJECT_ROOT/a", 0), ("A=$(cat seed)", 1), (". ./other", 1)] {
        let project = Project::with(&[("pixi.toml", "activation.scripts = ['a.sh']"), ("a.sh", script)]);
        let outline = project.find("", "true").unwrap().outline(&Choices::default()).unwrap();
        assert_eq!(outline.warnings.len(), warnings, "{script}");
    }
}

#[test]
fn survey_takes_the_most_exact_file_and_names_the_others() {
    for (files, chosen, others) in [
        ("poetry.lock requirements.txt pyproject.toml", "poetry.lock", "requirements.txt"),
        ("requirements.lock pyproject.toml", "requirements.lock", ""),
        ("environment.yml requirements.txt", "requirements.txt", "environment.yml"),
        ("docs/requirements.txt src/requirements.txt", "src/requirements.txt", ""),
        ("pdm.lock pyproject.toml", "", "pdm.lock"),
        ("pdm.lock requirements.txt", "requirements.txt", "pdm.lock"),
        ("uv.lock poetry.lock", "poetry.lock", "uv.lock"),
        ("environment.yml conda-lock.yml", "conda-lock.yml", "environment.yml"),
        ("binder/environment.yml examples/requirements.txt requirements-docs.txt", "", ""),
    ] {
        let project = Project::with(&Vec::from_iter(files.split(' ').map(|name| (name, ""))));
        let root = project.path("").canonicalize().unwrap();
        let survey = Survey::of(&root);
        assert_eq!(survey.source.map_or(root.clone(), |source| source.file), root.join(chosen), "{files}");
        assert_eq!(survey.others.join(" "), others);
    }
}

#[test]
fn requirements_name_an_editable_repository_as_a_plain_one() {
    let project = Project::with(&[("requirements.txt", "-e git+https://example.com/a.git@v1#egg=a\n")]);
    let outline = project.find("", "make").unwrap().outline(&Choices::default()).unwrap();
    let plain = b"git+https://example.com/a.git@v1#egg=a\n".to_vec();
    assert_eq!(outline.files["requirements.txt"], crate::Content::Bytes(plain));
}

#[test]
fn home_is_the_top_of_the_project_or_workspace_and_not_the_directory_of_the_file() {
    let project = Project::with(&[
        ("requirements/dev.txt", ""),
        ("tool/requirements.txt", ""),
        ("tool/venv/pyvenv.cfg", ""),
        ("all/uv.lock", ""),
        ("all/a/pyproject.toml", ""),
    ]);
    for (file, home) in
        [("requirements/dev.txt", ""), ("tool/requirements.txt", "tool"), ("all/a/pyproject.toml", "all")]
    {
        let source = Source::at(&project.path(file), Some(&project.path(""))).unwrap();
        assert_eq!(source.home(), source.root.join(home), "{file}");
    }
}
