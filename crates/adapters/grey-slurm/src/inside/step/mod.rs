//! `srun` inside of a job: it reserves room, has the runners start the tasks, and gathers their output.

mod launches;
mod progress;
mod settings;
mod size;
mod streams;

use std::collections::BTreeSet;
use std::net::Shutdown;
use std::os::unix::net::UnixStream;
use std::sync::mpsc::{SyncSender, sync_channel};

use grey_sbatch::JobOptions;
use launches::Layout;
use progress::Progress;
pub(crate) use settings::{MPI_TYPES, Settings, patience_seconds};
use streams::{Event, Input, broadcast_input, gather};

use super::channel::{Channel, Launch, Message, Receivers, Roster};
use super::signals::{self, TERM};
use super::task;
use super::variables::Variables;
use crate::error::{Result, SlurmError, io, refuse};
use crate::text::{note, variable};

/// The exit status of a step whose program cannot be started.
const NOT_STARTED: u8 = 2;
const MAX_WAITING_EVENTS: usize = 256;
/// The daemons of `mpirun`, which connect their ranks themselves.
const DAEMONS: [&str; 3] = ["orted", "prted", "hydra_pmi_proxy"];
const SHELLS: [&str; 8] = ["sh", "bash", "dash", "zsh", "ksh", "csh", "tcsh", "fish"];

/// A step as its command line describes it.
pub(crate) struct Step<'a> {
    pub(crate) roster: &'a Roster,
    pub(crate) options: &'a JobOptions,
    pub(crate) settings: Settings,
    pub(crate) command: &'a [String],
    pub(crate) variables: Variables,
    /// With `--pty`: connects this terminal to the one behind a socket, until either closes.
    pub(crate) terminal: Option<&'a (dyn Fn(UnixStream) + Sync)>,
}

fn detach(work: impl FnOnce() + Send + 'static) -> Result<()> {
    std::thread::Builder::new().spawn(work).map(drop).map_err(io("start", "a thread"))
}

