use std::fs;

use grey_files::Walk;
use tempfile::TempDir;

use super::ProjectBuild;
use super::order::{ORDER_FILE, Order};
use super::relocate::relocated;
use super::tree::Tree;
use crate::recipe::Kind;
use crate::source::Source;
use crate::step::{CodeStep, Content};

struct Project(TempDir);

impl Project {
    fn new() -> Project {
        let project = Project(TempDir::new().unwrap());
        project.write("setup.py", "glob('*.proto'); exists('FAST'); listdir('tables')");
        for path in ["train.py", "src/a/__init__.py", "src/a/fast.c", "src/a/words.txt"] {
            project.write(path, "1");
        }
        project
    }

    fn write(&self, path: &str, text: &str) {
        let path = self.0.path().join("project").join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    fn build(&self) -> ProjectBuild {
        let root = self.0.path().join("project");
        let source =
            Source { kind: Kind::Uv, file: root.join("uv.lock"), root, additions: Default::default() };
        let step = CodeStep { packages: [(String::new(), true)].into(), ..CodeStep::default() };
        let notes = self.0.path().join("notes");
        ProjectBuild::plan(&source, step, &Walk::default(), Some(&notes)).unwrap()
    }

    fn rebuilds_after_writing(&self, path: &str) -> bool {
        let before = self.build().step().unwrap();
        self.write(path, "2");
        self.build().step().unwrap() != before
    }
}

#[test]
fn the_step_changes_only_with_files_that_a_build_may_notice() {
    let project = Project::new();
    for path in ["train.py", "src/a/__init__.py", "model.pt", "out/1/loss.csv", "src/a/__pycache__/a.pyc"] {
        assert!(!project.rebuilds_after_writing(path), "{path}");
    }
    for path in ["src/a/fast.c", "README.md", "src/b.py", "src/a/new.json", "x.proto", "FAST", "tables/1.csv"]
    {
        assert!(project.rebuilds_after_writing(path), "{path}");
    }
}

#[test]
fn a_needed_file_counts_for_later_commands() {
    let project = Project::new();
    let mut build = project.build();
    build.add_needs(b"src/a/words.txt").unwrap();
    assert_eq!(build.step().unwrap(), project.build().step().unwrap());
    assert!(project.rebuilds_after_writing("src/a/words.txt"));
    assert!(!project.rebuilds_after_writing("train.py"));
}

#[test]
fn a_worker_gets_no_file_that_the_project_does_not_send() {
    let project = Project::new();
    for (path, text) in [(".gitignore", "key"), ("key", "secret"), ("../beside", "secret")] {
        project.write(path, text);
    }
    assert!(project.build().add_needs(b"key\0../beside").is_err());
}

#[test]
fn a_failed_build_is_repeated_once_with_the_files_that_look_like_results() {
    let project = Project::new();
    assert!(!project.build().widen_after_failure());
    project.write("model.pt", "1");
    let mut build = project.build();
    assert!(build.widen_after_failure());
    assert!(!build.widen_after_failure());
    build.add_needs(b"model.pt").unwrap();
    assert!(project.rebuilds_after_writing("model.pt"));
}

#[test]
fn the_tree_notices_opened_stand_ins_and_written_files() {
    let task = TempDir::new().unwrap();
    for (name, content) in Project::new().build().step().unwrap().inputs {
        let Content::Bytes(bytes) = content else { panic!("{name} is small") };
        fs::write(task.path().join(name), bytes).unwrap();
    }
    let order: Order = serde_json::from_slice(&fs::read(task.path().join(ORDER_FILE)).unwrap()).unwrap();
    let mut tree = Tree::create(&order, task.path(), &task.path().join("tree")).unwrap();
    assert_eq!(fs::read(tree.root.join("src/a/fast.c")).unwrap(), b"1");
    for path in ["src/a/fast.c", "src/a/fast.so"] {
        fs::write(tree.root.join(path), "2").unwrap();
    }
    assert_eq!(Vec::from_iter(tree.generated().unwrap()), ["src/a/fast.c", "src/a/fast.so"]);
    assert!(tree.needs().is_empty());
    fs::hard_link(tree.root.join("train.py"), task.path().join("elsewhere")).unwrap();
    fs::read(task.path().join("elsewhere")).unwrap();
    assert_eq!(tree.needs(), &["train.py"].into());
}

#[test]
fn relocation_replaces_only_whole_literals() {
    let moved = "M = {'a': (__import__('os').environ['GREY_PROJECT'] + '/a')}  # in /b/p";
    assert_eq!(relocated("finder.py", "M = {'a': '/b/p/a'}  # in /b/p", "/b/p"), moved);
    assert_eq!(relocated("a.py", "x = '''/b/p'''", "/b/p"), "x = '''/b/p'''");
}
