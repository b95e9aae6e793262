//! The plan that the guard of an attempt receives, and the reports that it sends.
//!
//! Numbers are little-endian, and each byte string follows its length. A plan may have a later version than the guard
//! that reads it, so both formats belong to the protocol between worker and shim. The guard trusts the worker, but
//! limits what it reads.

use core::fmt;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use grey_core::{OfferedInput, UnixUser};
use rustix::mount::MountPropagationFlags;

use crate::cgroup::{Caps, Counters, Group};
use crate::encoding::{path, put, put_length, take, take_byte, take_list, take_u32, take_u64};
use crate::os::fence::Fence;
use crate::os::system::Consumed;
use crate::sandbox::network::spec::{Network, RESOLVER_FILE};
use crate::sandbox::separation::Separation;
use crate::sandbox::spec::Confinement;
use crate::user::{Identity, Login};

/// The argument that turns the binary into a launcher.
pub(crate) const LAUNCH_ARGUMENT: &str = "__grey-launch";
/// The environment variable with the soft descriptor limit of tasks, if the worker has raised its own.
pub(crate) const DESCRIPTORS_VARIABLE: &str = grey_variables::TASK_DESCRIPTORS;
/// The most bytes of an encoded plan: its command and environment fit several times.
pub(crate) const PLAN_BYTES: usize = 16 * 1024 * 1024;
/// The length of a plan's length, in bytes.
pub(crate) const LENGTH_BYTES: usize = 4;
/// Asks a guard for SIGTERM to the process group of the task's main process.
pub(crate) const CONTROL_TERMINATE: u8 = b'T';
/// The order to send the program's process group `SIGINT`, as a terminal does.
pub(crate) const CONTROL_INTERRUPT: u8 = b'I';
/// Asks a guard to kill every process of the attempt. A closed socket has the same effect.
pub(crate) const CONTROL_KILL: u8 = b'K';
/// Precedes the secrets of a plan. Limits, which can be in the same place, begin with a smaller number.
const SECRETS_MARK: [u8; 4] = [0xff; 4];
/// Precedes the working directory of a plan, before its secrets.
const WORKDIR_MARK: [u8; 4] = [0xfe; 4];
/// Stands before the working directory of a plan whose task is watched.
const WATCH_MARK: [u8; 4] = [0xfd; 4];
/// Stands before [`WATCH_MARK`] in a plan whose task has a channel.
const CHANNEL_MARK: [u8; 4] = [0xfc; 4];
/// Precedes the layers of a plan, before [`CHANNEL_MARK`].
const LAYERS_MARK: [u8; 4] = [0xf0; 4];
/// Precedes the mapped user of a plan, before [`LAYERS_MARK`].
const LOGIN_MARK: [u8; 4] = [0xef; 4];
/// Precedes the allotment of a plan, before [`LOGIN_MARK`].
const ALLOTMENT_MARK: [u8; 4] = [0xee; 4];
/// Precedes the separation of a plan, before [`ALLOTMENT_MARK`].
const SEPARATION_MARK: [u8; 4] = [0xed; 4];
/// Precedes the own files of a plan, before [`SEPARATION_MARK`].
const OWN_FILES_MARK: [u8; 4] = [0xec; 4];
/// Precedes the network of a plan below the level `full`, before [`OWN_FILES_MARK`].
const OWN_NETWORK_MARK: [u8; 4] = [0xeb; 4];
/// Precedes the stable path of a plan, before [`OWN_NETWORK_MARK`].
const STABLE_PATH_MARK: [u8; 4] = [0xea; 4];
/// Precedes the offered input of a plan, before [`STABLE_PATH_MARK`].
const OFFERED_INPUT_MARK: [u8; 4] = [0xe9; 4];
/// Precedes the absent files of a plan, before [`OFFERED_INPUT_MARK`].
const ABSENT_FILES_MARK: [u8; 4] = [0xe8; 4];
/// Precedes the supervision of a plan, before [`ABSENT_FILES_MARK`].
const SUPERVISION_MARK: [u8; 4] = [0xe7; 4];
/// With the number of a signal added, asks a guard whose task runs to send it as a warning.
pub(crate) const CONTROL_SIGNAL: u8 = 0x80;
/// Asks a guard whose task runs for another program inside of the attempt, with its descriptors.
pub(crate) const CONTROL_EXEC: u8 = b'X';
/// Asks a guard whose task runs for sockets of its network.
pub(crate) const CONTROL_SOCKETS: u8 = b'C';
/// Asks a guard whose task runs to pass a connection on to the task's channel.
pub(crate) const CONTROL_CONNECTION: u8 = b'J';

