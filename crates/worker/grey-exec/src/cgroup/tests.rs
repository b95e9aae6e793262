//! Version 2 on a tree of files that a test makes. `tests/process/limits.rs` uses the system's groups.

use super::*;

const CAPS: Caps = Caps { cpu_millicores: Some(1_500), memory_bytes: 64 << 20, processes: 64 };

/// Files that the kernel would create in a group.
fn fill(group: &Path) {
    std::fs::create_dir_all(group).unwrap();
    for (name, text) in [
        ("cgroup.controllers", "cpuset cpu io memory pids\n"),
        ("cgroup.subtree_control", ""),
        ("cgroup.procs", ""),
        ("cgroup.kill", ""),
        ("memory.max", "max\n"),
        ("memory.swap.max", "max\n"),
        ("memory.current", "4096\n"),
        ("memory.peak", "8192\n"),
        ("memory.events", "low 0\nhigh 0\nmax 3\noom 1\noom_kill 2\noom_group_kill 0\n"),
        ("pids.max", "max\n"),
        ("cpu.max", "max 100000\n"),
        ("cpu.weight", "100\n"),
        ("cpu.stat", "usage_usec 0\nuser_usec 0\nsystem_usec 0\n"),
    ] {
        std::fs::write(group.join(name), text).unwrap();
    }
}

struct Tree {
    root: tempfile::TempDir,
}

impl Tree {
    fn new() -> Tree {
        let tree = Tree { root: tempfile::tempdir().unwrap() };
        fill(&tree.own());
        tree
    }

    fn own(&self) -> PathBuf {
        self.root.path().join("service")
    }

    fn mounted(&self) -> Mounted {
        let at = self.root.path().display();
        Mounted {
            mounts: format!("30 24 0:26 / {at} rw,nosuid - cgroup2 cgroup2 rw,nsdelegate").into(),
            groups: "0::/service".to_owned(),
        }
    }

    fn open(&self) -> Result<Groups, Unenforceable> {
        let digest = Digest::of(b"/work").to_string();
        fill(&self.own().join(format!("grey-{}", &digest[..16])));
        Groups::open(&self.mounted(), Path::new("/work"), 2_000)
    }

    fn group(&self, groups: &Groups, number: u64) -> PathBuf {
        let group = Group { number, caps: CAPS, before: Counters::default() };
        groups.cgroup_files(&group)[0].parent().unwrap().to_path_buf()
    }
}

#[test]
fn version_2_group_gets_limits_and_its_usage_is_the_difference() {
    let tree = Tree::new();
    let groups = tree.open().unwrap();
    let text = |path: PathBuf| std::fs::read_to_string(path).unwrap();
    assert_eq!(text(tree.own().join("cgroup.subtree_control")), "+memory +pids +cpu");
    let path = tree.group(&groups, 1);
    assert_eq!(text(path.parent().unwrap().join("cpu.weight")), "200");
    fill(&path);
    let group = groups.take(CAPS, 500).unwrap();
    assert_eq!(groups.cgroup_files(&group), [path.join("cgroup.procs")]);
    for (name, expected) in [
        ("memory.max", "67108864"),
        ("memory.swap.max", "0"),
        ("pids.max", "64"),
        ("cpu.max", "150000 100000"),
        ("cpu.weight", "50"),
    ] {
        assert_eq!(text(path.join(name)), expected, "{name}");
    }
    std::fs::write(path.join("cpu.stat"), "usage_usec 251000\n").unwrap();
    std::fs::write(path.join("memory.events"), "oom 2\noom_kill 3\n").unwrap();
    let usage = groups.usage(&group).unwrap();
    let after = Counters { cpu_time_us: 251_000, memory_kills: 3 };
    let expected =
        GroupUsage { after, cpu_time_us: 251_000, peak_memory_bytes: Some(8_192), memory_kills: 1 };
    assert_eq!(usage, expected);
    // When: the group is used again, its counters start anew.
    groups.put_back(group).unwrap();
    let again = groups.take(Caps { cpu_millicores: None, ..CAPS }, 0).unwrap();
    assert_eq!((again.number, text(path.join("cpu.max"))), (1, "max 100000".to_owned()));
    assert_eq!(text(path.join("cpu.weight")), "1");
    let usage = groups.usage(&again).unwrap();
    assert_eq!((usage.cpu_time_us, usage.memory_kills), (0, 0));
}

#[test]
fn group_whose_processes_were_killed_is_not_used_again() {
    let tree = Tree::new();
    let groups = tree.open().unwrap();
    let path = tree.group(&groups, 1);
    fill(&path);
    fill(&tree.group(&groups, 2));
    let group = groups.take(CAPS, 500).unwrap();
    std::fs::write(path.join("cgroup.procs"), "4194305\n").unwrap();
    std::thread::scope(|scope| {
        // The kernel ends the processes. It would also remove the files with their directory.
        scope.spawn(|| {
            while std::fs::read(path.join("cgroup.kill")).unwrap().is_empty() {
                std::thread::yield_now();
            }
            std::fs::write(path.join("cgroup.procs"), "").unwrap();
        });
        assert_eq!(groups.put_back(group).unwrap_err().kind(), io::ErrorKind::DirectoryNotEmpty);
    });
    assert_eq!(groups.take(CAPS, 500).unwrap().number, 2);
}

#[test]
fn version_2_group_of_an_earlier_worker_does_not_report_the_peak_of_earlier_attempts() {
    let tree = Tree::new();
    let groups = tree.open().unwrap();
    fill(&tree.group(&groups, 1));
    let peak = |cpu_time_us| {
        let group = Group { number: 1, caps: CAPS, before: Counters { cpu_time_us, memory_kills: 0 } };
        groups.usage(&group).unwrap().peak_memory_bytes
    };
    assert_eq!((peak(0), peak(500)), (Some(8_192), None));
}

#[test]
fn version_2_names_what_is_missing() {
    let tree = Tree::new();
    std::fs::write(tree.own().join("cgroup.controllers"), "cpu io\n").unwrap();
    let error = tree.open().err().unwrap();
    assert_eq!(error.obstacle, LimitsObstacle::MissingController);
    assert!(error.to_string().contains("does not list `memory`"), "{error}");
    let nothing = Mounted { mounts: Vec::new(), groups: String::new() };
    let error = Groups::open(&nothing, Path::new("/work"), 0).err().unwrap();
    assert_eq!(error.obstacle, LimitsObstacle::NoControlGroups);
}

#[test]
fn worker_in_its_own_group_divides_the_group_above() {
    let tree = Tree::new();
    fill(&tree.own().join(find::WORKER_GROUP));
    let mut mounted = tree.mounted();
    mounted.groups = format!("0::/service/{}", find::WORKER_GROUP);
    assert_eq!(Found::among(&mounted), Ok(Found::Version2 { group: tree.own() }));
}
