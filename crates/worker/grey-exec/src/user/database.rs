//! The accounts of this machine.
//!
//! A static binary cannot load the modules for LDAP or SSSD, and a call into one could not be stopped. So the machine's
//! own `getent` and `id` answer.

use std::collections::HashMap;
use std::io::{self, Read};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use grey_core::{RunAs, UnixUser};
use parking_lot::Mutex;
use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::Errno;
use rustix::process::Gid;

use super::Identity;
use crate::encoding::LIST_ITEMS;
use crate::os::clock::{in_ns, timespec};

const ANSWER_TIMEOUT: Duration = Duration::from_secs(15);
/// The poll interval for the exit of a program that has closed its output.
const EXIT_INTERVAL: Duration = Duration::from_millis(1);
/// The time after which changed groups, or the removal of an account, apply to new attempts.
const ACCOUNT_LIFETIME: Duration = Duration::from_secs(60);
/// A failure is kept, too, so that the tasks of an array do not each wait for it.
const FAILURE_LIFETIME: Duration = Duration::from_secs(2);
const MAX_ACCOUNTS: usize = 4_096;
const MAX_ANSWER_BYTES: usize = 4 << 20;
/// The exit status of `getent` for an unknown key.
const NOT_FOUND: i32 = 2;

/// The most groups that Linux gives a process.
const MAX_GROUPS: usize = 65_536;
const _: () = assert!(MAX_GROUPS <= LIST_ITEMS);

/// The reason why nothing runs as a user.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum AccountError {
    /// The mapping does not fit the accounts. This must not count against the worker, which serves other users well.
    #[error("the worker refuses the user {0}: {1}")]
    Refused(RunAs, String),
    #[error("the worker cannot look up the user {0}: {1}")]
    Unavailable(RunAs, String),
}

#[derive(Debug)]
pub(crate) struct Account {
    pub(crate) name: String,
    pub(crate) identity: Identity,
    pub(crate) home: PathBuf,
    pub(crate) shell: String,
    group_lines: OnceLock<String>,
}

impl Account {
    /// Its groups in the form of `/etc/group`. Their names cost a request each, and only the level `full` needs them.
    pub(crate) fn group_lines(&self) -> &str {
        self.group_lines.get_or_init(|| {
            // Access depends only on the numbers.
            let (_, described) = ask(&["id", &self.name], ANSWER_TIMEOUT).unwrap_or_default();
            group_lines(&self.name, &self.identity.groups, &described)
        })
    }
}

/// `described` is the output of `id`. A group without a name there is named by its number.
fn group_lines(user: &str, groups: &[Gid], described: &str) -> String {
    let listed = described.split_once(" groups=").unwrap_or_default().1.trim_end().split(',');
    let names: HashMap<&str, &str> =
        listed.filter_map(|group| group.strip_suffix(')')?.split_once('(')).collect();
    let line = |group: &Gid| {
        let number = group.as_raw().to_string();
        let name = names.get(number.as_str()).copied().filter(|name| !name.contains([':', '\n']));
        format!("{}:x:{number}:{user}\n", name.unwrap_or(&number))
    };
    groups.iter().map(line).collect()
}

type Found = Result<Arc<Account>, AccountError>;
/// An answer with its expiry. Its lock lets only the tasks of the same user wait for a lookup.
type Slot = Arc<Mutex<Option<(Found, Instant)>>>;

/// The recent answers, so that short tasks start no lookups.
#[derive(Default)]
pub(crate) struct Accounts(Mutex<HashMap<(String, u32), Slot>>);

impl Accounts {
    /// Blocks the thread, for at most twice `ANSWER_TIMEOUT`.
    pub(crate) fn find(&self, user: &RunAs) -> Found {
        let slot = {
            let mut slots = self.0.lock();
            if slots.len() >= MAX_ACCOUNTS {
                slots.clear();
            }
            slots.entry((user.name.clone(), user.uid)).or_default().clone()
        };
        let mut known = slot.lock();
        if let Some((found, _)) = known.as_ref().filter(|(_, expiry)| Instant::now() < *expiry) {
            return found.clone();
        }
        let found = look_up(user, |words| ask(words, ANSWER_TIMEOUT)).map(Arc::new);
        let lifetime = if found.is_ok() { ACCOUNT_LIFETIME } else { FAILURE_LIFETIME };
        *known = Some((found.clone(), Instant::now() + lifetime));
        found
    }

