//! Generated file operations have the same effect in a task as in a plain copy of its project.
//!
//! `GREY_TEST_CASES` sets the number of cases for each user, and `GREY_TEST_SEED` the first one.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use grey_proof::{Digest, DigestBuilder};
use grey_testkit::RunsGrey;
use grey_testkit::cluster::TestCluster;
use grey_testkit::user::User;
use grey_testkit::{Home, Ran, finish, kill, require, wait_until};

use super::machine::{Machine, as_each_user};

/// Few names, so that operations meet. Each can become a file, a directory or a symlink.
const NAMES: [&str; 12] =
    ["a", "b", "c", "big", "twin", "d", "d/a", "d/b", "d/e", "d/e/a", "link", "'new é'"];
/// The project. Files of equal size invite a confusion. `SIZE` is that of the large ones.
const PROJECT: &str =
    "mkdir -p d/e empty; for f in a b d/a d/e/a; do printf %-6s $f > $f; done; chmod +x b; ln -s a link
    for f in big twin; do echo $f > $f; truncate -s SIZE $f; done";
/// `X` and `Y` are paths, `Z` is a name, and `N` a number.
const OPERATIONS: [&str; 24] = [
    "printf %-6s N > X",
    "echo N >> X",
    "printf N | dd of=X conv=notrunc",
    "touch -r X .time; printf N | dd of=X conv=notrunc; touch -r .time X; rm .time",
    "cp -p X Y",
    "cp -p X Y",
    // A copy of a directory into itself stops halfway, at a place that depends on the order of its inodes.
    "case $(realpath -m Y)/ in \"$(realpath X)\"/*) ;; *) cp -a X Y;; esac",
    "cp X Y",
    "mv X Y",
    "mv X .swap && { mv Y X; mv .swap Y; }",
    "mv X $TMPDIR/away; mv $TMPDIR/away Y; rm -rf $TMPDIR/away",
    "rm X",
    "rm -r X",
    "rm -r X; mkdir X",
    "rm -r X; echo N > X",
    "mkdir -p X",
    "chmod u+x X",
    "[ -d X ] || chmod a-x X",
    "touch X",
    "truncate -s N X",
    "gzip -n X",
    "sed -i s/a/N/ X",
    "ln -sfn Z X",
    // A checkpoint keeps no hard links, so this one comes last.
    "ln X Y",
];

pub(crate) struct Random(pub(crate) u64);

impl Random {
    pub(crate) fn below(&mut self, bound: usize) -> usize {
        self.0 = u64::from_le_bytes(*Digest::of(&self.0.to_le_bytes()).0.first_chunk().unwrap());
        (self.0 % bound as u64) as usize
    }