const _: () = assert!(PLAN_BYTES > 4 * 2 * grey_core::limits::COMMAND_BYTES);

/// The version that a task sees of a file of the machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct OwnFile {
    pub(crate) path: PathBuf,
    pub(crate) content: Vec<u8>,
}

/// A secret that the task gets as a file.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct PlannedSecret {
    pub(crate) name: String,
    pub(crate) value: Vec<u8>,
}

impl fmt::Debug for PlannedSecret {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "PlannedSecret({})", self.name)
    }
}

/// The limits of an attempt. They follow a plan.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct ResourceCaps {
    /// The files to which the first process writes `0` to enter its cgroups.
    pub(crate) cgroup_files: Vec<PathBuf>,
    /// The most open files of a process; without it, the worker's limit for tasks.
    pub(crate) open_files: Option<u64>,
    /// The most bytes of the attempt's files, and so of each of them.
    pub(crate) disk_bytes: u64,
    /// The group, for the next worker.
    pub(crate) group: Group,
}

impl ResourceCaps {
    fn encode(&self, bytes: &mut Vec<u8>) {
        let ResourceCaps { cgroup_files, open_files, disk_bytes, group } = self;
        put_length(bytes, cgroup_files.len());
        cgroup_files.iter().for_each(|cgroup_file| put(bytes, cgroup_file.as_os_str().as_bytes()));
        let Group { number, caps, before } = group;
        for amount in [
            open_files.unwrap_or(0),
            *disk_bytes,
            *number,
            caps.cpu_millicores.unwrap_or(0),
            caps.memory_bytes,
            caps.processes,
            before.cpu_time_us,
            before.memory_kills,
        ] {
            bytes.extend_from_slice(&amount.to_le_bytes());
        }
    }

    fn decode(rest: &mut &[u8]) -> Option<ResourceCaps> {
        let cgroup_files = take_list(rest, |rest| take(rest).map(path))?;
        let mut next = || take_u64(rest);
        let some = |amount: u64| Some(amount).filter(|amount| *amount > 0);
        let (open_files, disk_bytes, number) = (some(next()?), next()?, next()?);
        let caps = Caps { cpu_millicores: some(next()?), memory_bytes: next()?, processes: next()? };
        let before = Counters { cpu_time_us: next()?, memory_kills: next()? };
        Some(ResourceCaps { cgroup_files, open_files, disk_bytes, group: Group { number, caps, before } })
    }
}

/// The part of the machine to which an attempt is kept.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Allotment {
    /// The directory with a lock file for each core.
    pub(crate) core_locks: PathBuf,
    pub(crate) millicores: u64,
    /// Spreads the attempts that have to share cores.
    pub(crate) turn: u32,
    /// The device nodes of other attempts.
    pub(crate) hidden_nodes: Vec<PathBuf>,
}

impl Allotment {
    fn encode(&self, bytes: &mut Vec<u8>) {
        put(bytes, self.core_locks.as_os_str().as_bytes());
        bytes.extend_from_slice(&self.millicores.to_le_bytes());
        bytes.extend_from_slice(&self.turn.to_le_bytes());
        put_length(bytes, self.hidden_nodes.len());
        self.hidden_nodes.iter().for_each(|node| put(bytes, node.as_os_str().as_bytes()));
    }

    fn decode(rest: &mut &[u8]) -> Option<Allotment> {
        Some(Allotment {
            core_locks: path(take(rest)?),
            millicores: take_u64(rest)?,
            turn: take_u32(rest)?,
            hidden_nodes: take_list(rest, |rest| take(rest).map(path))?,
        })
    }
}