    /// Runs `work` with the access to files that a task of this user has. Without a user, that is the worker's own.
    pub(crate) fn with_rights_of<T: Send>(
        &self,
        user: Option<&RunAs>,
        work: impl FnOnce() -> T + Send,
    ) -> Result<T, AccountError> {
        let Some(user) = user else { return Ok(work()) };
        self.find(user)?
            .identity
            .run(work)
            .map_err(|error| AccountError::Unavailable(user.clone(), error.to_string()))
    }
}

/// The home of this process's user, which `HOME` need not name.
pub(crate) fn own_home() -> Option<PathBuf> {
    static HOME: OnceLock<Option<PathBuf>> = OnceLock::new();
    let look_up = || {
        let uid = rustix::process::geteuid().as_raw().to_string();
        let (_, entry) = ask(&["getent", "passwd", &uid], ANSWER_TIMEOUT).ok()?;
        entry.lines().next()?.rsplit(':').nth(1).map(PathBuf::from)
    };
    HOME.get_or_init(look_up).clone()
}

fn look_up(
    user: &RunAs,
    ask: impl Fn(&[&str]) -> io::Result<(i32, String)>,
) -> Result<Account, AccountError> {
    let refused = |why: &str| AccountError::Refused(user.clone(), why.to_owned());
    let unavailable = |program: &str, why: &str| {
        AccountError::Unavailable(user.clone(), format!("`{program}` fails: {why}"))
    };
    if user.check().is_err() {
        return Err(refused("it is root or a user of the system, or its name is invalid"));
    }
    let unknown = || refused("it has no such account; an operator can create it, or correct `grey user map`");
    let answer = |program: &str, table: &str, key: &str| match ask(&[program, table, key]) {
        Ok((0, text)) => Ok(text),
        Ok((NOT_FOUND, _)) => Err(unknown()),
        Ok((status, _)) => Err(unavailable(program, &format!("exit code {status}"))),
        Err(error) => Err(unavailable(program, &error.to_string())),
    };
    // `getent` takes a name of digits, such as a student's number, for a uid.
    let is_number = user.name.bytes().all(|byte| byte.is_ascii_digit());
    let entry =
        answer("getent", "passwd", &if is_number { user.uid.to_string() } else { user.name.clone() })?;
    let garbled = |program| unavailable(program, "its output is not understood");
    let fields: Vec<&str> = entry.lines().next().unwrap_or_default().split(':').collect();
    let [name, _, uid, gid, _, .., home, shell] = fields[..] else { return Err(garbled("getent")) };
    let id = |text: &str| text.parse::<u32>().ok().filter(|id| *id != u32::MAX);
    let (uid, gid) = id(uid).zip(id(gid)).ok_or_else(|| garbled("getent"))?;
    if name.starts_with('-') || (is_number && name != user.name) {
        return Err(unknown());
    }
    if uid != user.uid {
        return Err(refused(&format!(
            "its account of that name has the uid {uid}; an operator can correct the account or `grey user map`"
        )));
    }
    if gid == 0 {
        return Err(refused("the primary group of the account is root; an operator can give it another one"));
    }
    let groups: Option<Vec<Gid>> =
        answer("id", "-G", name)?.split_whitespace().map(|group| id(group).map(Gid::from_raw)).collect();
    let groups = groups.filter(|groups| !groups.is_empty()).ok_or_else(|| garbled("id"))?;
    if groups.len() > MAX_GROUPS {
        return Err(refused(&format!(
            "the account has {} groups, and the limit is {MAX_GROUPS}",
            groups.len()
        )));
    }
    Ok(Account {
        name: name.to_owned(),
        identity: Identity { user: UnixUser { uid, gid }, groups },
        home: home.into(),
        shell: if shell.is_empty() { "/bin/sh" } else { shell }.to_owned(),
        group_lines: OnceLock::new(),
    })
}

/// The exit status and the output of a program, which is killed if it takes too long.
fn ask(words: &[&str], timeout: Duration) -> io::Result<(i32, String)> {
    let (program, arguments) = words.split_first().ok_or(io::ErrorKind::InvalidInput)?;
    let mut command = Command::new(program);
    command
        .args(arguments)
        .env("LC_ALL", "C")
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::null());
    let mut child = command.spawn()?;
    read_answer(&mut child, timeout).inspect_err(|_| drop(child.kill().and_then(|()| child.wait())))
}

