//! The processes of a job on 1 node, and the requests of its other processes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{SocketAddr, TcpListener};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use grey_sbatch::{Gpus, Shape};
use parking_lot::{Condvar, Mutex, MutexGuard};
use rustix::process::{Pid, Signal, kill_process, kill_process_group, test_kill_process_group};

use super::allocation::{Allocation, StepSize};
use super::channel::{Channel, Launch, Message, Receivers, Roster};
use super::rank::Rank;
use super::signals::{KILL, RELAYED, TERM};
use super::task;
use super::variables::{Variables, move_to_node};
use crate::error::{Result, SlurmError, io, refuse};
use crate::plan::{JobPlan, KILL_WAIT_SECONDS, Streams};
use crate::text::time::{date, now_ms};
use crate::text::variable;

/// The interval of checks that no event can replace.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(super) struct Node {
    pub(super) key: String,
    pub(super) variables: Variables,
    /// The files of the script. Other nodes than the first have none.
    pub(super) files: Streams,
    /// Set once all nodes have joined.
    pub(super) roster: OnceLock<Roster>,
    shape: Shape,
    whole: Allocation,
    has_unasked_gpus: bool,
    state: Mutex<State>,
    changed: Condvar,
}

struct RunningTask {
    step: u32,
    group: Pid,
    has_relay: bool,
}

struct State {
    script: Option<Pid>,
    tasks: Vec<RunningTask>,
    /// The tasks with PMI, by step and rank.
    ranks: BTreeMap<(u32, usize), Arc<Rank>>,
    is_stopping: bool,
    joined: BTreeMap<usize, SocketAddr>,
    free: Allocation,
    steps: u32,
}