/// The treatment of a task's processes beside its main one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Supervision {
    /// The patterns of its outputs.
    pub(crate) outputs: Vec<String>,
    /// The time that a process gets to finish an output after the end of the main one.
    pub(crate) writer_timeout_ms: u64,
    /// Whether the warning before the timeout goes to the main process, and not to those that handle it.
    pub(crate) warns_only_main: bool,
}

impl Supervision {
    fn encode(&self, bytes: &mut Vec<u8>) {
        put_length(bytes, self.outputs.len());
        self.outputs.iter().for_each(|pattern| put(bytes, pattern.as_bytes()));
        bytes.extend_from_slice(&self.writer_timeout_ms.to_le_bytes());
        bytes.push(u8::from(self.warns_only_main));
    }

    fn decode(rest: &mut &[u8]) -> Option<Supervision> {
        Some(Supervision {
            outputs: take_list(rest, |rest| String::from_utf8(take(rest)?.to_vec()).ok())?,
            writer_timeout_ms: take_u64(rest)?,
            warns_only_main: take_byte(rest)? != 0,
        })
    }
}

/// The guard's instructions for one attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Plan {
    pub(crate) fence: Fence,
    /// Only try the fence and report; no program is started.
    pub(crate) probe: bool,
    /// The attempt's directory, which has `work`, `out` and `tmp`; absolute.
    pub(crate) directory: PathBuf,
    /// Standard input; the null device without it.
    pub(crate) stdin: Option<PathBuf>,
    /// Program and arguments.
    pub(crate) command: Vec<Vec<u8>>,
    /// The whole environment, each `NAME=value`.
    pub(crate) environment: Vec<Vec<u8>>,
    /// Shims that do not list [`crate::protocol::message::SEPARATION_TAG`] refuse this field and the next 6.
    pub(crate) supervision: Option<Supervision>,
    /// The paths in [`Plan::work`] that a watched task must not look for.
    pub(crate) absent_files: Vec<PathBuf>,
    /// With it, standard input is a pipe from the guard.
    pub(crate) offered_input: Option<OfferedInput>,
    /// A second path of the attempt's directory, by which the task knows it.
    pub(crate) stable_path: Option<PathBuf>,
    /// Whether a task below the level `full` has a network namespace, with [`Plan::network`] as its way out.
    pub(crate) has_own_network: bool,
    pub(crate) own_files: Vec<OwnFile>,
    pub(crate) separation: Option<Separation>,
    /// The cores and devices to which the task is kept.
    pub(crate) allotment: Option<Allotment>,
    /// The mapped user of the task.
    pub(crate) login: Option<Login>,
    /// The layers of the task's environment below the isolation level `full`, without symlinks in their paths.
    pub(crate) layers: Vec<PathBuf>,
    /// Whether a tracer notes the paths that the task uses.
    pub(crate) is_watched: bool,
    /// Whether standard input is the task's channel.
    pub(crate) has_channel: bool,
    /// The directory in which the program starts, relative to [`Plan::work`].
    pub(crate) workdir: Option<PathBuf>,
    /// The files with secrets.
    pub(crate) secrets: Vec<PlannedSecret>,
    /// The limits of the isolation level `limits`. A plan without them ends before.
    pub(crate) resource_caps: Option<ResourceCaps>,
    /// The private surroundings of the isolation level `full`, only after limits. A plan without them ends before.
    pub(crate) confinement: Option<Confinement>,
    /// The way out of a network namespace. At the level `full`, it follows the private surroundings.
    pub(crate) network: Option<Network>,
}

