//! Container images and archives that a task sees instead of the machine's programs, or beside them.

use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};

use grey_testkit::RunsGrey;
use grey_testkit::image::{add, image, image_with, programs};
use serde_json::{Value, json};
use tar::Builder;

use super::machine::{Machine, as_each_user};

/// The trees that a worker has unpacked.
fn trees(machine: &Machine) -> Vec<PathBuf> {
    std::fs::read_dir(machine.data().join("trees")).unwrap().map(|entry| entry.unwrap().path()).collect()
}

#[test]
fn task_runs_in_its_image_and_sees_nothing_of_the_machine() {
    as_each_user(|machine| {
        let config = json!({
            "Env": ["PATH=/bin", "COLOUR=blue"],
            "Entrypoint": [""],
            "Cmd": ["sh", "-c", "cat note; echo $COLOUR $PWD"],
            "WorkingDir": "/app",
        });
        let file = machine.file("app.tar", &image(&config)).display().to_string();
        let run = |arguments: &[&str]| machine.grey(&[&["run", "--image", &file], arguments].concat());
        // Then: without a command, it does what the image says.
        let ran = run(&[]);
        assert_eq!((ran.status, ran.text.as_str()), (0, "from the image\nblue /app\n"), "{}", ran.errors);
        // Then: it has the image's files and accounts, and its own directories.
        let script = "ls /; ls /usr 2>&1 | head -n 1; id -un; cat /etc/passwd; touch /app/x 2>&1; \
                      touch /tmp/x /dev/shm/x && cat /dev/null && cat given >$GREY_OUT/kept && echo $COLOUR";
        let given = machine.file("given", b"an input\n").display().to_string();
        let to = machine.path("results").display().to_string();
        let ran = run(&[
            "--in",
            &given,
            "--out",
            "*",
            "--results",
            &to,
            "-e",
            "COLOUR=red",
            "--",
            "sh",
            "-c",
            script,
        ]);
        assert_eq!(ran.status, 0, "{}{}", ran.text, ran.errors);
        assert!(ran.text.starts_with("app\nbin\ndev\netc\n") && ran.text.ends_with("red\n"), "{}", ran.text);
        for part in ["task\n", "web:x:33:33::/app:/bin/sh\n", "Read-only file system"] {
            assert!(ran.text.contains(part), "{part}: {}", ran.text);
        }
        assert_eq!(std::fs::read_to_string(Path::new(&to).join("kept")).unwrap(), "an input\n");
        // Then: with a network, it has the resolvers of a task without an image.
        machine.ok(&["tenant", "network", "default", "host"]);
        let resolvers = ["--network", "host", "--", "cat", "/etc/resolv.conf"];
        let without_image = machine.grey(&[&["run", "--sandbox", "full"], &resolvers[..]].concat());
        assert_eq!((run(&resolvers).text, without_image.status), (without_image.text, 0));
        // Then: only the worker's network shows the worker's interfaces, with and without an image.
        for (network, expected) in [("host", "1\n"), ("none", "")] {
            let index = ["--network", network, "--", "cat", "/sys/class/net/lo/ifindex"];
            let without_image = machine.grey(&[&["run", "--sandbox", "full"], &index[..]].concat());
            assert_eq!([run(&index).text, without_image.text], [expected; 2], "{network}");
        }
        // Then: the image was unpacked once, and survives the worker.
        let unpacked = trees(machine);
        assert_eq!(unpacked.len(), 1);
        machine.kill_9();
        assert_eq!(run(&[]).text, "from the image\nblue /app\n");
        assert_eq!(trees(machine), unpacked);
    });
}

#[test]
fn entry_point_runs_on_request_and_is_named_when_a_program_is_missing() {
    as_each_user(|machine| {
        let config = json!({ "Env": ["PATH=/bin"], "Entrypoint": ["sh", "-c", "echo entered $1", "tool"] });
        let file = machine.file("app.tar", &image(&config)).display().to_string();
        let run = |command: &[&str]| machine.grey(&[&["run", "--image", &file, "--"], command].concat());
        let ran = run(&["--version"]);
        let hint = "entry point `sh -c echo entered $1 tool`, so begin it with `@entrypoint`";
        assert!(ran.status == 127 && ran.errors.contains(hint), "{}", ran.errors);
        assert_eq!(run(&["@entrypoint", "--version"]).text, "entered --version\n");
        assert_eq!(run(&["cat", "/app/note"]).text, "from the image\n");
    });
}

#[test]
fn task_writes_to_var_tmp_unless_its_image_has_files_there() {
    as_each_user(|machine| {
        let run = |name: &str, path: &str, script: &str| {
            let file = machine.file(name, &image_with(&json!({ "Env": ["PATH=/bin"] }), &[path]));
            machine.run(&["--image", &file.display().to_string()], script)
        };
        let ran = run("empty.tar", "var/tmp/", "echo kept >/var/tmp/x && cat /var/tmp/x");
        assert_eq!(ran.text, "kept\n", "{}", ran.errors);
        assert_eq!(run("filled.tar", "var/tmp/own", "ls /var/tmp").text, "own\n");
    });
}

