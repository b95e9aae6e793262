//! The absolute path of a project in its tasks.

use grey_testkit::RunsGrey;
use grey_testkit::author::Author;
use grey_testkit::require;

use crate::isolation::machine::as_each_user;

#[test]
fn project_has_the_same_path_in_every_run() {
    if !require("user-namespaces") {
        return;
    }
    let user = Author::new();
    user.write("data", "one\n");
    user.exits(0, "git init -q; grey run sh -c 'echo $PWD/data > path; ln -s $PWD/data link'");
    for flags in ["", "--cache"] {
        user.prints(
            &format!("grey run {flags} sh -c 'cat $(cat path) link; mv data $TMPDIR/; mv $TMPDIR/data .'"),
            "one\none\n",
        );
    }
    user.prints("cat link", "one\n");
}

#[test]
fn path_and_streamed_input_are_the_same_at_each_level_and_for_each_user() {
    as_each_user(|machine| {
        let data = machine.file("line", b"one\n");
        let project = data.with_file_name("project");
        std::fs::create_dir(&project).unwrap();
        std::fs::copy(&data, project.join("data")).unwrap();
        let mut paths = std::collections::BTreeSet::new();
        for level in ["pid-namespace", "limits", "full"] {
            let script = "pwd; cat $PWD/data /dev/stdin";
            let words =
                ["run", "--sandbox", level, "--project", project.to_str().unwrap(), "sh", "-c", script];
            let output = machine.command(&words).stdin(std::fs::File::open(&data).unwrap()).output().unwrap();
            let ran = grey_testkit::Ran::of(output);
            let (path, rest) = ran.text.split_once('\n').unwrap_or_default();
            assert_eq!(rest, "one\none\n", "{level}: {ran:?}");
            assert!(!std::path::Path::new(path).exists(), "{path} is a path of the worker");
            paths.insert(path.to_owned());
        }
        // Only a private root does not depend on the files in this machine's `/srv`.
        let is_unused = std::fs::read_dir("/srv").is_ok_and(|mut entries| entries.next().is_none());
        assert_eq!(paths.len(), if is_unused { 1 } else { 2 }, "{paths:?}");
    });
}