impl Plan {
    /// The encoded plan after its length, as at the start of the file that the guard reads.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = vec![0; LENGTH_BYTES];
        bytes.push(self.fence.number());
        bytes.push(u8::from(self.probe));
        put(&mut bytes, self.directory.as_os_str().as_bytes());
        put(&mut bytes, self.stdin.as_deref().map_or(&[], |path| path.as_os_str().as_bytes()));
        // The format has a list of input files here. It stays empty, because the worker places them.
        put_length(&mut bytes, 0);
        for list in [&self.command, &self.environment] {
            put_length(&mut bytes, list.len());
            list.iter().for_each(|item| put(&mut bytes, item));
        }
        self.encode_marked_parts(&mut bytes);
        if let Some(resource_caps) = &self.resource_caps {
            resource_caps.encode(&mut bytes);
            if let Some(confinement) = &self.confinement {
                confinement.encode(&mut bytes);
                self.network.iter().for_each(|network| network.encode(&mut bytes));
            }
        }
        let length = u32::try_from(bytes.len().saturating_sub(LENGTH_BYTES)).unwrap_or(u32::MAX);
        if let Some(header) = bytes.first_chunk_mut::<LENGTH_BYTES>() {
            *header = length.to_le_bytes();
        }
        bytes
    }

    fn encode_marked_parts(&self, bytes: &mut Vec<u8>) {
        if let Some(supervision) = &self.supervision {
            bytes.extend_from_slice(&SUPERVISION_MARK);
            supervision.encode(bytes);
        }
        if !self.absent_files.is_empty() {
            bytes.extend_from_slice(&ABSENT_FILES_MARK);
            put_length(bytes, self.absent_files.len());
            for path in &self.absent_files {
                put(bytes, path.as_os_str().as_bytes());
            }
        }
        if let Some(offered) = self.offered_input {
            bytes.extend_from_slice(&OFFERED_INPUT_MARK);
            bytes.push(u8::from(offered == OfferedInput::Streamed));
        }
        if let Some(path) = &self.stable_path {
            bytes.extend_from_slice(&STABLE_PATH_MARK);
            put(bytes, path.as_os_str().as_bytes());
        }
        if self.has_own_network {
            bytes.extend_from_slice(&OWN_NETWORK_MARK);
            put_length(bytes, self.network.iter().len());
            self.network.iter().for_each(|network| network.encode(bytes));
        }
        if !self.own_files.is_empty() {
            bytes.extend_from_slice(&OWN_FILES_MARK);
            put_length(bytes, self.own_files.len());
            for file in &self.own_files {
                put(bytes, file.path.as_os_str().as_bytes());
                put(bytes, &file.content);
            }
        }
        if let Some(separation) = &self.separation {
            bytes.extend_from_slice(&SEPARATION_MARK);
            separation.encode(bytes);
        }
        if let Some(allotment) = &self.allotment {
            bytes.extend_from_slice(&ALLOTMENT_MARK);
            allotment.encode(bytes);
        }
        if let Some(login) = &self.login {
            bytes.extend_from_slice(&LOGIN_MARK);
            login.encode(bytes);
        }
        if !self.layers.is_empty() {
            bytes.extend_from_slice(&LAYERS_MARK);
            put_length(bytes, self.layers.len());
            self.layers.iter().for_each(|layer| put(bytes, layer.as_os_str().as_bytes()));
        }
        if self.has_channel {
            bytes.extend_from_slice(&CHANNEL_MARK);
        }
        if self.is_watched {
            bytes.extend_from_slice(&WATCH_MARK);
        }
        if let Some(workdir) = &self.workdir {
            bytes.extend_from_slice(&WORKDIR_MARK);
            put(bytes, workdir.as_os_str().as_bytes());
        }
        if !self.secrets.is_empty() {
            bytes.extend_from_slice(&SECRETS_MARK);
            put_length(bytes, self.secrets.len());
            for secret in &self.secrets {
                put(bytes, secret.name.as_bytes());
                put(bytes, &secret.value);
            }
        }
    }

    /// Reads a plan without its length; `None` if it is invalid.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Plan> {
        let mut rest = bytes;
        let fence = Fence::of(take_byte(&mut rest)?)?;
        let probe = take_byte(&mut rest)? != 0;
        let directory = path(take(&mut rest)?);
        let stdin = Some(take(&mut rest)?).filter(|bytes| !bytes.is_empty()).map(path);
        take_list(&mut rest, |_| None::<()>)?;
        let command = take_list(&mut rest, |rest| take(rest).map(<[u8]>::to_vec))?;
        let environment = take_list(&mut rest, |rest| take(rest).map(<[u8]>::to_vec))?;
        let supervision = take_marked(&mut rest, SUPERVISION_MARK, Supervision::decode)?;
        let absent_files = take_marked_list(&mut rest, ABSENT_FILES_MARK, |rest| take(rest).map(path))?;
        let offered_input = take_marked(&mut rest, OFFERED_INPUT_MARK, |rest| match take_byte(rest)? {
            0 => Some(OfferedInput::Withheld),
            1 => Some(OfferedInput::Streamed),
            _ => None,
        })?;
        let stable_path = take_marked(&mut rest, STABLE_PATH_MARK, |rest| take(rest).map(path))?;
        let own_network = take_marked(&mut rest, OWN_NETWORK_MARK, |rest| {
            let mut ways_out = take_list(rest, Network::decode)?;
            (ways_out.len() <= 1).then(|| ways_out.pop())
        })?;
        let own_files = take_marked_list(&mut rest, OWN_FILES_MARK, |rest| {
            Some(OwnFile { path: path(take(rest)?), content: take(rest)?.to_vec() })
        })?;
        let separation = take_marked(&mut rest, SEPARATION_MARK, Separation::decode)?;
        let allotment = take_marked(&mut rest, ALLOTMENT_MARK, Allotment::decode)?;
        let login = take_marked(&mut rest, LOGIN_MARK, Login::decode)?;
        let layers = take_marked_list(&mut rest, LAYERS_MARK, |rest| take(rest).map(path))?;
        let has_channel = take_marked(&mut rest, CHANNEL_MARK, |_| Some(()))?.is_some();
        let is_watched = take_marked(&mut rest, WATCH_MARK, |_| Some(()))?.is_some();
        let workdir = take_marked(&mut rest, WORKDIR_MARK, |rest| take(rest).map(path))?;
        let secrets = take_marked_list(&mut rest, SECRETS_MARK, |rest| {
            let name = String::from_utf8(take(rest)?.to_vec()).ok()?;
            Some(PlannedSecret { name, value: take(rest)?.to_vec() })
        })?;
        let resource_caps = if rest.is_empty() { None } else { Some(ResourceCaps::decode(&mut rest)?) };
        let confinement = if rest.is_empty() { None } else { Some(Confinement::decode(&mut rest)?) };
        let has_own_network = own_network.is_some();
        let network = match own_network {
            // A task has its network either by a rule or by the level `full`.
            Some(_) if confinement.is_some() => return None,
            Some(network) => network,
            None if rest.is_empty() => None,
            None => Some(Network::decode(&mut rest)?),
        };
        rest.is_empty().then_some(Plan {
            fence,
            probe,
            directory,
            stdin,
            command,
            environment,
            supervision,
            absent_files,
            offered_input,
            stable_path,
            has_own_network,
            own_files,
            separation,
            allotment,
            login,
            layers,
            is_watched,
            has_channel,
            workdir,
            secrets,
            resource_caps,
            confinement,
            network,
        })
    }

    /// The user of the task, unless it is Grey's.
    pub(crate) fn user(&self) -> Option<UnixUser> {
        self.identity().map(|identity| identity.user).or_else(|| self.confinement.as_ref()?.user)
    }

    /// The user and the groups of a mapped user, or of a separated task that does not keep Grey's.
    pub(crate) fn identity(&self) -> Option<&Identity> {
        let separated = self.separation.as_ref().and_then(|separation| separation.identity.as_ref());
        self.login.as_ref().map(|login| &login.identity).or(separated)
    }

    /// Whether the task must not have the rights of its guard.
    pub(crate) fn gives_up_rights(&self) -> bool {
        self.confinement.is_some() || self.login.is_some() || self.separation.is_some()
    }

    /// Sets a variable, unless the task has it.
    pub(crate) fn set_default_variable(&mut self, name: &str, value: &str) {
        let start = format!("{name}=");
        if !self.environment.iter().any(|variable| variable.starts_with(start.as_bytes())) {
            self.environment.push(format!("{start}{value}").into_bytes());
        }
    }

    /// Gives a task below the level `full` a network namespace with this way out.
    pub(crate) fn set_own_network(&mut self, network: Option<Network>) {
        // A mount needs a file to cover.
        if let Some(Network::Internet(gateway)) = &network
            && let Ok(path) = std::fs::canonicalize(RESOLVER_FILE)
        {
            self.own_files.push(OwnFile { path, content: gateway.resolver_file().into_bytes() });
        }
        self.has_own_network = true;
        self.network = network;
    }

    /// The paths beside its directory at which the task finds only what Grey has given it.
    pub(crate) fn given_paths(&self) -> Vec<PathBuf> {
        let mut given = self.layers.clone();
        given.extend(self.stable_path.clone());
        given.extend(self.login.iter().flat_map(|login| login.closed.clone()));
        given.extend(self.separation.iter().flat_map(Separation::covered));
        given.extend(self.own_files.iter().map(|file| file.path.clone()));
        given
    }

    /// The task's mounts never appear on the machine. A mapped user sees later ones of the machine, because an
    /// automounter brings a home only at its first use.
    pub(crate) fn propagation(&self) -> MountPropagationFlags {
        if self.login.is_some() { MountPropagationFlags::DOWNSTREAM } else { MountPropagationFlags::PRIVATE }
    }

    /// The attempt's directory, as the task knows it.
    pub(crate) fn known_path(&self) -> &Path {
        self.stable_path.as_deref().unwrap_or(&self.directory)
    }

    /// The attempt's working directory, which has its input files, as the task knows it.
    pub(crate) fn work(&self) -> PathBuf {
        self.known_path().join(crate::directory::WORK)
    }

    /// The path of a name in the attempt's directory, for a guard whose fence is complete. In a private root, the guard
    /// is in that directory already.
    pub(crate) fn behind_fence(&self, name: &str) -> PathBuf {
        if self.confinement.is_some() { name.into() } else { self.directory.join(name) }
    }

    /// The directory the program starts in.
    pub(crate) fn start(&self) -> PathBuf {
        if let Some(workdir) = &self.workdir {
            return self.work().join(workdir);
        }
        let start = self.confinement.as_ref().and_then(Confinement::start);
        start.map_or_else(|| self.work(), PathBuf::from)
    }
}

