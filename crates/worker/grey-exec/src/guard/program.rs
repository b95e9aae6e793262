//! The last steps of a task's first process before it becomes the program.

use std::ffi::{CStr, CString, OsStr};
use std::fs::File;
use std::io::{self, Read};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::Path;

use rustix::fs::{Access, Mode};
use rustix::io::Errno;
use rustix::process::{Pid, Resource, Rlimit, Signal};

use super::{Opened, enter_sandbox};
use crate::os::fence::Fence;
use crate::os::system::{self, Forked, SingleThread};
use crate::protocol::plan::{NotStarted, Plan, ResourceCaps, Stage};
use crate::reads::tracer::Tracer;
use crate::sandbox::privileges;
use crate::sandbox::spec::Entry;
use grey_machine::distribution::SEARCH_PATH;

/// The interpreter of scripts that name none.
const SHELL: &CStr = c"/bin/sh";
/// How many bytes of a file show whether it is text.
const TEXT_BYTES: u64 = 256;
/// The length of the answer that a process writes when it could not become the program.
const ANSWER_BYTES: usize = 6;
/// The exit status of a process that could not become the program; its answer is what counts.
const NOT_RUN: i32 = 125;

/// Why the process did not become the program, with the error number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StartError {
    /// The program is at fault.
    NotStarted(NotStarted, i32),
    /// A step before it is.
    Failed(Stage, i32),
}

/// Starts the process that becomes the plan's program.
pub(super) fn start(
    thread: &SingleThread,
    plan: &Plan,
    opened: &Opened,
    answer: &OwnedFd,
    tracer: Option<&Tracer>,
) -> io::Result<Pid> {
    if plan.fence != Fence::Subreaper && plan.login.is_none() && plan.separation.is_none() {
        return opened
            .cgroups
            .run_until_exec(thread, |is_inside| run(thread, plan, opened, is_inside, answer, tracer));
    }
    // Without a namespace, only the guard can end the attempt, so it must not block while the program is loaded. A mapped
    // user can stop or kill the process from outside at any step, so it must not work in the guard's memory. The same
    // holds for the other processes of a separated task.
    match system::fork(thread)? {
        Forked::Child => run(thread, plan, opened, false, answer, tracer),
        Forked::Parent(pid) => Ok(pid),
    }
}

/// Restricts the process and becomes the program. `is_inside` tells whether it is in its cgroups already. Writes
/// an answer and ends when that fails.
fn run(
    thread: &SingleThread,
    plan: &Plan,
    opened: &Opened,
    is_inside: bool,
    answer: &OwnedFd,
    tracer: Option<&Tracer>,
) -> ! {
    let kept: Vec<_> = tracer.map(Tracer::socket).into_iter().chain([answer.as_fd()]).collect();
    let error = match prepare(thread, plan, opened, is_inside, &kept) {
        Ok(()) => {
            let with_home = with_home(plan);
            // A task that cannot be watched still runs. Its result is not cached.
            let _ = tracer.map(Tracer::join);
            become_program(plan, with_home.as_ref().unwrap_or(&plan.environment))
        }
        Err(error) => error,
    };
    let [low, second, third, high] = match error {
        StartError::NotStarted(_, error) | StartError::Failed(_, error) => error.to_le_bytes(),
    };
    let (kind, detail) = match error {
        StartError::NotStarted(NotStarted::NotFound, _) => (0, 0),
        StartError::NotStarted(NotStarted::NotExecutable, _) => (0, 1),
        StartError::NotStarted(NotStarted::NoInterpreter, _) => (0, 2),
        StartError::Failed(stage, _) => (1, u8::try_from(stage.number()).unwrap_or(0)),
    };
    // Six bytes into an empty pipe are one write; the supervisor is its only reader.
    let _ = rustix::io::write(answer, &[kind, detail, low, second, third, high]);
    system::exit_now(NOT_RUN)
}

/// Reads the answer of [`run`]; `None` if the pipe was closed, which the start of the program does.
pub(crate) fn read_answer(verdict: &OwnedFd) -> Option<StartError> {
    let mut bytes = [0; ANSWER_BYTES];
    let count = loop {
        match rustix::io::read(verdict, &mut bytes) {
            Err(Errno::INTR) => {}
            result => break result.unwrap_or(0),
        }
    };
    let [kind, detail, error @ ..] = bytes;
    let error = i32::from_le_bytes(error);
    match (count, kind, detail) {
        (ANSWER_BYTES, 0, 0) => Some(StartError::NotStarted(NotStarted::NotFound, error)),
        (ANSWER_BYTES, 0, 1) => Some(StartError::NotStarted(NotStarted::NotExecutable, error)),
        (ANSWER_BYTES, 0, 2) => Some(StartError::NotStarted(NotStarted::NoInterpreter, error)),
        (ANSWER_BYTES, _, stage) => {
            Some(StartError::Failed(Stage::of(u64::from(stage)).unwrap_or(Stage::Process), error))
        }
        _ => None,
    }
}

