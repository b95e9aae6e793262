//! Probes which fence around attempts works on this machine.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use grey_core::SandboxLevel;
use rustix::event::{PollFd, PollFlags, poll};
use rustix::pipe::PipeFlags;

use crate::error::ExecError;
use crate::os::clock::{monotonic_ns, timespec};
use crate::os::fence::Fence;
use crate::protocol::message::{Clock, End, PROBE, ToShim};
use crate::protocol::plan::{LAUNCH_ARGUMENT, Plan, Report};
use crate::protocol::record;
use crate::shim_client::connection::{Found, Outgoing};
use crate::shim_client::mailbox::{Ending, Mailbox};
use crate::shim_client::{SHIM_TIMEOUT, ShimClient};

/// The result of a probe.
pub(crate) struct Probe {
    /// The strongest fence that works, up to the requested one.
    pub(crate) fence: Fence,
    /// Facts about the isolation, one sentence each.
    pub(crate) notes: Vec<String>,
}

impl Fence {
    /// The sandbox level of the fence.
    pub(crate) fn level(self) -> SandboxLevel {
        match self {
            Fence::Namespaces | Fence::UserNamespaces => SandboxLevel::PidNamespace,
            Fence::Subreaper => SandboxLevel::ProcessGroup,
        }
    }
}

pub(crate) enum Answer {
    Works {
        /// Why `/proc` could not be mounted.
        proc_error: Option<io::Error>,
    },
    /// With the position of the failure.
    Refused(io::Error, u64),
}

/// Releases the probe of a worker that ended at its start, and returns the other attempts. The shim would take the next
/// probe for a repeated attempt, and end all of them.
pub(crate) fn without_earlier_probe(shim_client: &ShimClient, mut held: Vec<Found>) -> Vec<Found> {
    for earlier in held.extract_if(.., |found| found.attempt == PROBE) {
        wait(&earlier.mailbox);
        shim_client.release(PROBE);
    }
    held
}

/// Tries the fences, the strongest first, without those above `highest`.
pub(crate) fn probe(shim_client: &ShimClient, highest: SandboxLevel) -> Result<Probe, ExecError> {
    if std::env::args_os().nth(1).is_some_and(|argument| argument == LAUNCH_ARGUMENT) {
        let reason = "it does not call `run_if_requested` before everything else".to_owned();
        return Err(ExecError::Launcher { path: shim_client.path().to_path_buf(), reason });
    }
    let mut notes = Vec::new();
    for fence in [Fence::Namespaces, Fence::UserNamespaces, Fence::Subreaper] {
        if fence.level() > highest {
            continue;
        }
        match ask(shim_client, &plan(fence, Path::new("/")))? {
            Answer::Works { proc_error } => {
                describe(fence, highest, proc_error, &mut notes);
                return Ok(Probe { fence, notes });
            }
            Answer::Refused(error, _) => notes.push(match fence {
                Fence::Namespaces => format!("Namespaces without a user namespace are refused: {error}."),
                Fence::UserNamespaces => format!("User namespaces are refused: {error}."),
                Fence::Subreaper => format!("Adopting orphaned processes is refused: {error}."),
            }),
        }
    }
    Err(ExecError::Launcher { path: shim_client.path().to_path_buf(), reason: notes.join(" ") })
}

/// A plan that only tries a fence.
pub(crate) fn plan(fence: Fence, directory: &Path) -> Plan {
    Plan {
        supervision: None,
        absent_files: Vec::new(),
        offered_input: None,
        stable_path: None,
        has_own_network: false,
        own_files: Vec::new(),
        separation: None,
        allotment: None,
        login: None,
        layers: Vec::new(),
        is_watched: false,
        has_channel: false,
        workdir: None,
        fence,
        probe: true,
        directory: directory.to_path_buf(),
        stdin: None,
        command: Vec::new(),
        environment: Vec::new(),
        secrets: Vec::new(),
        resource_caps: None,
        confinement: None,
        network: None,
    }
}

