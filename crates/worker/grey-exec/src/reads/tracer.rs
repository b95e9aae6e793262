//! The process that traces a task. It is not the guard, because a look at a path can block for as long as a file server
//! is away.

use std::io::{self, Read, Write};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::ffi::OsStringExt;
use std::os::unix::net::UnixStream;
use std::path::Path;

use grey_directory::{is_build_file, is_build_program};
use rustix::process::{PTracer, Pid};

use super::calls::{self, Action, Follows, Operand};
use super::interpreter;
use super::notes::Notes;
use super::paths::Paths;
use super::sockets::{Address, OwnSockets, Socket};
use crate::os::ptrace::{self, Call};
use crate::os::system::{self, Forked, SingleThread};
use crate::protocol::plan::Plan;
use crate::sandbox::seccomp::{ARCHITECTURE, X32_CALLS};
use crate::user::Identity;
use grey_machine::reads::state::Access;

/// A script can name another script as its interpreter, 4 times.
const MAX_INTERPRETERS: usize = 6;
/// The flag of `openat2` that makes an absolute path start at the descriptor.
const RESOLVE_IN_ROOT: u64 = 0x10;

/// A tracer that waits for the first process of its task.
pub(crate) struct Tracer {
    pid: Pid,
    socket: UnixStream,
}

impl Tracer {
    /// Forks the tracer for the attempt of a plan. It exits after the last process of the task.
    pub(crate) fn start(thread: &SingleThread, plan: &Plan) -> io::Result<Tracer> {
        let (socket, theirs) = UnixStream::pair()?;
        if let Forked::Parent(pid) = system::fork(thread)? {
            return Ok(Tracer { pid, socket });
        }
        if system::close_all_but(thread, &[theirs.as_fd()]).is_ok() {
            trace(theirs, plan);
        }
        system::exit_now(0)
    }

    /// The descriptor that [`Tracer::join`] needs.
    pub(crate) fn socket(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }

    /// Has this process and its descendants traced. If that fails, they run untraced, and the notes say so.
    pub(crate) fn join(&self) -> io::Result<()> {
        let mut socket = &self.socket;
        // Yama lets only ancestors trace by default. Without Yama, this fails and is not needed.
        let _ = rustix::process::set_ptracer(PTracer::ProcessID(self.pid));
        socket.write_all(&rustix::process::getpid().as_raw_nonzero().get().to_le_bytes())?;
        socket.read_exact(&mut [0])?;
        system::filter_calls(
            &calls::filter().ok_or(io::ErrorKind::Unsupported)?,
            system::Speculation::Unchanged,
        )
    }
}

/// Attaches to the task's first process. Returns the real path of its directory.
fn attach(mut socket: UnixStream, directory: &Path) -> io::Result<Vec<u8>> {
    let mut number = [0; 4];
    socket.read_exact(&mut number)?;
    if std::fs::read_link("/proc/self")? != Path::new(&std::process::id().to_string()) {
        return Err(io::Error::other("its tasks have no /proc of their own"));
    }
    let own = directory.canonicalize()?.into_os_string().into_vec();
    let first = Pid::from_raw(i32::from_le_bytes(number)).ok_or(io::ErrorKind::InvalidData)?;
    ptrace::seize(first).map_err(|error| io::Error::other(format!("ptrace fails with: {error}")))?;
    socket.write_all(&[0]).map(|()| own)
}

/// The ids with which the task of a plan runs, unless they are Grey's.
fn identity_of(plan: &Plan) -> Option<Identity> {
    match plan.identity() {
        Some(identity) => Some(identity.clone()),
        None => plan.user().map(|user| Identity { user, groups: Vec::new() }),
    }
}

fn trace(socket: UnixStream, plan: &Plan) {
    let directory = &plan.directory;
    let own = match attach(socket, directory) {
        Ok(own) => own,
        Err(error) => {
            return Notes::create(directory)
                .give_up(format!("its worker cannot watch tasks, because {error}"));
        }
    };
    let given = plan.given_paths().into_iter();
    let own: Vec<_> = given.map(|path| path.into_os_string().into_vec()).chain([own]).collect();
    let begin = || {
        let mut notes = Notes::create(directory);
        if let Some(Err(error)) = identity_of(plan).map(|identity| identity.become_tracer()) {
            notes.give_up(format!("its worker cannot watch it with the rights of its user: {error}"));
        }
        Paths::new(own.clone(), plan, notes)
    };
    let mut paths = None;
    let mut sockets = OwnSockets::default();
    while let Some(process) = ptrace::next_call() {
        // Only a first call shows that the filter works.
        let paths = paths.get_or_insert_with(begin);
        if paths.notes.is_open()
            && let Err(error) = ptrace::call(process, ARCHITECTURE.unwrap_or(0)).and_then(|call| Stopped { process, call }.note(paths, &mut sockets))
            // After these, the call fails, too, or its process was killed.
            && !matches!(error.raw_os_error(), Some(libc::EFAULT | libc::ENOENT | libc::ESRCH))
        {
            paths.notes.give_up(format!("one of its processes cannot be watched: {error}"));
        }
        ptrace::resume(process);
    }
}

