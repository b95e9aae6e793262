//! Two Unix users who exist only for the processes of a test, and a cluster whose tasks run as them.

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::RunsGrey;
use crate::cluster::TestCluster;
use crate::machine::within;
use crate::{Ran, grey_binary, require, wait_until};

/// A user whose primary group has the same name and number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Person {
    pub name: &'static str,
    pub uid: u32,
}

pub const ADA: Person = Person { name: "ada", uid: 41_501 };
pub const BOB: Person = Person { name: "bob", uid: 41_502 };
/// The name of the supplementary group of both, and of their tenant.
pub const LAB: &str = "lab";
pub const LAB_GID: u32 = 41_500;

/// A user database with [`ADA`] and [`BOB`], and their files.
pub struct Accounts {
    directory: tempfile::TempDir,
}

fn create(directory: &Path, (uid, gid): (u32, u32), mode: u32) {
    fs::create_dir_all(directory).unwrap();
    chown(directory, Some(uid), Some(gid)).unwrap();
    fs::set_permissions(directory, Permissions::from_mode(mode)).unwrap();
}

impl Accounts {
    /// `None` unless this process is root. The test is then reported as not run.
    pub fn new() -> Option<Accounts> {
        require("root").then_some(())?;
        // At the level `full`, a mount below `/tmp` would not keep its path.
        let accounts = Accounts { directory: tempfile::tempdir_in("/var/tmp").unwrap() };
        ["", "bin", "home"].iter().for_each(|name| create(&accounts.path(name), (0, 0), 0o755));
        create(&accounts.shared(), (0, LAB_GID), 0o2770);
        let mut users =
            "root:x:0:0:root:/root:/bin/bash\nnobody:x:65534:65534:nobody:/nonexistent:/bin/false\n"
                .to_owned();
        let mut groups = format!("root:x:0:\ntty:x:5:\nnogroup:x:65534:\n{LAB}:x:{LAB_GID}:ada,bob\n");
        for person @ Person { name, uid } in [ADA, BOB] {
            let home = accounts.home(person);
            create(&home, (uid, uid), 0o700);
            users += &format!("{name}:x:{uid}:{uid}:{name}:{}:/bin/bash\n", home.display());
            groups += &format!("{name}:x:{uid}:\n");
        }
        for (name, text) in [("passwd", users), ("group", groups), ("bin/grey", String::new())] {
            accounts.publish(name, text.as_bytes());
        }
        Some(accounts)
    }

    /// A path in a directory that everybody can read.
    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Writes a file there that everybody can read.
    pub fn publish(&self, name: &str, content: &[u8]) {
        fs::write(self.path(name), content).unwrap();
        fs::set_permissions(self.path(name), Permissions::from_mode(0o644)).unwrap();
    }

    /// A home directory, which has the mode 700.
    pub fn home(&self, person: Person) -> PathBuf {
        self.path("home").join(person.name)
    }

    /// A directory beside the homes, to which only the group [`LAB`] has access.
    pub fn shared(&self) -> PathBuf {
        self.path("home").join(LAB)
    }

    /// The tested binary for commands of [`Accounts::enter`]. Its own directory may be closed to other users.
    pub fn binary(&self) -> PathBuf {
        self.path("bin/grey")
    }

    /// Writes a file of mode 600 into a person's home, as that person would.
    pub fn write(&self, person: Person, name: &str, text: &str) -> PathBuf {
        let path = self.home(person).join(name);
        fs::write(&path, text).unwrap();
        chown(&path, Some(person.uid), Some(person.uid)).unwrap();
        fs::set_permissions(&path, Permissions::from_mode(0o600)).unwrap();
        path
    }

    /// The command as root, in a mount namespace with these accounts. It keeps its process id.
    pub fn enter(&self, command: &Command) -> Command {
        let script = "mount -n --bind \"$0/passwd\" /etc/passwd; mount -n --bind \"$0/group\" /etc/group
            mount -n --bind \"$1\" \"$0/bin/grey\"; shift; exec \"$@\"";
        let directory = self.directory.path().to_str().unwrap();
        let mut entered =
            within(&["unshare", "--mount", "sh", "-ec", script, directory, grey_binary()], command);
        entered.stdin(Stdio::null());
        entered
    }

