//! Local clusters for both kinds of users.

use std::os::unix::fs::{PermissionsExt, chown};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};

use grey_api::ClusterStatus;
use grey_testkit::RunsGrey;
use grey_testkit::{Home, Ran, grey_binary, missing, require};
use rustix::process::{geteuid, getpid};

/// The ordinary user, who has no account.
const ORDINARY: u32 = 64_999;

/// The user as whom Grey runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Who {
    Root,
    Ordinary,
}

/// A local cluster of one user, whose tasks can run at the level `full`.
pub struct Machine {
    home: Home,
    who: Who,
    binary: PathBuf,
    /// The cgroups that belong to the ordinary user.
    groups: Vec<PathBuf>,
}

/// Runs a test for every user that this process can become.
pub fn as_each_user(test: impl Fn(&Machine)) {
    let users: &[Who] = if require("root") { &[Who::Root, Who::Ordinary] } else { &[Who::Ordinary] };
    users.iter().filter_map(|who| Machine::new(*who)).for_each(|machine| test(&machine));
}

/// The cgroups of a user, in every hierarchy that limits need.
fn delegate() -> Vec<PathBuf> {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    let name = format!("grey-test-{}-{}", getpid().as_raw_nonzero(), NEXT.fetch_add(1, Ordering::SeqCst));
    let mounted = Path::new("/sys/fs/cgroup");
    let parents = match mounted.join("cgroup.controllers").exists() {
        true => vec![mounted.to_path_buf()],
        false => ["memory", "cpu", "cpuacct", "pids"].map(|controller| mounted.join(controller)).to_vec(),
    };
    let mut groups = Vec::new();
    for group in parents.into_iter().map(|parent| parent.join(&name)) {
        // One hierarchy can have two names.
        if group.exists() {
            continue;
        }
        std::fs::create_dir(&group).unwrap();
        chown(&group, Some(ORDINARY), Some(ORDINARY)).unwrap();
        for file in ["cgroup.procs", "tasks", "cgroup.threads", "cgroup.subtree_control"] {
            let _ = chown(group.join(file), Some(ORDINARY), Some(ORDINARY));
        }
        groups.push(group);
    }
    groups
}

/// Removes a cgroup with those below it. Returns whether it is gone.
fn remove(group: &Path) -> bool {
    let below = std::fs::read_dir(group).into_iter().flatten().flatten().map(|entry| entry.path());
    for path in below.filter(|path| path.is_dir()) {
        remove(&path);
    }
    let _ = std::fs::remove_dir(group);
    !group.exists()
}

impl Machine {
    /// `None` if the worker of this user does not offer the level.
    fn new(who: Who) -> Option<Machine> {
        let (home, is_root) = (Home::new(), geteuid().is_root());
        let binary = home.path("grey");
        let groups = match who {
            Who::Ordinary if is_root => {
                // The user cannot reach the directory of the tested binary.
                if std::fs::hard_link(grey_binary(), &binary).is_err() {
                    std::fs::copy(grey_binary(), &binary).unwrap();
                }
                chown(home.path(""), Some(ORDINARY), Some(ORDINARY)).unwrap();
                delegate()
            }
            _ => Vec::new(),
        };
        let binary = if groups.is_empty() { PathBuf::from(grey_binary()) } else { binary };
        let machine = Machine { home, who, binary, groups };
        assert_eq!(machine.grey(&["run", "--", "true"]).status, 0);
        let status: ClusterStatus =
            serde_json::from_str(&machine.ok(&["cluster", "status", "--json"])).unwrap();
        if status.workers[0].sandbox != "full" {
            let doctor = machine.grey(&["doctor"]).text;
            let warnings: Vec<&str> = doctor.lines().filter(|line| line.contains("isolation")).collect();
            missing("full-isolation", &format!("{who:?}: {}", warnings.join("; ")));
            return None;
        }
        Some(machine)
    }

    pub fn who(&self) -> Who {
        self.who
    }

    /// Kills the background process with SIGKILL.
    pub fn kill_9(&self) {
        self.home.kill_9();
    }

    pub fn data(&self) -> &Path {
        self.home.data()
    }

    /// Runs the binary as the user of the tests, on the same data directory.
    pub fn grey_as_tester(&self, arguments: &[&str]) -> Ran {
        self.home.grey(arguments)
    }

    /// Runs a shell script at the level `full`, with more arguments of `grey run`.
    pub fn run(&self, arguments: &[&str], script: &str) -> Ran {
        self.grey(&[&["run", "--sandbox", "full"], arguments, &["--", "sh", "-c", script]].concat())
    }

    /// Submits tasks at the level `full`, each from the lines of its table in a task file. Returns the job.
    pub fn submit(&self, head: &str, tasks: &[String]) -> String {
        let tasks =
            tasks.iter().map(|task| format!("[[task]]\nconstraints = {{ sandbox = 'full' }}\n{task}\n"));
        let file =
            self.file("tasks.toml", format!("version = 1\n{head}{}", tasks.collect::<String>()).as_bytes());
        self.ok(&["submit", "-q", "-o", "name", file.to_str().unwrap()]).trim().to_owned()
    }

    /// Writes a file that this user can read.
    pub fn file(&self, name: &str, content: &[u8]) -> PathBuf {
        let path = self.path(name);
        std::fs::write(&path, content).unwrap();
        std::fs::set_permissions(&path, PermissionsExt::from_mode(0o644)).unwrap();
        path
    }
}

impl RunsGrey for Machine {
    fn path(&self, name: &str) -> PathBuf {
        self.home.path(name)
    }

    fn command_of(&self, program: &Path, arguments: &[&str]) -> Command {
        let mut command = self.home.command_of(program, arguments);
        if !self.groups.is_empty() {
            let entrances: Vec<PathBuf> =
                self.groups.iter().map(|group| group.join("cgroup.procs")).collect();
            let mut entering = Command::new("sh");
            let text = "for file in $ENTRANCES; do echo 0 >$file; done; exec setpriv --reuid \"$0\" --regid \"$0\" \
                        --clear-groups \"$@\"";
            entering.args(["-c", text, &ORDINARY.to_string()]).arg(program).args(arguments);
            let entrances: Vec<&str> = entrances.iter().map(|entrance| entrance.to_str().unwrap()).collect();
            entering.env("ENTRANCES", entrances.join(" ")).current_dir(self.home.path(""));
            for (name, value) in command.get_envs() {
                match value {
                    Some(value) => entering.env(name, value),
                    None => entering.env_remove(name),
                };
            }
            entering.stdin(std::process::Stdio::null()).process_group(0);
            command = entering;
        }
        command
    }

    fn command(&self, arguments: &[&str]) -> Command {
        self.command_of(&self.binary, arguments)
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        if self.groups.is_empty() {
            return;
        }
        self.grey(&["down", "--quiet"]);
        // The process that ends removes its own groups meanwhile.
        grey_testkit::wait_until("its control groups are gone", || {
            self.groups.iter().filter(|group| !remove(group)).count() == 0
        });
    }
}
