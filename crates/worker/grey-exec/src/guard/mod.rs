//! The guard of one attempt. The shim forks it. It isolates the task and supervises it. In a pid namespace, it is the
//! first process.

mod allotment;
pub(crate) mod enter_sandbox;
mod exec;
mod input_feed;
mod inspect;
pub(crate) mod lease;
mod own_files;
mod passage;
mod process_ids;
mod processes;
pub(crate) mod program;
pub(crate) mod secret_files;
mod separate;
pub(crate) mod stand_in;
mod supervise;
mod task_channel;
mod terminal;
mod warning;
mod writers;

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::fs::FileExt;
use std::path::Path;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::FlockOperation;
use rustix::io::Errno;
use rustix::mount::{MountFlags, MountPropagationFlags};
use rustix::process::{Gid, Pid, Signal, Uid};
use rustix::thread::UnshareFlags;

use crate::cgroup::handles::CgroupHandles;
use crate::inputs::overlay::Layers;
use crate::os::fence::Fence;
use crate::os::system::{self, SingleThread};
use crate::protocol::input_record::InputRecord;
use crate::protocol::plan::{LENGTH_BYTES, PLAN_BYTES, Plan, Report, Stage};
use input_feed::InputFeed;
use lease::{Lease, LeaseWatch, Slot};
use task_channel::TaskChannel;

/// The exit status of a guard that could not do its work; its report is what counts.
const FAILED: i32 = 125;
/// Bytes of an input that are copied between 2 checks for a stop.
const COPY_BYTES: usize = 16 * 1024 * 1024;
/// The buffer for file systems without `copy_file_range`.
const COPY_BUFFER_BYTES: usize = 256 * 1024;

/// A failed step, as reported to the shim.
pub(crate) struct Failure {
    pub(crate) stage: Stage,
    pub(crate) error: io::Error,
    pub(crate) position: u64,
}

impl Failure {
    /// A failure of a stage that has no position.
    pub(crate) fn at(stage: Stage) -> impl FnOnce(io::Error) -> Failure {
        move |error| Failure { stage, error, position: 0 }
    }

    pub(crate) fn report(&self) -> Report {
        Report::Failed(self.stage, self.error.raw_os_error().unwrap_or(0), self.position)
    }
}

/// User and group of a process outside the user namespace that it creates. Inside, it has neither until they are
/// mapped.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Owner {
    user: Uid,
    group: Gid,
}

impl Owner {
    pub(crate) fn of_this_process() -> Owner {
        Owner { user: rustix::process::geteuid(), group: rustix::process::getegid() }
    }

    /// Maps both to themselves in the user namespace that this process is in.
    fn map(self) -> io::Result<()> {
        let (user, group) = (self.user.as_raw(), self.group.as_raw());
        // An unprivileged process may map its group only after it gave up changing its groups.
        std::fs::write("/proc/self/setgroups", "deny")?;
        std::fs::write("/proc/self/uid_map", format!("{user} {user} 1"))?;
        std::fs::write("/proc/self/gid_map", format!("{group} {group} 1"))
    }
}

/// The shim's input for a guard.
pub(crate) struct Request {
    pub(crate) fence: Fence,
    /// The file that begins with the plan.
    pub(crate) plan: OwnedFd,
    /// The guard's end of the socket to the shim.
    pub(crate) channel: OwnedFd,
    pub(crate) stdout: OwnedFd,
    pub(crate) stderr: OwnedFd,
}

/// Files that the guard opens for the first process of a task, which may not reach them by their paths any more.
pub(crate) struct Opened {
    /// The standard streams, before they get their numbers.
    pub(crate) stdin: File,
    pub(crate) stdout: OwnedFd,
    pub(crate) stderr: OwnedFd,
    pub(crate) cgroups: CgroupHandles,
    /// Whether standard input is a terminal that becomes the one of the process.
    pub(crate) is_terminal: bool,
}

/// The guard's end of a task's standard input.
enum TaskInput {
    /// The task reads a file by itself.
    File,
    Channel(TaskChannel),
    Feed(Box<InputFeed>),
}

impl TaskInput {
    fn of(plan: &Plan, stdin: &mut File, record: Option<File>) -> io::Result<TaskInput> {
        if let Some((offered, record)) = plan.offered_input.zip(record) {
            Ok(TaskInput::Feed(Box::new(InputFeed::replace(stdin, offered, plan.user(), record)?)))
        } else if plan.has_channel {
            Ok(TaskInput::Channel(TaskChannel::replace(stdin)?))
        } else {
            Ok(TaskInput::File)
        }
    }
}

