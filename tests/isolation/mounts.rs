//! Directories of the machine that tasks name.

use std::os::unix::fs::PermissionsExt;

use grey_testkit::Ran;
use grey_testkit::RunsGrey;

use super::machine::as_each_user;

#[test]
fn task_reads_and_writes_only_as_operator_and_task_allow() {
    as_each_user(|machine| {
        let (data, scratch) = (machine.path("data-set"), machine.path("scratch"));
        for directory in [&data, &scratch] {
            std::fs::create_dir(directory).unwrap();
            std::fs::set_permissions(directory, PermissionsExt::from_mode(0o777)).unwrap();
            std::fs::write(directory.join("file"), "content\n").unwrap();
        }
        std::os::unix::fs::symlink("/etc/shadow", scratch.join("link")).unwrap();
        // Given: a local cluster that was started with both directories.
        machine.ok(&["down"]);
        let mut first = machine.command(&["run", "true"]);
        let declared = format!("data={},scratch={}:rw", data.display(), scratch.display());
        let ran = Ran::of(first.env("GREY_WORKER_MOUNTS", declared).output().unwrap());
        assert_eq!(ran.status, 0, "{}", ran.errors);
        let run = |mounts: &[&str], script: &str| {
            let mounts: Vec<&str> = mounts.iter().flat_map(|mount| ["--mount", mount]).collect();
            machine.grey(&[&["run"], &mounts[..], &["--", "sh", "-c", script]].concat())
        };
        // Then: a task sees what it names, at the path that it chooses, and nothing else of the machine.
        let ran = run(&["data=/opt/data"], "cat /opt/data/file; ls /opt /mnt; id -un; touch /opt/data/new");
        assert_eq!(ran.text, "content\n/opt:\ndata\ntask\n", "{}", ran.errors);
        assert!(ran.errors.contains("Read-only file system"), "{}", ran.errors);
        // Then: it writes only if it asks for that, too. Links lead to its own files.
        let script = "cat /mnt/scratch/link; echo more >/mnt/scratch/more && cat /mnt/scratch/more";
        let ran = run(&["scratch"], script);
        assert_ne!(ran.status, 0, "{}", ran.text);
        assert!(!scratch.join("more").exists());
        let ran = run(&["scratch:rw"], script);
        assert_eq!((ran.status, ran.text.as_str()), (0, "more\n"), "{}", ran.errors);
        assert_eq!(std::fs::read_to_string(scratch.join("more")).unwrap(), "more\n");
        // Then: its files there do not count for its disk cap.
        let task = "disk = '1MiB'\nmounts = [{ name = 'scratch', writable = true }]\n\
                    command = ['sh', '-c', 'head -c 3000000 /dev/zero >/mnt/scratch/large']";
        machine.ok(&["job", "wait", &machine.submit("", &[task.to_owned()])]);
        assert_eq!(scratch.join("large").metadata().unwrap().len(), 3_000_000);
        // Then: a link of an image that misleads the path of a directory is no fault of the worker.
        for directory in ["image/dev/null", "image/real"] {
            std::fs::create_dir_all(machine.path(directory)).unwrap();
        }
        std::os::unix::fs::symlink("/dev/null/../../real", machine.path("image/a")).unwrap();
        let image = machine.path("image").display().to_string();
        let ran = machine.grey(&["run", "--image", &image, "--mount", "scratch=/a/m:rw", "--", "true"]);
        assert!(
            ran.errors.contains("attempt 1,") && !ran.errors.contains("infrastructure"),
            "{}",
            ran.errors
        );
        // Then: a name that no file system takes is the fault of the task.
        let ran = run(&[&format!("data=/{}", "n".repeat(256))], "true");
        assert!(ran.errors.contains("input refused"), "{}", ran.errors);
        // Then: wrong uses are refused with the reason.
        for (mount, part) in
            [("data=/usr/data", "a directory at `/usr/data`"), ("Data", "a-z"), ("data=x", "NAME=PATH")]
        {
            let ran = run(&[mount], "true");
            assert_ne!(ran.status, 0);
            assert!(ran.errors.contains(part), "{mount}: {}", ran.errors);
        }
    });
}