fn failed(stage: Stage) -> impl FnOnce(io::Error) -> StartError {
    move |error| StartError::Failed(stage, error.raw_os_error().unwrap_or(0))
}

/// Lowers a limit of the process. Its descendants cannot raise it or leave the cgroups, unless they have Grey's
/// user and see the cgroups, as at the isolation level `limits`.
fn lower(resource: Resource, most: u64) -> io::Result<()> {
    let most = rustix::process::getrlimit(resource).maximum.map_or(most, |maximum| most.min(maximum));
    Ok(rustix::process::setrlimit(resource, Rlimit { current: Some(most), maximum: Some(most) })?)
}

fn lower_limits(resource_caps: &ResourceCaps, plan: &Plan) -> io::Result<()> {
    // This limit also holds for files in a mount, which the cap does not count. Measurements alone enforce it then.
    let mut entries = plan.confinement.iter().flat_map(|confinement| &confinement.entries);
    if !entries.any(Entry::is_writable_mount) {
        lower(Resource::Fsize, resource_caps.disk_bytes)?;
    }
    resource_caps.open_files.map_or(Ok(()), |most| lower(Resource::Nofile, most))
}

pub(super) fn prepare(
    thread: &SingleThread,
    plan: &Plan,
    opened: &Opened,
    is_inside: bool,
    kept: &[BorrowedFd<'_>],
) -> Result<(), StartError> {
    if !is_inside {
        opened.cgroups.enter().map_err(failed(Stage::Fence))?;
    }
    system::become_standard(opened.stdin.as_fd(), 0).map_err(failed(Stage::Stdin))?;
    for (stream, number) in [(&opened.stdout, 1), (&opened.stderr, 2)] {
        system::become_standard(stream.as_fd(), number).map_err(failed(Stage::Process))?;
    }
    restrict().map_err(failed(Stage::Process))?;
    if opened.is_terminal {
        let taken = rustix::process::ioctl_tiocsctty(&opened.stdin).map_err(io::Error::from);
        taken.map_err(failed(Stage::Process))?;
    }
    if plan.gives_up_rights() {
        // The guard has directories of the machine open. Paths of the task could lead there through `/proc/self/fd`.
        system::close_all_but(thread, kept).map_err(failed(Stage::Process))?;
    }
    if let Some(confinement) = &plan.confinement {
        // The task's cgroups become the root of those that it sees. Without that, it runs all the same.
        let _ = system::unshare(thread, rustix::thread::UnshareFlags::NEWCGROUP);
        let groups = plan.login.as_ref().map_or(&[][..], |login| &login.identity.groups);
        let confined = enter_sandbox::restrict(&plan.directory, confinement, groups, plan.network.as_ref());
        confined.map_err(failed(Stage::Fence))?;
    } else if let Some(login) = &plan.login {
        privileges::become_user(&login.identity).map_err(failed(Stage::Fence))?;
    } else if plan.separation.is_some() {
        privileges::become_separated(plan.identity(), plan.is_watched).map_err(failed(Stage::Fence))?;
    }
    // The task or its image chooses this path, so only the task's own rights may follow it.
    std::env::set_current_dir(plan.start()).map_err(failed(Stage::WorkDirectory))?;
    // The steps above need more descriptors than the lowest cap on open files.
    let lowered =
        plan.resource_caps.as_ref().map_or(Ok(()), |resource_caps| lower_limits(resource_caps, plan));
    lowered.map_err(failed(Stage::Fence))
}

fn restrict() -> io::Result<()> {
    rustix::process::setsid()?;
    rustix::process::set_parent_process_death_signal(Some(Signal::KILL))?;
    rustix::process::setrlimit(Resource::Core, Rlimit { current: Some(0), maximum: Some(0) })?;
    rustix::process::umask(Mode::WGRP | Mode::WOTH);
    rustix::thread::set_no_new_privs(true)?;
    system::close_on_exec()?;
    system::unblock_signals()
}

/// The variables with the home of a mapped user, if this process can write there. Workers need not have the homes.
fn with_home(plan: &Plan) -> Option<Vec<Vec<u8>>> {
    let home = plan.login.as_ref()?.home.as_ref()?;
    // Only a name below it makes an automounter bring the directory.
    rustix::fs::access(home.join("."), Access::WRITE_OK).ok()?;
    let others = plan.environment.iter().filter(|variable| !variable.starts_with(b"HOME="));
    Some(others.cloned().chain([[b"HOME=", home.as_os_str().as_bytes()].concat()]).collect())
}

fn become_program(plan: &Plan, variables: &[Vec<u8>]) -> StartError {
    let strings = |list: &[Vec<u8>]| {
        list.iter().map(|item| CString::new(item.as_slice())).collect::<Result<Vec<_>, _>>()
    };
    let invalid = StartError::NotStarted(NotStarted::NotExecutable, Errno::INVAL.raw_os_error());
    let (Ok(arguments), Ok(environment)) = (strings(&plan.command), strings(variables)) else {
        return invalid;
    };
    let Some(program) = plan.command.first() else { return invalid };
    let mut worst = StartError::NotStarted(NotStarted::NotFound, Errno::NOENT.raw_os_error());
    for candidate in candidates(program, search_path(&plan.environment)) {
        let Ok(path) = CString::new(candidate.as_slice()) else { return invalid };
        let error = system::exec(&path, &arguments, &environment).raw_os_error().unwrap_or(0);
        match Errno::from_raw_os_error(error) {
            Errno::NOENT | Errno::NOTDIR => {
                if Path::new(OsStr::from_bytes(&candidate)).is_file() {
                    return StartError::NotStarted(NotStarted::NoInterpreter, error);
                }
            }
            // As in every shell, a script without `#!` is one for `/bin/sh`.
            Errno::NOEXEC if is_text(&candidate) => {
                let words = [SHELL.to_owned(), path].into_iter().chain(arguments.into_iter().skip(1));
                system::exec(SHELL, &words.collect::<Vec<_>>(), &environment);
                return StartError::NotStarted(NotStarted::NotExecutable, error);
            }
            // A directory on the search path is closed to the user.
            Errno::ACCESS
                if candidate != *program
                    && !Path::new(OsStr::from_bytes(&candidate)).exists()
                    && plan.identity().is_some() => {}
            // As in a shell, a file that may not be executed does not hide a later one that may.
            Errno::ACCESS => worst = StartError::NotStarted(NotStarted::NotExecutable, error),
            _ => return StartError::NotStarted(NotStarted::NotExecutable, error),
        }
    }
    worst
}

/// Whether the first line of a file has only text, as a script's has.
fn is_text(path: &[u8]) -> bool {
    let mut head = Vec::new();
    let file = File::open(OsStr::from_bytes(path));
    let read = file.and_then(|file| file.take(TEXT_BYTES).read_to_end(&mut head));
    let line = head.split(|byte| *byte == b'\n').next().unwrap_or_default();
    read.is_ok() && line.iter().all(|byte| !byte.is_ascii_control() || byte.is_ascii_whitespace())
}

fn search_path(environment: &[Vec<u8>]) -> &[u8] {
    environment.iter().find_map(|item| item.strip_prefix(b"PATH=")).unwrap_or(SEARCH_PATH.as_bytes())
}

/// The files that a program's name may mean. A name with a slash is itself; an empty part of the path is the working
/// directory, as execvp(3) has it.
fn candidates(program: &[u8], search_path: &[u8]) -> Vec<Vec<u8>> {
    if program.contains(&b'/') || program.is_empty() {
        return vec![program.to_vec()];
    }
    search_path
        .split(|byte| *byte == b':')
        .map(|directory| {
            let directory = if directory.is_empty() { b"." } else { directory };
            Path::new(OsStr::from_bytes(directory))
                .join(OsStr::from_bytes(program))
                .into_os_string()
                .into_vec()
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn program_name_is_searched_on_path_and_program_path_is_not() {
        assert_eq!(candidates(b"sh", b"/bin::/usr/bin/"), [&b"/bin/sh"[..], b"./sh", b"/usr/bin/sh"]);
        assert_eq!(candidates(b"./run", b"/bin"), [b"./run"]);
        assert_eq!(candidates(b"", b"/bin"), [b""]);
    }

    #[test]
    fn task_environment_overrides_search_path() {
        assert_eq!(search_path(&[b"HOME=/".to_vec(), b"PATH=/opt".to_vec()]), b"/opt");
        assert_eq!(search_path(&[]), SEARCH_PATH.as_bytes());
    }
}
