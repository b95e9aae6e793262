//! Faults of a server's machine: a full disk and a moved wall clock.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{BufRead, BufReader, ErrorKind, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Mutex;

/// Size of a server's separate disk, in MiB.
const DISK_MIB: u64 = 256;

/// Adds the offset in a file to the wall clock of a process that loads this library. The monotonic clock stays
/// as it is, as when a user sets the time of a machine.
const CLOCK_SOURCE: &str = r#"
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static volatile long *moved_s;

__attribute__((constructor)) static void find(void) {
    const char *path = getenv("GREY_TEST_CLOCK");
    int file = path ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    if (file < 0) return;
    void *page = mmap(NULL, sizeof(long), PROT_READ, MAP_SHARED, file, 0);
    if (page != MAP_FAILED) moved_s = page;
    close(file);
}

int clock_gettime(clockid_t clock, struct timespec *now) {
    int failed = syscall(SYS_clock_gettime, clock, now);
    if (!failed && clock == CLOCK_REALTIME && moved_s) now->tv_sec += *moved_s;
    return failed;
}

/* OpenSSL checks certificates by this function, which does not call the one above. */
time_t time(time_t *kept) {
    struct timespec now;
    if (clock_gettime(CLOCK_REALTIME, &now)) return -1;
    if (kept) *kept = now.tv_sec;
    return now.tv_sec;
}
"#;

/// Wraps a command in another one, which replaces itself with it.
pub fn within(outer: &[&str], command: &Command) -> Command {
    let (program, arguments) = outer.split_first().unwrap();
    let mut run = Command::new(program);
    run.args(arguments).arg(command.get_program()).args(command.get_args());
    for (name, value) in command.get_envs() {
        match value {
            Some(value) => run.env(name, value),
            None => run.env_remove(name),
        };
    }
    if let Some(directory) = command.get_current_dir() {
        run.current_dir(directory);
    }
    run
}

/// Namespaces of Linux that a process holds open, so that others can be started in them.
pub struct Namespaces {
    holder: Child,
    kinds: &'static [&'static str],
}

impl Namespaces {
    /// Creates namespaces of these kinds (`--net`, `--mount`), and prepares them with a script. `None` without the
    /// capability `user-namespaces`.
    pub fn open(kinds: &'static [&'static str], script: &str) -> Option<Namespaces> {
        crate::require("user-namespaces").then_some(())?;
        let script = format!("{script} && echo ready && exec sleep infinity");
        let mut unshare = Command::new("unshare");
        unshare.arg("--map-root-user").args(kinds).args(["sh", "-c", &script]);
        let mut holder = unshare.stdin(Stdio::null()).stdout(Stdio::piped()).spawn().unwrap();
        let mut said = String::new();
        BufReader::new(holder.stdout.take().unwrap()).read_line(&mut said).unwrap();
        let opened = Namespaces { holder, kinds };
        assert_eq!(said.trim(), "ready", "`{script}` failed");
        Some(opened)
    }

    /// The same command, to be started in these namespaces.
    pub fn enter(&self, command: &Command) -> Command {
        let holder = self.holder.id().to_string();
        let mut enter = vec!["nsenter", "--target", &holder, "--user", "--preserve-credentials"];
        enter.extend(self.kinds);
        enter.push("--");
        within(&enter, command)
    }
}

impl Drop for Namespaces {
    fn drop(&mut self) {
        drop(self.holder.kill());
        drop(self.holder.wait());
    }
}

/// A disk of its own for one server, in a mount namespace of its own, where the machine allows one.
pub struct SmallDisk {
    namespace: Namespaces,
    mounted_at: PathBuf,
}

impl SmallDisk {
    /// Mounts a disk at this path, for processes that start on it. `None` if this machine allows none.
    pub fn mount(at: &Path) -> Option<SmallDisk> {
        SmallDisk::mount_of_size(at, DISK_MIB)
    }