/// Sends a report. An error means that the shim is gone, which the closed socket shows as well.
pub(crate) fn send(channel: &OwnedFd, report: Report) {
    let mut rest: &[u8] = &report.encode();
    while !rest.is_empty() {
        match rustix::net::send(channel, rest, rustix::net::SendFlags::NOSIGNAL) {
            Ok(count) if count > 0 => rest = rest.get(count..).unwrap_or_default(),
            Err(Errno::INTR) => {}
            _ => return,
        }
    }
}

/// Runs the attempt of a request, from its plan to the end of its last process.
pub(crate) fn attend(thread: &SingleThread, owner: Owner, lease: (&Lease, Slot), request: Request) -> ! {
    let Request { fence, plan, channel, stdout, stderr } = request;
    // If the shim died before this call, the channel is closed, which every later step checks. A guard without a
    // namespace must outlive its shim to kill its descendants, so it relies on the closed channel alone.
    let signal = (fence != Fence::Subreaper).then_some(Signal::KILL);
    let died_with = rustix::process::set_parent_process_death_signal(signal);
    let result = died_with
        .map_err(io::Error::from)
        .map_err(Failure::at(Stage::Process))
        .and_then(|()| guard(thread, owner, lease, fence, plan, &channel, (stdout, stderr)));
    if let Err(failure) = &result {
        send(&channel, failure.report());
    }
    system::exit_now(if result.is_ok() { 0 } else { FAILED })
}

fn guard(
    thread: &SingleThread,
    owner: Owner,
    (lease, slot): (&Lease, Slot),
    fence: Fence,
    plan: OwnedFd,
    channel: &OwnedFd,
    (stdout, stderr): (OwnedFd, OwnedFd),
) -> Result<(), Failure> {
    rustix::process::setsid().map_err(io::Error::from).map_err(Failure::at(Stage::Process))?;
    lease.follow().map_err(Failure::at(Stage::Process))?;
    if fence == Fence::UserNamespaces {
        owner.map().map_err(Failure::at(Stage::Fence))?;
    }
    if rustix::process::getpid() == Pid::INIT {
        process_ids::spread();
    }
    let plan = read_plan(plan).map_err(Failure::at(Stage::Plan))?;
    // The lock shows the next worker that this attempt may still have processes.
    let _lock =
        if plan.probe { None } else { Some(lock(&plan.directory).map_err(Failure::at(Stage::Process))?) };
    let _cores =
        plan.allotment.as_ref().map(allotment::take_cores).transpose().map_err(Failure::at(Stage::Fence))?;
    if fence == Fence::Namespaces && !plan.probe {
        Layers::of(&plan.directory).mount(thread, plan.propagation()).map_err(Failure::at(Stage::Process))?;
    }
    let paths = plan.resource_caps.as_ref().map_or(&[][..], |resource_caps| &resource_caps.cgroup_files);
    let cgroups = CgroupHandles::open(paths).map_err(Failure::at(Stage::Process))?;
    // The fence may hide the place of this file.
    let input_record = plan.offered_input.map(|_| InputRecord::create(&plan.directory));
    let input_record = input_record.transpose().map_err(Failure::at(Stage::Stdin))?;
    if plan.gives_up_rights() {
        enter_sandbox::give_files(&plan, [&stdout, &stderr], |source, target| copy(channel, source, target))?;
    }
    let (mut stdin, gateway) = match &plan.confinement {
        None if plan.gives_up_rights() => {
            let gateway = enter_sandbox::enter_own_network(thread, &plan, &cgroups)?;
            let refused =
                |error| Failure { stage: Stage::Fence, error, position: enter_sandbox::ROOT_REFUSED };
            raise_fence(thread, fence, &plan).map_err(refused)?;
            (enter_sandbox::take_stdin(&plan, &plan.directory)?, gateway)
        }
        None => {
            let gateway = enter_sandbox::enter_own_network(thread, &plan, &cgroups)?;
            let stdin = open_stdin(&plan).map_err(Failure::at(Stage::Stdin))?;
            let refused = raise_fence(thread, fence, &plan).map_err(Failure::at(Stage::Fence))?;
            if plan.probe {
                cgroups.enter().map_err(Failure::at(Stage::Fence))?;
                send(channel, Report::Probed(refused.map_or(0, Errno::raw_os_error)));
                return Ok(());
            }
            (stdin, gateway)
        }
        Some(confinement) => enter_sandbox::enter(thread, &plan, confinement, &cgroups)?,
    };
    let input = TaskInput::of(&plan, &mut stdin, input_record).map_err(Failure::at(Stage::Stdin))?;
    // The files exist as long as this guard holds them.
    let _secrets = secret_files::place(fence, &plan)?;
    let opened = Opened { stdin, stdout, stderr, cgroups, is_terminal: false };
    if plan.probe {
        return stand_in::run(thread, &plan, &opened).map(|()| send(channel, Report::Probed(0)));
    }
    // Do not start an attempt that was stopped, or that has lost its shim or its lease.
    if lease.is_over() {
        send(channel, Report::LeaseEnded);
        return Ok(());
    }
    if is_stopped(channel).map_err(Failure::at(Stage::Process))? {
        return Err(Failure::at(Stage::Process)(Errno::CANCELED.into()));
    }
    supervise::supervise(
        thread,
        LeaseWatch::new(lease, slot).map_err(Failure::at(Stage::Process))?,
        &plan,
        &opened,
        (gateway, input),
        channel,
    )
}