impl Node {
    pub(super) fn new(key: String, variables: Variables, files: Streams, plan: &JobPlan) -> Node {
        let shape = plan.shape;
        let whole =
            Allocation::of((0..shape.nodes).map(|node| plan.cpus_on(node)), shape.gpus, shape.memory_mib);
        let (ranks, joined, free) = (BTreeMap::new(), BTreeMap::new(), whole.clone());
        let state = Mutex::new(State {
            script: None,
            tasks: Vec::new(),
            ranks,
            is_stopping: false,
            joined,
            free,
            steps: 0,
        });
        Node {
            key,
            variables,
            files,
            roster: OnceLock::new(),
            shape,
            whole,
            has_unasked_gpus: plan.has_unasked_gpus,
            state,
            changed: Condvar::new(),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Waits until `ready` has a value. Fails if the job stops first, or if the patience runs out.
    fn wait_for<T>(&self, patience: Duration, mut ready: impl FnMut(&mut State) -> Option<T>) -> Result<T> {
        let mut state = self.state();
        let begun = Instant::now();
        while !state.is_stopping {
            if let Some(value) = ready(&mut state) {
                return Ok(value);
            }
            let Some(rest) = patience.checked_sub(begun.elapsed()) else {
                return refuse("Unable to create step: Requested nodes are busy");
            };
            self.changed.wait_for(&mut state, rest);
        }
        refuse("the job is ending")
    }

    /// The addresses of the other nodes, once all have joined.
    pub(super) fn wait_for_others(&self) -> Result<Vec<SocketAddr>> {
        let others = (self.shape.nodes as usize).saturating_sub(1);
        self.wait_for(Duration::MAX, |state| {
            (state.joined.len() >= others).then(|| state.joined.values().copied().collect())
        })
    }

    pub(super) fn start_script(&self, mut command: Command) -> Result<Child> {
        self.wait_for(Duration::MAX, |state| {
            let spawned = task::spawn(&mut command, &self.files);
            state.script = spawned.as_ref().ok().map(Pid::from_child);
            Some(spawned)
        })?
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.state().is_stopping
    }

    /// Waits for the processes that save their work after a stop, while the shell above them has ended at once.
    pub(super) fn wait_for_stopped(&self) {
        let has_processes = |state: &State| {
            !state.tasks.is_empty()
                || state.script.is_some_and(|script| test_kill_process_group(script).is_ok())
        };
        while self.is_stopping() && has_processes(&self.state()) {
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    pub(super) fn signal(&self, number: u8, receivers: Receivers) {
        let Some(signal) = Signal::from_named_raw(number.into()) else { return };
        let state = self.state();
        // The tasks have their `SIGTERM` already, and keep their grace when their `srun` passes it on or ends.
        if state.is_stopping && matches!(receivers, Receivers::Step(_)) {
            return;
        }
        // Many programs save their work at the first signal, and quit at the second one.
        let is_relayed = receivers == Receivers::All && !state.is_stopping && RELAYED.contains(&signal);
        // Each of the processes may just have ended.
        for RunningTask { step, group, .. } in
            state.tasks.iter().filter(|task| !(is_relayed && task.has_relay))
        {
            if [Receivers::All, Receivers::Steps, Receivers::Step(*step)].contains(&receivers) {
                let _ = kill_process_group(*group, signal);
            }
        }
        let _ = match (state.script, receivers) {
            (Some(script), Receivers::Script) => kill_process(script, signal),
            (Some(script), Receivers::All) => kill_process_group(script, signal),
            _ => Ok(()),
        };
    }

    /// Writes a line of the runner into the job's log.
    pub(super) fn log(&self, line: &str) {
        if let Some(Ok(mut file)) = self.files.error.as_ref().map(|path| task::open_log(path, false)) {
            // A full disk must not keep the job from stopping.
            drop(std::io::Write::write_all(&mut file, format!("slurmstepd: {line}\n").as_bytes()));
        }
    }

    /// Sends `SIGTERM` to all processes, once. Tools look for the line that this writes.
    pub(super) fn stop(&self, cause: &str) {
        if std::mem::replace(&mut self.state().is_stopping, true) {
            return;
        }
        self.changed.notify_all();
        let [id, name] = ["SLURM_JOB_ID", "SLURMD_NODENAME"]
            .map(|name| self.variables.get(name).map_or("", String::as_str));
        self.log(&format!(
            "error: *** JOB {id} ON {name} CANCELLED AT {}{cause} ***",
            date(Some(now_ms()), "")
        ));
        self.signal(TERM, Receivers::All);
    }

    /// Answers requests until the process ends.
    pub(super) fn serve(self: Arc<Node>, listener: &TcpListener) {
        for stream in listener.incoming() {
            let node = self.clone();
            let answer = move |stream| node.answer(Channel::over(stream, &node.key, false)?);
            // The caller sees its connection end. Descriptors or threads return when a step ends.
            if stream.and_then(|stream| std::thread::Builder::new().spawn(move || answer(stream))).is_err() {
                std::thread::sleep(POLL_INTERVAL);
            }
        }
    }

    fn answer(&self, mut channel: Channel) -> std::io::Result<()> {
        let done = match channel.incoming.receive()? {
            Message::Join(rank, address) => {
                self.state().joined.insert(rank, address);
                self.changed.notify_all();
                hold(&mut channel, &Message::Roster(self.roster.wait().clone()));
                // The other runners outlive this one, unless they are killed.
                if !self.is_stopping() {
                    self.log(&format!("error: Node failure on {}", self.roster.wait().name(rank)));
                }
                Ok(())
            }
            Message::Reserve(step) => self.reserve(step, &mut channel),
            Message::Launch(mut launch) => match self.launch(&mut launch) {
                Ok((child, rank)) => {
                    let is_served = rank.is_some() || launch.services.has_terminal;
                    // The task needs its attendant also if its `srun` is gone.
                    drop(channel.outgoing.send(if is_served { &Message::Serving } else { &Message::Done }));
                    let group = Pid::from_child(&child);
                    task::attend(child, rank.as_deref(), channel, || {
                        let mut state = self.state();
                        state.tasks.retain(|task| task.group != group);
                        launch.services.rank.and_then(|rank| state.ranks.remove(&(launch.step, rank)));
                    });
                    return Ok(());
                }
                Err(error) => Err(error),
            },
            Message::Responses(step) => {
                channel.outgoing.send(&Message::Done)?;
                while let Message::Response(rank, response) = channel.incoming.receive()? {
                    let rank = self.state().ranks.get(&(step, rank)).cloned();
                    rank.iter().for_each(|rank| rank.respond(&response));
                }
                Ok(())
            }
            Message::Signal(number, receivers) => {
                // The signal may end the job, and this process with it.
                let answered = channel.outgoing.send(&Message::Done);
                self.signal(number, receivers);
                return answered;
            }
            Message::Requeue => self.requeue(&mut channel),
            _ => refuse("the runner of the job does not understand the request"),
        };
        done.or_else(|error| {
            let is_too_large = matches!(error, SlurmError::TooLarge(_));
            channel.outgoing.send(&Message::Refused(error.to_string(), is_too_large))
        })
    }

    fn reserve(&self, mut step: StepSize, channel: &mut Channel) -> Result<()> {
        if step.wishes.is_exclusive && self.shape.gpus > 0 && !self.has_unasked_gpus {
            step.gpus.get_or_insert(Gpus::PerNode(self.shape.gpus));
        }
        let step = &step;
        let Some(alone) = self.whole.clone().take(step) else {
            let (Shape { nodes, gpus, .. }, tasks) = (self.shape, step.tasks);
            let cpus = self.variables.get("SLURM_JOB_CPUS_PER_NODE").map_or("", String::as_str);
            if let Some(own) = self.shape.memory_mib.filter(|own| *own < step.wishes.memory_mib) {
                return refuse(format!(
                    "Unable to create step: Memory required by task is not available; --mem is above the job's {own} MiB"
                ));
            }
            return Err(SlurmError::TooLarge(format!(
                "Unable to create step: More processors requested than permitted; the step has {tasks} task(s), and the \
                 job has {nodes} node(s) with {cpus} CPU(s) and {gpus} GPU(s) each"
            )));
        };
        let patience =
            step.wishes.patience_seconds.map_or(Duration::MAX, |seconds| Duration::from_secs(seconds.into()));
        let (number, slots) = self.wait_for(patience, |state| {
            let slots = if step.overlaps { alone.clone() } else { state.free.take(step)? };
            state.steps += 1;
            Some((state.steps - 1, slots))
        })?;
        hold(channel, &Message::Granted(number, slots.clone()));
        // Tasks are left if their `srun` was killed. A node that does not answer has ended with its tasks.
        for node in slots.iter().map(|slot| slot.node).collect::<BTreeSet<_>>() {
            drop(self.roster.wait().ask(node, &Message::Signal(KILL, Receivers::Step(number))));
        }
        if !step.overlaps {
            self.state().free.give_back(step, &slots);
            self.changed.notify_all();
        }
        Ok(())
    }

    fn launch(&self, launch: &mut Launch) -> Result<(Child, Option<Arc<Rank>>)> {
        let mut variables = std::mem::take(&mut launch.variables);
        let Launch { step, command, directory, files, cards, services, .. } = &*launch;
        let Some((program, arguments)) = command.split_first() else { return refuse("no program is named") };
        std::fs::metadata(format!("{directory}/.")).map_err(io("enter the directory", directory))?;
        self.roster.wait();
        move_to_node(&mut variables, &self.variables, cards.as_deref());
        // As in Slurm, a task has these even if the caller of `srun` dropped them, which Snakemake does.
        for name in
            "JOB_ID JOBID JOB_NAME JOB_NODELIST NODELIST JOB_PARTITION JOB_USER JOB_UID JOB_GID".split(' ')
        {
            if let Some((name, value)) = self.variables.get_key_value(&format!("SLURM_{name}")) {
                variables.entry(name.clone()).or_insert_with(|| value.clone());
            }
        }
        if self.has_unasked_gpus && cards.is_none() {
            // CUDA_VISIBLE_DEVICES stays, because it also hides the GPUs that the worker does not offer.
            variables.remove("SLURM_GPUS_ON_NODE");
        } else if let Some(all) = self.variables.get("SLURM_JOB_GPUS") {
            let is_own = |position: &u32| cards.as_ref().is_none_or(|cards| cards.contains(position));
            let own: Vec<&str> = all
                .split(',')
                .zip(0..)
                .filter_map(|(gpu, position)| is_own(&position).then_some(gpu))
                .collect();
            variables.insert("SLURM_STEP_GPUS".to_owned(), own.join(","));
        }
        let rank = services
            .rank
            .map(|_| Rank::new(&mut variables).map(Arc::new))
            .transpose()
            .map_err(io("open", "the sockets for MPI"))?;
        // Slurm also finds a program in the working directory.
        let search = variables.get("PATH").map_or("", String::as_str).split(':').chain([""]);
        let mut places = search
            .filter(|_| !program.contains('/'))
            .map(|entry| std::path::Path::new(directory).join(entry).join(program));
        let program = places.find(|path| path.is_file()).unwrap_or_else(|| program.into());
        let mut command = if services.has_terminal {
            let mut holder = services.limits.command(variable(grey_variables::BIN).unwrap_or_default());
            holder.arg(task::STEP_TERMINAL_ARGUMENT).arg(program);
            holder
        } else {
            services.limits.command(program)
        };
        command
            .args(arguments)
            .current_dir(directory)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut state = self.state();
        let mut spawn = || task::spawn(command.env_clear().envs(&variables), files);
        let child = match &rank {
            // Every process starts under the lock of `state`.
            Some(rank) => rank.bequeath(spawn).map_err(io("pass on", "the socket of PMI"))?,
            None => spawn(),
        }?;
        state.tasks.push(RunningTask {
            step: *step,
            group: Pid::from_child(&child),
            has_relay: services.has_relay,
        });
        state.ranks.extend(services.rank.map(|number| (*step, number)).zip(rank.clone()));
        Ok((child, rank))
    }

    fn requeue(&self, channel: &mut Channel) -> Result<()> {
        let Some(marker) = variable(grey_variables::REQUEUE) else {
            return refuse(
                "Requested operation is presently disabled: the job was submitted with --no-requeue",
            );
        };
        std::fs::write(&marker, "").map_err(io("create", &marker))?;
        hold(channel, &Message::Done);
        self.stop(" DUE TO JOB REQUEUE");
        std::thread::sleep(Duration::from_secs(KILL_WAIT_SECONDS));
        self.signal(KILL, Receivers::All);
        Ok(())
    }
}

/// Answers, and waits until the caller is gone.
fn hold(channel: &mut Channel, answer: &Message) {
    if channel.outgoing.send(answer).is_ok() {
        channel.wait_for_end();
    }
}