fn read_answer(child: &mut Child, timeout: Duration) -> io::Result<(i32, String)> {
    let (begun, mut output) = (Instant::now(), child.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?);
    let (mut bytes, mut piece) = (Vec::new(), [0; 4_096]);
    while let Some(left) = timeout.checked_sub(begun.elapsed()) {
        match poll(&mut [PollFd::new(&output, PollFlags::IN)], Some(&timespec(in_ns(left)))) {
            Ok(0) | Err(Errno::INTR) => continue,
            polled => polled?,
        };
        let count = output.read(&mut piece)?;
        bytes.extend(piece.iter().take(count));
        if bytes.len() > MAX_ANSWER_BYTES {
            return Err(io::Error::other(format!("it prints more than {MAX_ANSWER_BYTES} bytes")));
        }
        if count == 0 {
            if let Some(status) = child.try_wait()? {
                let code = status.code().ok_or_else(|| io::Error::other(status.to_string()))?;
                return Ok((code, String::from_utf8_lossy(&bytes).into_owned()));
            }
            std::thread::sleep(EXIT_INTERVAL);
        }
    }
    Err(io::Error::other(format!("no answer within {} s", timeout.as_secs())))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(
        name: &str,
        uid: u32,
        (status, entry): (i32, &str),
        groups: &str,
    ) -> Result<Account, AccountError> {
        look_up(&RunAs { name: name.to_owned(), uid }, |words| {
            Ok(if words[0] == "getent" { (status, entry.to_owned()) } else { (0, groups.to_owned()) })
        })
    }

    #[test]
    fn account_has_the_spelling_and_the_groups_of_the_database() {
        let account =
            found("Ada@lab", 1_500, (0, "ada:*:1500:100:Ada: room 1:/home/ada:\n"), "100 44\n").unwrap();
        assert_eq!(
            (&*account.name, account.home.to_str(), &*account.shell),
            ("ada", Some("/home/ada"), "/bin/sh")
        );
        let groups = [100, 44].map(Gid::from_raw).to_vec();
        assert_eq!(account.identity, Identity { user: UnixUser { uid: 1_500, gid: 100 }, groups });
        let described = "uid=1500(ada) gid=100(domain users) groups=44,100(domain users)\n";
        assert_eq!(
            group_lines("ada", &account.identity.groups, described),
            "domain users:x:100:ada\n44:x:44:ada\n"
        );
    }

    #[test]
    fn wrong_mapping_is_refused_and_a_broken_database_is_the_workers_fault() {
        for (name, uid, entry, groups, is_refused, reason) in [
            ("root", 0, (0, "root:x:0:0::/:"), "0", true, "is root"),
            ("daemon", 1, (0, "daemon:x:1:1::/:"), "1", true, "of the system"),
            ("toor", 1_500, (0, "toor:x:0:1::/:"), "1", true, "has the uid 0"),
            ("ada", 1_500, (2, ""), "", true, "no such account"),
            ("1500", 1_500, (0, "ada:x:1500:1::/:"), "1", true, "no such account"),
            ("ada", 1_500, (0, "ada:x:1500:0::/:"), "0", true, "primary group"),
            ("ada", 1_500, (1, ""), "", false, "exit code 1"),
            ("ada", 1_500, (0, "ada:x:1500:4294967295::/:"), "1", false, "`getent` fails"),
            ("ada", 1_500, (0, "ada:x:1500:1::/:"), "", false, "`id` fails"),
        ] {
            let error = found(name, uid, entry, groups).unwrap_err();
            assert_eq!(matches!(error, AccountError::Refused(..)), is_refused, "{error}");
            assert!(error.to_string().contains(reason), "{error}");
        }
    }

    #[test]
    fn lookup_is_bounded_in_time_and_size() {
        let failure = |words: &[&str], timeout| ask(words, timeout).unwrap_err().to_string();
        assert!(failure(&["sleep", "600"], Duration::from_millis(20)).contains("no answer"));
        assert!(failure(&["yes"], ANSWER_TIMEOUT).contains("prints more"));
        assert_eq!(ask(&["echo", "a"], ANSWER_TIMEOUT).unwrap(), (0, "a\n".to_owned()));
    }
}