/// Reads the part behind a mark. The inner `None` means that the mark is absent, and the outer one that the part is invalid.
fn take_marked<T>(
    rest: &mut &[u8],
    mark: [u8; 4],
    decode: impl FnOnce(&mut &[u8]) -> Option<T>,
) -> Option<Option<T>> {
    let Some(part) = rest.strip_prefix(&mark) else { return Some(None) };
    *rest = part;
    decode(rest).map(Some)
}

/// Reads the list behind a mark. An empty list has no mark.
fn take_marked_list<T>(
    rest: &mut &[u8],
    mark: [u8; 4],
    item: impl Fn(&mut &[u8]) -> Option<T>,
) -> Option<Vec<T>> {
    let list = take_marked(rest, mark, |rest| take_list(rest, item).filter(|list| !list.is_empty()))?;
    Some(list.unwrap_or_default())
}

/// The step of an attempt that failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
    /// Reading and understanding the plan.
    Plan,
    /// Making the namespaces or becoming the reaper of orphans.
    Fence,
    /// Placing the files with secrets.
    Secrets,
    /// Opening standard input.
    Stdin,
    /// Entering the working directory.
    WorkDirectory,
    /// Starting or restricting the first process.
    Process,
    /// Supervising the processes after the start of the program.
    Descendants,
}