impl Step<'_> {
    fn remark(&self, text: &str) {
        if !self.options.has("quiet") {
            note(&format!("srun: note: {text}"));
        }
    }

    /// The step has its room until the connection ends.
    fn reserve(&self) -> Result<(Layout, Channel)> {
        let mut size = self.size()?;
        let mut answer = self.roster.ask(0, &Message::Reserve(size.clone()));
        // The job's `--cpus-per-task` does not keep a step from having a task on every CPU.
        let is_too_large = matches!(answer, Err(SlurmError::TooLarge(_)));
        if is_too_large && self.own_cpus().is_none() && size.cpus_per_task > 1 {
            size.cpus_per_task = 1;
            answer = self.roster.ask(0, &Message::Reserve(size.clone()));
        }
        match answer? {
            (Message::Granted(step, slots), reservation) => {
                Ok((Layout::new(step, slots, size.cpus_per_task), reservation))
            }
            _ => refuse("the job's runner did not reserve resources for the step"),
        }
    }

    /// Whether the tasks are the ranks of one MPI program, should they run one.
    fn has_pmi(&self, tasks: usize) -> bool {
        let program = self.command.first().and_then(|path| path.rsplit('/').next()).unwrap_or_default();
        let is_daemon = self.options.has("external-launcher") || DAEMONS.contains(&program);
        // The other tasks beside a prompt have no input, and exit at once.
        let is_prompt = self.terminal.is_some()
            && SHELLS.contains(&program)
            && self.command.iter().skip(1).all(|word| word.starts_with('-'));
        let needs_pmi = tasks > 1 && !is_daemon && !is_prompt;
        if needs_pmi && self.settings.wants_pmi == Some(false) {
            self.remark(&format!(
                "with --mpi=none, an MPI program runs as {tasks} separate programs of 1 rank"
            ));
        }
        self.settings.wants_pmi.unwrap_or(needs_pmi)
    }

    /// Starts the tasks. Returns false if one of them cannot run.
    fn start(
        &self,
        layout: &Layout,
        launches: Vec<Launch>,
        mut terminal: Option<UnixStream>,
        events: SyncSender<(usize, Event)>,
    ) -> Result<bool> {
        let keys =
            terminal.as_ref().map(UnixStream::try_clone).transpose().map_err(io("open", "a socket"))?;
        let (mut inputs, width) = (Vec::new(), launches.len().saturating_sub(1).to_string().len());
        let has_lines = launches.len() > 1 && !self.options.has("unbuffered");
        for (rank, (slot, launch)) in layout.slots.iter().zip(launches).enumerate() {
            let (name, terminal) = (self.roster.name(slot.node), terminal.take());
            let reads_here = launch.files.input.is_none();
            let (_, Channel { outgoing, incoming }) =
                match self.roster.ask(slot.node, &Message::Launch(launch)) {
                    Err(SlurmError::Refused(reason)) => {
                        note(&format!("srun: error: {name}: task {rank}: {reason}"));
                        return Ok(false);
                    }
                    answer => answer?,
                };
            inputs.extend(reads_here.then_some(outgoing));
            let label = self.options.has("label").then(|| format!("{rank:>width$}: "));
            let (prefix, events) =
                (label.or(has_lines.then(String::new)).filter(|_| terminal.is_none()), events.clone());
            detach(move || {
                // The receiver is gone only while `srun` exits.
                let report = |event| drop(events.send((rank, event)));
                let status = gather(incoming, prefix.as_deref(), terminal.as_ref(), report);
                drop(terminal.map(|terminal| terminal.shutdown(Shutdown::Both)));
                report(Event::Ended(status));
            })?;
        }
        detach(|| match keys {
            Some(keys) => broadcast_input(keys, inputs),
            None => broadcast_input(Input, inputs),
        })?;
        Ok(true)
    }

    /// Runs the step, and returns the highest exit status of its tasks.
    pub(crate) fn run(&self) -> Result<u8> {
        for name in ["gpu-bind", "gres-flags"].iter().filter(|name| self.options.has(name)) {
            self.remark(&format!("Grey ignores --{name}; --gpus-per-task gives each task its own GPUs"));
        }
        if self.options.has("constraint") && self.roster.nodes.len() > 1 {
            self.remark("a step ignores --constraint, and may use any node of its job; choose with -w or -x");
        }
        if self.options.has("label")
            && ["output", "error"].iter().any(|name| self.options.text(name).is_some_and(|path| path != "-"))
        {
            self.remark("lines in the files of -o and -e get no labels; redirect the output of srun instead");
        }
        let (layout, _reservation) = self.reserve()?;
        let launches = self.launches(&layout, self.has_pmi(layout.slots.len()))?;
        // The launches have noted the user's own limit.
        task::raise_descriptors();
        let appends =
            self.options.appends.unwrap_or(variable("SLURM_OPEN_MODE").is_some_and(|mode| mode == "a"));
        // Tasks may share a file, so none of them truncates it.
        let logs: BTreeSet<&String> = launches
            .iter()
            .flat_map(|launch| launch.files.output.iter().chain(&launch.files.error))
            .collect();
        logs.into_iter().try_for_each(|path| task::prepare_log(path, !appends))?;
        let (near, far) =
            self.terminal.map(|_| UnixStream::pair()).transpose().map_err(io("open", "a socket"))?.unzip();
        let (reports, events) = sync_channel(MAX_WAITING_EVENTS);
        if !self.start(&layout, launches, far, reports)? {
            return Ok(NOT_STARTED);
        }
        let (roster, tasks) = (self.roster.clone(), Receivers::Step(layout.step));
        signals::watch(&signals::RELAYED, move |got| {
            drop(roster.signal(got.as_raw().try_into().unwrap_or(TERM), tasks));
        })?;
        std::thread::scope(|scope| {
            if let Some((converse, near)) = self.terminal.zip(near) {
                std::thread::Builder::new()
                    .spawn_scoped(scope, move || converse(near))
                    .map_err(io("start", "a thread"))?;
            }
            Ok(Progress::new(self, &layout).follow(&events))
        })
    }
}