pub(crate) fn ask(shim_client: &ShimClient, plan: &Plan) -> Result<Answer, ExecError> {
    let failed = |reason: String| ExecError::Launcher { path: shim_client.path().to_path_buf(), reason };
    let unusable = |error: io::Error| failed(format!("it does not start: {error}"));
    let mailbox = Arc::new(Mailbox::new().map_err(unusable)?);
    try_fence(shim_client, plan, &mailbox).map_err(unusable)?;
    let ending = wait(&mailbox);
    shim_client.release(PROBE);
    match ending {
        Some(Ending::Ended(End { last: Some(Report::Probed(error)), .. })) => {
            let proc_error = Some(error).filter(|error| *error != 0).map(io::Error::from_raw_os_error);
            Ok(Answer::Works { proc_error })
        }
        Some(Ending::Ended(End { last: Some(Report::Failed(_, error, position)), .. })) => {
            Ok(Answer::Refused(io::Error::from_raw_os_error(error), position))
        }
        Some(_) => Err(failed("it did not report the result of the probe".to_owned())),
        None => Err(failed("it does not answer within 10 seconds".to_owned())),
    }
}

fn try_fence(shim_client: &ShimClient, plan: &Plan, mailbox: &Arc<Mailbox>) -> io::Result<()> {
    let file = record::write(plan, &[])?;
    let mut descriptors = vec![file];
    let (stdout, their_stdout) = rustix::pipe::pipe_with(PipeFlags::CLOEXEC)?;
    let (stderr, their_stderr) = rustix::pipe::pipe_with(PipeFlags::CLOEXEC)?;
    descriptors.extend([their_stdout, their_stderr, stdout, stderr]);
    let timeout_ms = u64::try_from(SHIM_TIMEOUT.as_millis()).unwrap_or(u64::MAX);
    let clock = Clock { started_ns: monotonic_ns(), started_at_ms: 0, timeout_ms };
    shim_client.start(
        PROBE,
        Outgoing { message: ToShim::Start(PROBE, plan.fence, clock), descriptors },
        mailbox,
    )
}

/// Waits for the end of a probe; `None` after a timeout.
fn wait(mailbox: &Mailbox) -> Option<Ending> {
    let begun = Instant::now();
    loop {
        if let Some(ending) = mailbox.look().ending {
            return Some(ending);
        }
        let left = SHIM_TIMEOUT.checked_sub(begun.elapsed())?;
        let left = timespec(u64::try_from(left.as_nanos()).unwrap_or(u64::MAX));
        let _ = poll(&mut [PollFd::from_borrowed_fd(mailbox.descriptor(), PollFlags::IN)], Some(&left));
    }
}

fn describe(fence: Fence, highest: SandboxLevel, proc_error: Option<io::Error>, notes: &mut Vec<String>) {
    match fence {
        Fence::Namespaces => notes.push(
            "Every attempt has a pid namespace: when the attempt finishes, the kernel kills all of its processes.".to_owned(),
        ),
        Fence::UserNamespaces => notes.push(
            "Every attempt has a pid namespace within a user namespace: when the attempt finishes, the kernel kills all of its processes."
                .to_owned(),
        ),
        Fence::Subreaper => {
            if highest < SandboxLevel::PidNamespace {
                notes.push("Pid namespaces were not asked for.".to_owned());
            }
            notes.push(
                "An attempt has a process group: Grey kills every descendant that it finds, and a task that kills its guard can leave processes behind."
                    .to_owned(),
            );
        }
    }
    if let Some(error) = proc_error {
        notes.push(format!("A task sees the machine's /proc, as its own cannot be mounted: {error}."));
    }
    notes.extend(
        [
            "Memory and CPU time are not limited below the level `limits`; a task that asks for less can take more.",
            "Below the level `full`, a task has the network of this machine, unless its tenant has a network rule.",
            "Below the level `full`, an operator's task runs as the same user as Grey and can read and write whatever Grey can.",
            "Core dumps are off and set-user-id programs gain nothing; other resource limits are those that Grey runs under.",
            "Usage below the level `limits` is what the kernel accounts to reaped processes; a task that hides its children from it is undercounted.",
        ]
        .map(str::to_owned),
    );
}