const STAGES: [Stage; 7] = [
    Stage::Plan,
    Stage::Fence,
    Stage::Secrets,
    Stage::Stdin,
    Stage::WorkDirectory,
    Stage::Process,
    Stage::Descendants,
];

impl Stage {
    /// The encoded stage.
    pub(crate) fn number(self) -> u64 {
        STAGES.iter().zip(0..).find_map(|(stage, number)| (*stage == self).then_some(number)).unwrap_or(0)
    }

    pub(crate) fn of(number: u64) -> Option<Stage> {
        usize::try_from(number).ok().and_then(|number| STAGES.get(number).copied())
    }
}

/// Why a program did not start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NotStarted {
    /// There is no such file, by name or on the search path.
    NotFound,
    /// The file exists and the system would not execute it.
    NotExecutable,
    /// The file exists and the interpreter or loader that it names does not.
    NoInterpreter,
}

/// A report of a guard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Report {
    /// The answer to a probe, and the final report: the error number of mounting `/proc`, or 0.
    Probed(i32),
    /// The program is running.
    Started,
    /// The program could not be started. This report is final.
    NotStarted(NotStarted, i32),
    /// The main process ended with this wait status, and every other one was killed and reaped.
    Ended(i32, Consumed),
    /// The attempt could not be prepared: stage, error number, position. The shim itself may create this report for
    /// [`Stage::Fence`].
    Failed(Stage, i32, u64),
    /// The lease ended, and every process was killed and reaped. This report is final. Shims do not forward it, but
    /// send workers [`crate::protocol::message::Halted::LeaseEnded`].
    LeaseEnded,
    /// The main process has ended by itself, and the guard waits for others. Shims do not forward it.
    MainEnded,
}