/// A process that waits at the start of a system call.
struct Stopped {
    process: Pid,
    call: Call,
}

impl Stopped {
    fn argument(&self, position: usize) -> u64 {
        self.call.arguments.get(position).copied().unwrap_or(0)
    }

    /// The path of the descriptor at a position, or of the working directory.
    fn directory(&self, position: Option<usize>) -> io::Result<Vec<u8>> {
        let process = self.process.as_raw_nonzero();
        let link = match position.map(|position| self.argument(position) as libc::c_int) {
            None | Some(libc::AT_FDCWD) => format!("/proc/{process}/cwd"),
            Some(descriptor) => format!("/proc/{process}/fd/{descriptor}"),
        };
        Ok(std::fs::read_link(link)?.into_os_string().into_vec())
    }

    fn absolute(&self, descriptor: Option<usize>, path: Vec<u8>) -> io::Result<Vec<u8>> {
        Ok(if path.starts_with(b"/") { path } else { [self.directory(descriptor)?, path].join(&b'/') })
    }

    /// The second argument, whose length is the third.
    fn address(&self) -> io::Result<Option<Address>> {
        let mut bytes = vec![0; (self.argument(2) as u32 as usize).min(size_of::<libc::sockaddr_storage>())];
        ptrace::read(self.process, self.argument(1), &mut bytes)?;
        Ok(match Address::of(&bytes) {
            Some(Address::Path(path)) => Some(Address::Path(self.absolute(None, path)?)),
            other => other,
        })
    }

    fn note(&self, paths: &mut Paths, sockets: &mut OwnSockets) -> io::Result<()> {
        if Some(self.call.architecture) != ARCHITECTURE || self.call.number >= X32_CALLS.into() {
            paths.notes.give_up("it ran a 32-bit program, which Grey cannot watch");
            return Ok(());
        }
        let socket = Socket { process: self.process, descriptor: self.argument(0) as libc::c_int };
        for operand in calls::operands(self.call.number) {
            match *operand {
                Operand::Path(position, action) => self.note_path(paths, None, position, action)?,
                Operand::PathAt(position, action) => {
                    self.note_path(paths, Some(position - 1), position, action)?
                }
                Operand::Listing => {
                    drop(paths.visit(self.process, self.directory(Some(0))?, Access::LIST, true))
                }
                // Its network has only its own servers. A task with another network is not cached.
                Operand::Serves(_) | Operand::Connects if paths.is_full => {}
                Operand::Serves(true) => sockets.add(socket, self.address()?, paths)?,
                Operand::Serves(false) => sockets.add(socket, None, paths)?,
                Operand::Connects => {
                    if let Some(server) =
                        self.address()?.and_then(|to| sockets.foreign_server(socket, to, paths))
                    {
                        paths
                            .notes
                            .give_up(format!("it connected to {server}, a server that it did not start"));
                    }
                }
                Operand::Opaque(reason) => paths.notes.give_up(reason),
            }
        }
        Ok(())
    }

    fn note_path(
        &self,
        paths: &mut Paths,
        descriptor: Option<usize>,
        position: usize,
        action: Action,
    ) -> io::Result<()> {
        let mut path = ptrace::read_text(self.process, self.argument(position))?;
        // The call is about a file that is open already.
        if path.is_empty() && !matches!(action, Action::Executes) {
            return Ok(());
        }
        let (access, follows) = match action {
            Action::Uses(access, Follows::Always) => (access, true),
            Action::Uses(access, Follows::Never) => (access, false),
            Action::Uses(access, Follows::ByFlags(flags)) => {
                (access, self.argument(flags) & u64::from(libc::AT_SYMLINK_NOFOLLOW.unsigned_abs()) == 0)
            }
            Action::Opens => calls::of_open(self.argument(position + 1)),
            Action::OpensHow => {
                let mut how = [[0; 8]; 3];
                ptrace::read(self.process, self.argument(position + 1), how.as_flattened_mut())?;
                let [flags, _, resolve] = how.map(u64::from_ne_bytes);
                if resolve & RESOLVE_IN_ROOT != 0 {
                    path.splice(..0, *b"./");
                }
                calls::of_open(flags)
            }
            Action::Executes => (Access::READ, true),
        };
        let mut real = paths.visit(self.process, self.absolute(descriptor, path)?, access, follows);
        if let Some(real) = &real {
            // Python reads the Makefile of its own build, which says nothing about the inputs.
            let reads_build_file =
                access.has(Access::READ) && is_build_file(real) && paths.is_in_attempt(real);
            if reads_build_file || (matches!(action, Action::Executes) && is_build_program(real)) {
                paths.note_use_of_times();
            }
        }
        if matches!(action, Action::Executes) {
            for _ in 0..MAX_INTERPRETERS {
                let Some(next) = real.as_deref().and_then(interpreter::of) else { break };
                real = paths.visit(self.process, self.absolute(None, next)?, access, follows);
            }
        }
        Ok(())
    }
}