    pub fn mount_of_size(at: &Path, mib: u64) -> Option<SmallDisk> {
        std::fs::create_dir(at).unwrap();
        let script = format!("mount -t tmpfs -o size={mib}m,nr_inodes=2000 none '{}'", at.display());
        let namespace = Namespaces::open(&["--mount"], &script)?;
        Some(SmallDisk { namespace, mounted_at: at.to_owned() })
    }

    /// The same command, to be started on this disk.
    pub fn enter(&self, command: &Command) -> Command {
        self.namespace.enter(command)
    }

    /// Path of the disk outside of its namespace.
    pub fn seen_at(&self) -> PathBuf {
        let root = PathBuf::from(format!("/proc/{}/root", self.namespace.holder.id()));
        root.join(self.mounted_at.strip_prefix("/").unwrap())
    }

    pub fn fill(&self) {
        let mut file = File::create(self.seen_at().join("fill")).unwrap();
        let piece = vec![0; 64 * 1024];
        loop {
            match file.write(&piece) {
                Ok(1..) => {}
                Ok(0) => panic!("nothing can be written, and it is no error"),
                Err(error) if error.kind() == ErrorKind::StorageFull => return,
                Err(error) => panic!("{error}"),
            }
        }
    }

    /// Fills the disk up to so many free bytes.
    pub fn fill_except(&self, left_bytes: u64) {
        let mut file = File::create(self.seen_at().join("fill")).unwrap();
        let free_bytes = || {
            let disk = rustix::fs::statvfs(self.seen_at()).unwrap();
            disk.f_bavail * disk.f_frsize
        };
        while free_bytes() > left_bytes {
            file.write_all(&[0; 64 * 1024]).unwrap();
        }
    }

    /// Creates empty files until no inode is left.
    pub fn use_up_inodes(&self) {
        let mut created = (0..).map(|number| File::create(self.seen_at().join(format!("empty{number}"))));
        assert_eq!(created.find_map(Result::err).map(|error| error.kind()), Some(ErrorKind::StorageFull));
    }

    pub fn free(&self) {
        std::fs::remove_file(self.seen_at().join("fill")).unwrap();
    }
}

/// A wall clock that can be moved under processes that run.
pub struct Clock {
    shared_object: PathBuf,
    /// The machines whose clocks are wrong.
    moved: Mutex<BTreeSet<String>>,
}

impl Clock {
    /// Compiles the library that processes load, with the compiler that links this test.
    pub fn new(directory: &Path) -> Clock {
        let (source, shared_object) = (directory.join("clock.c"), directory.join("clock.so"));
        std::fs::write(&source, CLOCK_SOURCE).unwrap();
        let mut compiler = Command::new("cc");
        compiler.args(["-shared", "-fPIC", "-O1", "-o"]).arg(&shared_object).arg(&source);
        assert!(compiler.status().unwrap().success());
        Clock { shared_object, moved: Mutex::default() }
    }

    fn file(&self, name: &str) -> PathBuf {
        self.shared_object.with_file_name(format!("{name}.clock"))
    }

    /// Gives a command the clock of a machine.
    pub fn wear(&self, name: &str, command: &mut Command) {
        let file = self.file(name);
        if !file.exists() {
            std::fs::write(&file, 0i64.to_le_bytes()).unwrap();
        }
        command.env("LD_PRELOAD", &self.shared_object).env("GREY_TEST_CLOCK", file);
    }

    /// Sets the clock of a machine to the true time plus so many seconds.
    pub fn set(&self, name: &str, seconds: i64) {
        let file = File::options().write(true).create(true).truncate(false).open(self.file(name)).unwrap();
        file.write_all_at(&seconds.to_le_bytes(), 0).unwrap();
        let mut moved = self.moved.lock().unwrap();
        if seconds == 0 {
            moved.remove(name)
        } else {
            moved.insert(name.to_owned())
        };
    }

    /// Whether any machine has another time than this process.
    pub(crate) fn is_moved(&self) -> bool {
        !self.moved.lock().unwrap().is_empty()
    }
}