/// The length of an encoded report. A write of this length is never mixed with another one.
pub(crate) const REPORT_BYTES: usize = 21;

impl Report {
    pub(crate) fn encode(self) -> [u8; REPORT_BYTES] {
        let (tag, small, first, second) = match self {
            Report::Probed(error) => (2, error, 0, 0),
            Report::Started => (3, 0, 0, 0),
            Report::NotStarted(why, error) => (
                4,
                error,
                match why {
                    NotStarted::NotFound => 0,
                    NotStarted::NotExecutable => 1,
                    NotStarted::NoInterpreter => 2,
                },
                0,
            ),
            Report::Ended(status, used) => (5, status, used.cpu_time_us, used.peak_memory_bytes),
            Report::Failed(stage, error, position) => (6, error, stage.number(), position),
            Report::LeaseEnded => (7, 0, 0, 0),
            Report::MainEnded => (8, 0, 0, 0),
        };
        let mut bytes = [0; REPORT_BYTES];
        let fields = std::iter::once(tag)
            .chain(i32::to_le_bytes(small))
            .chain(u64::to_le_bytes(first))
            .chain(u64::to_le_bytes(second));
        bytes.iter_mut().zip(fields).for_each(|(byte, field)| *byte = field);
        bytes
    }

    /// Reads a report; `None` if it is invalid.
    pub(crate) fn decode(bytes: &[u8; REPORT_BYTES]) -> Option<Report> {
        let (tag, rest) = bytes.split_first()?;
        let (small, rest) = rest.split_first_chunk::<4>()?;
        let (first, rest) = rest.split_first_chunk::<8>()?;
        let (second, _) = rest.split_first_chunk::<8>()?;
        let (small, first, second) =
            (i32::from_le_bytes(*small), u64::from_le_bytes(*first), u64::from_le_bytes(*second));
        let used = Consumed { cpu_time_us: first, peak_memory_bytes: second };
        Some(match tag {
            2 => Report::Probed(small),
            3 => Report::Started,
            4 => Report::NotStarted(
                match first {
                    0 => NotStarted::NotFound,
                    1 => NotStarted::NotExecutable,
                    2 => NotStarted::NoInterpreter,
                    _ => return None,
                },
                small,
            ),
            5 => Report::Ended(small, used),
            6 => Report::Failed(Stage::of(first)?, small, second),
            7 => Report::LeaseEnded,
            8 => Report::MainEnded,
            _ => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan() -> Plan {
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
            fence: Fence::UserNamespaces,
            probe: false,
            directory: PathBuf::from("/w/t1-e2"),
            stdin: Some(PathBuf::from("/blobs/a")),
            command: vec![b"sh".to_vec(), b"\xff".to_vec()],
            environment: vec![b"A=".to_vec()],
            secrets: Vec::new(),
            resource_caps: None,
            confinement: None,
            network: None,
        }
    }

    #[test]
    fn plan_round_trips_and_decode_refuses_wrong_lengths() {
        let bytes = plan().encode();
        let body = &bytes[4..];
        assert_eq!(u32::from_le_bytes(bytes[..4].try_into().unwrap()) as usize, body.len());
        assert_eq!(Plan::decode(body), Some(plan()));
        for end in 0..body.len() {
            assert_eq!(Plan::decode(&body[..end]), None, "{end} bytes were taken");
        }
        assert_eq!(Plan::decode(&[body, b"x"].concat()), None);
    }

    #[test]
    fn limits_follow_a_plan_and_keep_their_form() {
        let plain = plan().encode();
        let group = Group {
            number: 3,
            caps: Caps { cpu_millicores: Some(500), memory_bytes: 4, processes: 5 },
            before: Counters { cpu_time_us: 6, memory_kills: 7 },
        };
        let resource_caps = ResourceCaps {
            cgroup_files: vec![PathBuf::from("/g/cgroup.procs")],
            open_files: Some(1),
            disk_bytes: 2,
            group,
        };
        let limited = Plan { resource_caps: Some(resource_caps), ..plan() };
        let bytes = limited.encode();
        assert_eq!(Plan::decode(&bytes[4..]).as_ref(), Some(&limited));
        let mut expected = vec![1, 0, 0, 0, 15, 0, 0, 0];
        expected.extend(b"/g/cgroup.procs");
        [1u64, 2, 3, 500, 4, 5, 6, 7].iter().for_each(|amount| expected.extend(amount.to_le_bytes()));
        assert_eq!(bytes[plain.len()..], expected);
        for end in plain.len() + 1..bytes.len() {
            assert_eq!(Plan::decode(&bytes[4..end]), None, "{end} bytes were taken");
        }
        let confined = Plan { confinement: Some(Confinement::default()), ..limited };
        let confined_bytes = confined.encode();
        assert!(confined_bytes.len() > bytes.len());
        assert_eq!(Plan::decode(&confined_bytes[4..]).as_ref(), Some(&confined));
        let connected = Plan { network: Some(Network::Host), ..confined };
        let connected_bytes = connected.encode();
        assert_eq!(connected_bytes[4..], [&confined_bytes[4..], &[0]].concat());
        assert_eq!(Plan::decode(&connected_bytes[4..]), Some(connected));
    }

    #[test]
    fn secrets_follow_the_environment_and_keep_their_form() {
        let secret = PlannedSecret { name: "a".to_owned(), value: b"bc".to_vec() };
        let with = Plan { secrets: vec![secret], ..plan() };
        let (plain, bytes) = (plan().encode(), with.encode());
        let expected = b"\xff\xff\xff\xff\x01\0\0\0\x01\0\0\0a\x02\0\0\0bc";
        assert_eq!(&bytes[plain.len()..], expected);
        assert_eq!(Plan::decode(&bytes[4..]).as_ref(), Some(&with));
        for end in plain.len() + 1..bytes.len() {
            assert_eq!(Plan::decode(&bytes[4..end]), None, "{end} bytes were taken");
        }
        let limited = Plan {
            resource_caps: Some(ResourceCaps::default()),
            supervision: Some(Supervision {
                outputs: vec!["**".into()],
                writer_timeout_ms: 5,
                warns_only_main: true,
            }),
            absent_files: vec!["data".into()],
            offered_input: Some(OfferedInput::Streamed),
            stable_path: Some("/srv/t".into()),
            layers: vec!["/trees/1".into()],
            is_watched: true,
            has_channel: true,
            workdir: Some("/data".into()),
            ..with
        };
        assert_eq!(Plan::decode(&limited.encode()[4..]).as_ref(), Some(&limited));
        assert!(!format!("{limited:?}").contains("98, 99"));
    }

    #[test]
    fn every_report_reads_back_as_written() {
        let used = Consumed { cpu_time_us: 7, peak_memory_bytes: u64::MAX };
        for report in [
            Report::Probed(13),
            Report::Started,
            Report::NotStarted(NotStarted::NoInterpreter, 2),
            Report::Ended(0x0100, used),
            Report::Failed(Stage::Descendants, 5, 1023),
            Report::LeaseEnded,
        ] {
            assert_eq!(Report::decode(&report.encode()), Some(report));
        }
        assert_eq!(Report::decode(&[9; REPORT_BYTES]), None);
    }
}