    /// The command as a person who has logged in, and is in their home. `bin` comes first on the search path.
    pub fn login(&self, person: Person, command: &Command) -> Command {
        let (uid, home) = (person.uid.to_string(), self.home(person));
        let mut login =
            self.enter(&within(&["setpriv", "--reuid", &uid, "--regid", &uid, "--init-groups"], command));
        login.current_dir(&home).env("HOME", home).env("USER", person.name).env("LOGNAME", person.name);
        login.env("PATH", format!("{}:/usr/local/bin:/usr/bin:/bin", self.path("bin").display()));
        for name in
            ["XDG_CONFIG_HOME", "XDG_CACHE_HOME", "XDG_RUNTIME_DIR", "GIT_CONFIG_GLOBAL", "DOCKER_CONFIG"]
        {
            login.env_remove(name);
        }
        login
    }
}

/// A cluster of 1 server with the tenant [`LAB`]. [`ADA`] and [`BOB`] each have a submitter's token that is mapped to them.
pub struct Site {
    pub cluster: TestCluster,
    pub accounts: Accounts,
    tokens: BTreeMap<Person, String>,
}

impl Site {
    /// With the workers `w1`, `w2` and so on. `None` as for [`Accounts::new`].
    pub fn with_workers(workers: usize) -> Option<Site> {
        let accounts = Accounts::new()?;
        let mut site = Site { cluster: TestCluster::founded(1), accounts, tokens: BTreeMap::new() };
        (1..=workers).for_each(|number| site.start_worker(&format!("w{number}"), &[]));
        site.accounts.publish("ca.pem", &fs::read(site.cluster.path("ca.pem")).unwrap());
        site.operate(&["tenant", "create", LAB]);
        site.tokens = [ADA, BOB].map(|person| (person, site.map(person))).into();
        wait_until("the workers are there", || site.cluster.workers() == workers);
        Some(site)
    }

    /// Runs a command of the operator, which must succeed.
    pub fn operate(&self, arguments: &[&str]) -> String {
        let ran = self.cluster.grey(arguments);
        assert_eq!(ran.status, 0, "{arguments:?}: {}", ran.errors);
        ran.text
    }

    /// Creates a submitter's token of the tenant, and maps it to a user.
    pub fn map(&self, Person { name, uid }: Person) -> String {
        let created =
            self.operate(&["token", "create", name, "--role", "submitter", "--tenant", LAB, "--json"]);
        let created: serde_json::Value = serde_json::from_str(&created).unwrap();
        self.operate(&[
            "user",
            "map",
            name,
            "--token",
            created["id"].as_str().unwrap(),
            "--uid",
            &uid.to_string(),
        ]);
        created["token"].as_str().unwrap().to_owned()
    }

    /// Starts a root worker that knows the accounts, and declares their homes as the writable mount `home`.
    pub fn start_worker(&self, name: &str, options: &[&str]) {
        let mut worker = self.cluster.worker_command(name, Some(&self.cluster.token("worker")));
        worker.arg(format!("--mount=home={}:rw", self.accounts.path("home").display())).args(options);
        self.cluster.spawn(name, self.accounts.enter(&worker));
    }

    pub fn token(&self, person: Person) -> &str {
        &self.tokens[&person]
    }

    /// A program and its arguments under [`Accounts::login`], with the person's connection to the cluster.
    pub fn command(&self, person: Person, words: &[&str]) -> Command {
        let mut command = self.cluster.command_of(Path::new(words[0]), &words[1..]);
        command.env("GREY_TOKEN", self.token(person)).env("GREY_TENANT", LAB);
        self.accounts.login(person, command.env("GREY_CA", self.accounts.path("ca.pem")))
    }

    pub fn grey(&self, person: Person, arguments: &[&str]) -> Ran {
        Ran::of(self.command(person, &[&["grey"], arguments].concat()).output().unwrap())
    }

    /// Runs a script in a person's login shell.
    pub fn shell(&self, person: Person, script: &str) -> Ran {
        Ran::of(self.command(person, &["bash", "-c", script]).output().unwrap())
    }
}