#[test]
fn path_through_the_root_of_an_image_stays_in_the_image() {
    as_each_user(|machine| {
        let file = machine.file("app.tar", &image(&json!({ "WorkingDir": "/" }))).display().to_string();
        let outside = machine.file("outside", b"").display().to_string();
        let script = format!(
            "cat app/note /bin/../app/note /../app/note; test -e /bin/..{outside} && echo the machine
             while read -r _ _ _ _ place _; do [ $place != / ] || echo root; done </proc/self/mountinfo"
        );
        let ran = machine.grey(&["run", "--image", &file, "--", "/bin/sh", "-c", &script]);
        assert_eq!(ran.text, "from the image\n".repeat(3) + "root\n", "{}", ran.errors);
    });
}

#[test]
fn directories_and_archives_appear_at_their_paths() {
    as_each_user(|machine| {
        let data = machine.path("data-set");
        std::fs::create_dir_all(data.join("deep")).unwrap();
        std::fs::write(data.join("deep/fact"), "42\n").unwrap();
        let mut archive = Builder::new(Vec::new());
        add(&mut archive, "tool", b"#!/bin/sh\necho ran from $0\n");
        let archive = machine.file("env.tar", &archive.into_inner().unwrap());
        let trees = [format!("/opt/set={}", data.display()), format!("/opt/env={}", archive.display())];
        let script = "cat /opt/set/deep/fact; /opt/env/tool; touch /opt/set/x";
        let ran = machine.grey(&["run", "--tree", &trees[0], "--tree", &trees[1], "--", "sh", "-c", script]);
        assert_eq!(ran.text, "42\nran from /opt/env/tool\n", "{}", ran.errors);
        assert!(ran.errors.contains("Read-only file system"), "{}", ran.errors);
    });
}

#[test]
fn unusable_images_are_refused_with_the_reason() {
    as_each_user(|machine| {
        let run = |image: &str| machine.grey(&["run", "--image", image, "--", "true"]);
        let ran = run("absent.tar");
        assert!(
            ran.errors.contains("an image is a file as `docker save` writes it, or a name"),
            "{}",
            ran.errors
        );
        let text = machine.file("text", &b"not an archive\n".repeat(100));
        let ran = run(text.to_str().unwrap());
        assert!(ran.status != 0 && ran.errors.contains("not a tar archive"), "{}", ran.errors);
        // Without a program, there is nothing to run.
        let empty = machine.file("empty.tar", &image(&Value::Null));
        let ran = machine.grey(&["run", "--image", empty.to_str().unwrap()]);
        assert!(ran.status != 0 && ran.errors.contains("the image names no command"), "{}", ran.errors);
    });
}

#[test]
fn image_with_unusable_paths_fails_alone_and_at_once() {
    as_each_user(|machine| {
        for (directory, file) in [
            ("/tmp/app", "/tmp/app/f"),
            ("/proc/app", "/f"),
            ("/app/note", "/f"),
            ("/app/note/below", "/f"),
            ("/app", "/tmp"),
            ("/app", "/proc"),
            ("/app", "/dev"),
            ("/app", "/etc/hosts/f"),
        ] {
            let config = json!({ "Cmd": ["/bin/sh", "-c", ":"], "WorkingDir": directory });
            let image = machine.file("odd.tar", &image_with(&config, &[file]));
            let ran = machine.grey(&["run", "--image", image.to_str().unwrap()]);
            assert!(ran.errors.contains("attempt 1"), "{directory}, {file}: {}", ran.errors);
            assert!(ran.status == 0 || ran.errors.contains("image"), "{directory}, {file}: {}", ran.errors);
        }
    });
}

#[test]
fn links_of_an_image_create_nothing_on_the_machine() {
    as_each_user(|machine| {
        // The links of an image do not apply below `/tmp`.
        let data = tempfile::tempdir_in("/var/tmp").unwrap();
        let (files, outside) = (machine.path("image"), machine.path("outside"));
        for directory in [&files, &outside] {
            std::fs::create_dir(directory).unwrap();
        }
        for directory in [data.path(), &outside] {
            std::fs::set_permissions(directory, PermissionsExt::from_mode(0o777)).unwrap();
        }
        symlink(&outside, files.join("out")).unwrap();
        let data = data.path().join("data").display().to_string();
        // The guard has the image open under one of these numbers, and its `/dev/fd` leads to that.
        let ran: Vec<_> = (3..20)
            .map(|number| {
                let target = format!("dev/fd/{number}/out/made");
                std::fs::create_dir_all(files.join(&target)).unwrap();
                drop(std::fs::remove_file(files.join("var")));
                symlink(target, files.join("var")).unwrap();
                machine.grey(&["--data-dir", &data, "run", "--image", files.to_str().unwrap(), "--", "true"])
            })
            .collect();
        machine.ok(&["--data-dir", &data, "down"]);
        assert_eq!(std::fs::read_dir(&outside).unwrap().count(), 0);
        assert!(ran.iter().all(|ran| ran.errors.contains("attempt 1")), "{ran:?}");
    });
}