    /// A script of some of these operations. It goes on after those that fail.
    fn script(&mut self, operations: &[&str]) -> String {
        let mut lines = Vec::new();
        for _ in 0..=self.below(8) {
            let [x, y] = [(); 2].map(|()| NAMES[self.below(NAMES.len())]);
            let (z, n) = (["a", "b", "d", "none"][self.below(4)], self.below(10).to_string());
            lines.push(
                operations[self.below(operations.len())]
                    .replace('X', x)
                    .replace('Y', y)
                    .replace('Z', z)
                    .replace('N', &n),
            );
        }
        format!("{{ {}\n}} 2>/dev/null; true", lines.join("\n"))
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Entry {
    Directory,
    Link(PathBuf),
    File(Digest, bool),
}

static ZEROS: [u8; 16_384] = [0; 16_384];

fn file_at(path: &Path) -> Option<Entry> {
    let facts = path.metadata().ok().filter(|facts| facts.is_file())?;
    // Large files are nearly all zeros, and hashing those would take most of the test's time.
    let (bytes, mut hash) = (std::fs::read(path).unwrap(), DigestBuilder::domain("file"));
    bytes.chunks(ZEROS.len()).for_each(|block| hash.field(if block == ZEROS { &[] } else { block }));
    Some(Entry::File(hash.finish(), facts.permissions().mode() & 0o100 != 0))
}

fn entries(top: &Path) -> BTreeMap<PathBuf, Entry> {
    let (mut found, mut waiting) = (BTreeMap::new(), vec![top.to_owned()]);
    while let Some(directory) = waiting.pop() {
        for path in directory.read_dir().unwrap().map(|entry| entry.unwrap().path()) {
            let entry = path.read_link().ok().map(Entry::Link).or_else(|| file_at(&path));
            if entry.is_none() && !path.ends_with("grey-kept") {
                waiting.push(path.clone());
            }
            found.insert(path.strip_prefix(top).unwrap().to_owned(), entry.unwrap_or(Entry::Directory));
        }
    }
    found.remove(Path::new("grey-kept"));
    found
}

/// A project, a plain copy of it, and 2 scripts with a restart between them.
struct Case {
    seed: u64,
    top: PathBuf,
    scripts: [String; 2],
}

impl Case {
    /// `shell` runs a script as the user of the task's command.
    fn new(seed: u64, top: PathBuf, shell: impl FnOnce(&str)) -> Case {
        let mut random = Random(seed);
        // Above 32 MiB, a worker that is root shares its inputs through an overlay.
        let project = PROJECT.replace("SIZE", if seed.is_multiple_of(7) { "17M" } else { "600K" });
        let top_shown = top.display();
        shell(&format!(
            "rm -rf {top_shown}; mkdir -p {top_shown}/sent {top_shown}/tmp; cd {top_shown}/sent; {project}
             cd ..; find sent -exec touch -h -d 2020-01-01 {{}} +; cp -a sent plain; cp -a sent project"
        ));
        let scripts = [random.script(&OPERATIONS[..OPERATIONS.len() - 1]), random.script(&OPERATIONS)];
        Case { seed, top, scripts }
    }

    fn run_plainly(&self, script: &str) {
        let mut shell = Command::new("sh");
        shell.args(["-c", script]).current_dir(self.top.join("plain")).env("TMPDIR", self.top.join("tmp"));
        assert!(shell.status().unwrap().success());
    }

    /// An attempt that resumes gets all inputs again, also those that an earlier one has removed.
    fn restore_inputs(&self) {
        let (sent, plain) = (self.top.join("sent"), self.top.join("plain"));
        for (path, entry) in entries(&sent) {
            let place = plain.join(&path);
            let is_directory =
                |above: &Path| plain.join(above).symlink_metadata().is_ok_and(|facts| facts.is_dir());
            if place.symlink_metadata().is_err() && path.ancestors().skip(1).all(is_directory) {
                match entry {
                    Entry::Directory => std::fs::create_dir(place).unwrap(),
                    Entry::Link(target) => std::os::unix::fs::symlink(target, place).unwrap(),
                    Entry::File(..) => drop(std::fs::copy(sent.join(&path), place).unwrap()),
                }
            }
        }
    }

    fn arguments(&self, options: &[&str], script: &str) -> Vec<String> {
        let project = self.top.join("project").display().to_string();
        let start = ["run", "--buffered", "--project", &project, "--results", &project];
        [&start, options, &["--", "sh", "-c", script]].concat().into_iter().map(str::to_owned).collect()
    }

    /// A checkpoint has a symlink to a file as a copy. All else must be equal.
    fn assert_same(&self, ran: &Ran) {
        let context = format!("seed {}\n{}\n{}", self.seed, self.scripts.join("\n# restart\n"), ran.errors);
        assert!(ran.status == 0 && !ran.errors.contains("left out"), "{context}");
        let [plain, mut fetched] = ["plain", "project"].map(|name| entries(&self.top.join(name)));
        for (path, expected) in plain {
            let (found, copy) = (fetched.remove(&path), file_at(&self.top.join("plain").join(&path)));
            let is_copy = copy.is_some() && copy == file_at(&self.top.join("project").join(&path));
            assert!(
                found.as_ref() == Some(&expected) || is_copy,
                "{path:?}: {found:?}, not {expected:?}; {context}"
            );
        }
        assert!(fetched.is_empty(), "further: {fetched:?}; {context}");
    }
}

pub(crate) fn seeds(usual: u64) -> std::ops::Range<u64> {
    let number = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    let first = number("GREY_TEST_SEED").unwrap_or(0);
    first..first + number("GREY_TEST_CASES").unwrap_or(usual)
}

/// Runs the scripts of a case in one attempt or, for some seeds, in 2 with a checkpoint between them.
fn compare(case: &Case, level: &str, grey: impl FnOnce(&[&str]) -> Ran) {
    let ([first, second], resumes) = (&case.scripts, case.seed % 5 == 1);
    case.run_plainly(first);
    if resumes {
        case.restore_inputs();
    }
    case.run_plainly(second);
    let script = match resumes {
        true => {
            format!("[ -e $GREY_STATE/last ] || {{ {first}\n: > $GREY_STATE/1.done; exit 1; }}\n{second}")
        }
        false => format!("{first}\n{second}"),
    };
    let options = ["--sandbox", level, "--resume", "--retries", "1"];
    let arguments = case.arguments(&options[..if resumes { 5 } else { 2 }], &script);
    let ran = grey(&Vec::from_iter(arguments.iter().map(String::as_str)));
    assert!(ran.errors.contains(&format!("sandbox {level}")), "{}", ran.errors);
    case.assert_same(&ran);
}

fn shell(script: &str) {
    assert!(Command::new("sh").args(["-ec", script]).status().unwrap().success());
}

#[test]
fn results_equal_a_plain_copy_at_each_level_of_a_capable_worker_also_after_a_checkpoint() {
    as_each_user(|machine| {
        let owned =
            format!("chown -R --reference {} {}", machine.path("").display(), machine.path("case").display());
        for seed in seeds(24) {
            let case = Case::new(seed, machine.path("case"), |script| shell(&format!("{script}; {owned}")));
            compare(&case, ["pid-namespace", "limits", "full"][seed as usize % 3], |arguments| {
                machine.grey(arguments)
            });
        }
    });
}

/// Waits for the next tick of the files' clock, so that the order of times does not depend on speed.
const TICK: &str = "touch $TMPDIR/0; until touch $TMPDIR/1; [ $TMPDIR/1 -nt $TMPDIR/0 ]; do :; done";
/// Prints each file with the rank of its time.
const ORDER: &str = "find . -type f ! -path '*grey*' ! -name .gitignore -printf '%T@ %p\\n' | LC_ALL=C sort |
    awk '{ rank += $1 \"\" != last; last = $1 \"\"; $1 = rank; print }'";

/// Runs 3 scripts one after the other in a project of `grey init`, and interrupts the last one.
fn compare_like_shell(machine: &Machine, case: &Case) {
    let project = case.top.join("project");
    let start = |script: &str| {
        let level = ["pid-namespace", "full"][case.seed as usize % 2];
        let mut command = machine.command(&["run", "--sandbox", level, "sh", "-c", script]);
        command.current_dir(&project).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
    };
    let files = |top: &str| {
        let mut found = entries(&case.top.join(top));
        found.retain(|path, _| !path.to_string_lossy().contains("grey"));
        found
    };
    machine.ok(&["init", project.to_str().unwrap()]);
    let mut random = Random(case.seed);
    let mut told = format!("seed {}", case.seed);
    let mut next_script = || {
        let script = random.script(&OPERATIONS[..OPERATIONS.len() - 1]).replace('\n', &format!("\n{TICK}\n"));
        told += &format!("\n# run\n{}", script.replace(&format!("{TICK}\n"), ""));
        (script, told.clone())
    };
    for _ in 0..2 {
        let (script, told) = next_script();
        case.run_plainly(&script);
        let ran = finish(start(&script));
        assert!(ran.status == 0 && !ran.errors.contains("not sent"), "{told}\n{ran:?}");
        assert_eq!(files("project"), files("plain"), "{told}\n{}", ran.errors);
        let plain = Command::new("sh").args(["-c", ORDER]).current_dir(case.top.join("plain")).output();
        assert_eq!(finish(start(ORDER)).text, Ran::of(plain.unwrap()).text, "{told}");
    }
    let (script, told) = next_script();
    case.run_plainly(&script);
    let mut expected = files("project");
    let mut run = start(&format!(
        "save() {{ {script}; exit; }}; trap save INT; echo begun; while :; do sleep 0.05; done"
    ));
    BufReader::new(run.stdout.as_mut().unwrap()).read_line(&mut String::new()).unwrap();
    kill(run.id().cast_signed(), "INT");
    let ran = finish(run);
    // A cancelled run removes nothing.
    expected.extend(files("plain"));
    let is_reachable = |path: &Path| {
        path.ancestors()
            .skip(1)
            .all(|above| expected.get(above).is_none_or(|entry| *entry == Entry::Directory))
    };
    let expected = BTreeMap::from_iter(expected.clone().into_iter().filter(|(path, _)| is_reachable(path)));
    assert_eq!((ran.status, files("project")), (130, expected), "{told}\n{}", ran.errors);
}

#[test]
fn runs_like_a_shell_equal_a_plain_copy_with_ignored_files_removals_times_and_an_interrupt() {
    as_each_user(|machine| {
        let top = machine.path("case");
        let rest = format!(
            "for top in plain project; do printf 'a\\ne\\n' > $top/.gitignore; touch -d 2019-01-01 $top/b; done
             chown -R --reference {} .",
            machine.path("").display()
        );
        for seed in seeds(8) {
            let case = Case::new(seed + (1 << 34), top.clone(), |script| shell(&format!("{script}; {rest}")));
            compare_like_shell(machine, &case);
        }
    });
}

#[test]
fn results_equal_a_plain_copy_without_namespaces_also_after_a_checkpoint() {
    if !require("user-namespaces") {
        return;
    }
    // Given: the local cluster starts in a user namespace that allows no further ones, as in a container.
    let home = Home::new();
    home.runs(
        "unshare --map-root-user sh -ec \
         'for kind in user pid; do echo 0 > /proc/sys/user/max_${kind}_namespaces; done; grey run true'",
    );
    for seed in seeds(12) {
        compare(&Case::new(seed + (1 << 32), home.path("case"), shell), "process-group", |arguments| {
            home.grey(arguments)
        });
    }
}

#[test]
fn results_equal_a_plain_copy_after_a_restart_of_the_worker() {
    let cluster = TestCluster::founded(1);
    cluster.start_worker("w1");
    for seed in seeds(3).take(200) {
        let case = Case::new(seed + (1 << 33), cluster.path("case"), shell);
        let ([first, second], [reached, go]) =
            (&case.scripts, ["reached", "go"].map(|name| case.top.join(name)));
        case.run_plainly(&format!("{first}\n{second}"));
        let wait = format!(
            "echo $GREY_ATTEMPT >> {}; until [ -e {} ]; do sleep 0.05; done",
            reached.display(),
            go.display()
        );
        let arguments = case.arguments(&["--disconnect", "1m"], &format!("{first}\n{wait}\n{second}"));
        let mut run = cluster.command(&Vec::from_iter(arguments.iter().map(String::as_str)));
        let run = run.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        wait_until("the first script has run", || reached.exists());
        cluster.kill_9("w1");
        cluster.restart_worker("w1");
        std::fs::write(go, "").unwrap();
        case.assert_same(&finish(run));
    }
}