/// Reads the plan and closes its file. Other processes share the file's position, so it is not used.
pub(crate) fn read_plan(file: OwnedFd) -> io::Result<Plan> {
    let file = File::from(file);
    let mut length = [0; LENGTH_BYTES];
    file.read_exact_at(&mut length, 0)?;
    let length = usize::try_from(u32::from_le_bytes(length)).unwrap_or(usize::MAX);
    let invalid = || io::Error::from_raw_os_error(Errno::INVAL.raw_os_error());
    if length > PLAN_BYTES {
        return Err(invalid());
    }
    let mut bytes = vec![0; length];
    file.read_exact_at(&mut bytes, LENGTH_BYTES as u64)?;
    Plan::decode(&bytes).ok_or_else(invalid)
}

fn lock(directory: &Path) -> io::Result<File> {
    let file = File::open(directory)?;
    rustix::fs::flock(&file, FlockOperation::NonBlockingLockShared)?;
    Ok(file)
}

fn open_stdin(plan: &Plan) -> io::Result<File> {
    File::open(plan.stdin.as_deref().unwrap_or(Path::new("/dev/null")))
}

fn copy(channel: &OwnedFd, mut source: File, mut target: File) -> io::Result<()> {
    let (mut buffer, mut has_copied) = (Vec::new(), false);
    loop {
        if is_stopped(channel)? {
            return Err(Errno::CANCELED.into());
        }
        if buffer.is_empty() {
            match rustix::fs::copy_file_range(&source, None, &target, None, COPY_BYTES) {
                Ok(0) if has_copied => return Ok(()),
                // Some kernels copy nothing from an overlay file system, and report no error.
                Ok(0) => buffer = vec![0; COPY_BUFFER_BYTES],
                Ok(_) => {
                    has_copied = true;
                    continue;
                }
                // Both offsets stand where the last success left them, so plain copying goes on from there.
                Err(Errno::XDEV | Errno::INVAL | Errno::NOSYS | Errno::OPNOTSUPP | Errno::PERM) => {
                    buffer = vec![0; COPY_BUFFER_BYTES];
                }
                Err(Errno::INTR) => continue,
                Err(error) => return Err(error.into()),
            }
        }
        let count = source.read(&mut buffer)?;
        if count == 0 {
            return Ok(());
        }
        target.write_all(buffer.get(..count).unwrap_or_default())?;
    }
}

/// Whether the shim has requested a stop or is gone. Before the program runs, every control byte is a stop request.
fn is_stopped(channel: &OwnedFd) -> io::Result<bool> {
    let mut descriptors = [PollFd::new(channel, PollFlags::IN)];
    Ok(poll(&mut descriptors, Some(&Timespec { tv_sec: 0, tv_nsec: 0 }))? > 0)
}

/// Completes the fence inside the namespaces of the guard. Returns the error if `/proc` could not be mounted.
fn raise_fence(thread: &SingleThread, fence: Fence, plan: &Plan) -> io::Result<Option<Errno>> {
    if fence == Fence::Subreaper {
        rustix::process::set_child_subreaper(Some(rustix::process::getpid()))?;
        return Ok(None);
    }
    if rustix::process::getpid() != Pid::INIT {
        return Err(Errno::PERM.into());
    }
    system::unshare(thread, UnshareFlags::NEWNS)?;
    // Without this, a mount for the task would appear on the machine.
    rustix::mount::mount_change("/", plan.propagation() | MountPropagationFlags::REC)?;
    plan.layers.iter().try_for_each(|layer| crate::environment::protect(layer))?;
    plan.allotment.iter().try_for_each(|own| allotment::hide(&own.hidden_nodes))?;
    plan.login.iter().try_for_each(passage::open)?;
    if let Some(separation) = &plan.separation {
        separate::enter(thread, &plan.directory, separation)?;
    }
    if let Some(path) = &plan.stable_path {
        passage::show_again(&plan.directory, path)?;
    }
    own_files::place(&plan.own_files)?;
    let flags = MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOEXEC;
    let mounted = rustix::mount::mount("proc", "/proc", "proc", flags, None);
    // The worker's `/proc` would show a separated task the commands and the files of all others.
    if plan.separation.is_some() || !plan.own_files.is_empty() {
        mounted?;
    }
    // A container may forbid it. The task then sees the worker's `/proc`, and its processes are still killed together.
    Ok(mounted.err())
}