#[test]
fn descriptors_of_the_guard_lead_no_task_to_the_machine() {
    as_each_user(|machine| {
        // The guard has the attempt's directory open as number 3.
        let above = format!("/proc/self/fd/3{}", "/..".repeat(12));
        let outside = machine.file("outside", b"of the machine");
        let link = format!("start -> {above}{}", machine.path("").display());
        let inside = format!("{}/f", machine.path("").display()).replace("//", "/");
        let files = ["/proc/self/fd/3/f", &inside, &link, "top -> /"];
        let run = |directory: &str, arguments: &[&str]| {
            let image = machine.file("odd.tar", &image_with(&json!({ "WorkingDir": directory }), &files));
            machine.grey(&[&["run", "--image", image.to_str().unwrap()], arguments].concat())
        };
        let ran = run("/start", &["--", "/bin/sh", "-c", "test -e outside && echo seen"]);
        assert!(ran.text.is_empty() && ran.errors.contains("input refused"), "{ran:?}");
        let ran = run("/", &["--", &format!("{above}/bin/sh"), "-c", ":"]);
        assert!(ran.errors.contains("was not found"), "{ran:?}");
        // A tree must not replace `/dev`, whose `null` the guard opens as standard input.
        std::fs::create_dir_all(machine.path("tree/shm")).unwrap();
        symlink(format!("{above}{}", outside.display()), machine.path("tree/null")).unwrap();
        let ran =
            run("/", &["--tree", &format!("/top/dev={}", machine.path("tree").display()), "--", "/bin/cat"]);
        assert!(ran.text.is_empty() && ran.errors.contains("input refused"), "{ran:?}");
    });
}

#[test]
fn clash_through_links_of_an_image_is_no_fault_of_the_worker() {
    as_each_user(|machine| {
        let image = machine.file("odd.tar", &image_with(&json!({}), &["top -> /"]));
        std::fs::create_dir(machine.path("tree")).unwrap();
        machine.file("tree/file", b"");
        let [inner, outer] =
            ["/z/file", "/top/z"].map(|place| format!("{place}={}", machine.path("tree").display()));
        let ran = machine.grey(&[
            "run",
            "--image",
            image.to_str().unwrap(),
            "--tree",
            &inner,
            "--tree",
            &outer,
            "--",
            "id",
        ]);
        assert!(ran.errors.contains("input refused"), "{ran:?}");
    });
}

#[test]
fn failure_of_the_images_command_beside_inputs_names_its_directory() {
    as_each_user(|machine| {
        let config = json!({ "Cmd": ["sh", "-c", "cat note $GREY_INPUTS/given"], "WorkingDir": "/app" });
        let file = machine.file("app.tar", &image(&config)).display().to_string();
        let given = machine.file("given", b"an input\n").display().to_string();
        let ran = machine.grey(&["run", "--image", &file, "--in", &given]);
        assert!(ran.status == 1 && ran.errors.contains("`--workdir /app` starts it there"), "{ran:?}");
        let ran = machine.grey(&["run", "--image", &file, "--in", &given, "--workdir", "/app"]);
        assert_eq!(ran.text, "from the image\nan input\n", "{ran:?}");
    });
}

#[test]
fn new_version_of_an_image_file_sends_only_its_new_layer() {
    as_each_user(|machine| {
        let mut base = Builder::new(Vec::new());
        for (path, content) in programs() {
            add(&mut base, &path, &content);
        }
        add(&mut base, "large", &vec![7; 5 << 20]);
        let base = base.into_inner().unwrap();
        for version in ["1", "2"] {
            let mut top = Builder::new(Vec::new());
            add(&mut top, "version", version.as_bytes());
            let manifest = json!([{ "Config": "config.json", "Layers": ["base.tar", "top.tar"] }]);
            let mut archive = Builder::new(Vec::new());
            add(&mut archive, "manifest.json", manifest.to_string().as_bytes());
            add(&mut archive, "config.json", b"{}");
            add(&mut archive, "base.tar", &base);
            add(&mut archive, "top.tar", &top.into_inner().unwrap());
            let file = machine.file("app.tar", &archive.into_inner().unwrap()).display().to_string();
            let ran =
                machine.grey(&["run", "--image", &file, "--", "/bin/sh", "-c", "ls /large; cat /version"]);
            assert_eq!(ran.text, format!("/large\n{version}"), "{}", ran.errors);
            let sends_much = ran.errors.lines().any(|line| line.contains("sent") && line.contains("MiB"));
            assert_eq!(sends_much, version == "1", "{}", ran.errors);
        }
    });
}
