//! The processes of a job on 1 node, and the requests of its other processes.

use std::collections::BTreeMap;
use std::net::{SocketAddr, TcpListener};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use grey_sbatch::Shape;
use rustix::process::{Pid, Signal, kill_process, kill_process_group, test_kill_process_group};

use super::allocation::{Allocation, StepSize};
use super::channel::{Channel, Launch, Message, Receivers, Roster};
use super::signals::{KILL, TERM};
use super::task;
use super::variables::{Variables, move_to_node};
use crate::error::{Result, io, refuse};
use crate::plan::{KILL_WAIT_SECONDS, Streams};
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
    state: Mutex<State>,
    changed: Condvar,
}

struct State {
    script: Option<Pid>,
    /// The step and the process group of each task.
    tasks: Vec<(u32, Pid)>,
    is_stopping: bool,
    joined: BTreeMap<usize, SocketAddr>,
    free: Allocation,
    steps: u32,
}

impl Node {
    pub(super) fn new(key: String, variables: Variables, files: Streams, shape: Shape) -> Node {
        let (joined, free) = (BTreeMap::new(), Allocation::of(&shape));
        let state =
            Mutex::new(State { script: None, tasks: Vec::new(), is_stopping: false, joined, free, steps: 0 });
        Node { key, variables, files, roster: OnceLock::new(), shape, state, changed: Condvar::new() }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until `ready` has a value. Fails if the job stops first.
    fn wait_for<T>(&self, mut ready: impl FnMut(&mut State) -> Option<T>) -> Result<T> {
        let mut state = self.state();
        while !state.is_stopping {
            match ready(&mut state) {
                Some(value) => return Ok(value),
                None => state = self.changed.wait(state).unwrap_or_else(PoisonError::into_inner),
            }
        }
        refuse("the job is ending")
    }

    /// The addresses of the other nodes, once all have joined.
    pub(super) fn wait_for_others(&self) -> Result<Vec<SocketAddr>> {
        let others = (self.shape.nodes as usize).saturating_sub(1);
        self.wait_for(|state| {
            (state.joined.len() >= others).then(|| state.joined.values().copied().collect())
        })
    }

    pub(super) fn start_script(&self, mut command: Command, truncates: bool) -> Result<Child> {
        self.wait_for(|state| {
            let spawned = task::spawn(&mut command, &self.variables, &self.files, truncates);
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
        // Each of the processes may just have ended.
        for (step, group) in &state.tasks {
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
            drop(std::io::Write::write_all(&mut file, format!("slurmstepd: error: {line}\n").as_bytes()));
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
        self.log(&format!("*** JOB {id} ON {name} CANCELLED AT {}{cause} ***", date(Some(now_ms()), "")));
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
                Ok(())
            }
            Message::Reserve(step) => self.reserve(&step, &mut channel),
            Message::Launch(launch) => match self.launch(launch) {
                Ok(child) => {
                    let group = Pid::from_child(&child);
                    task::attend(child, channel, || self.state().tasks.retain(|(_, other)| *other != group));
                    return Ok(());
                }
                Err(error) => Err(error),
            },
            Message::Signal(number, receivers) => {
                // The signal may end the job, and this process with it.
                let answered = channel.outgoing.send(&Message::Done);
                self.signal(number, receivers);
                return answered;
            }
            Message::Requeue => self.requeue(&mut channel),
            _ => refuse("the runner of the job does not understand the request"),
        };
        done.or_else(|error| channel.outgoing.send(&Message::Refused(error.to_string())))
    }

    fn reserve(&self, step: &StepSize, channel: &mut Channel) -> Result<()> {
        let Some(alone) = Allocation::of(&self.shape).take(step) else {
            let Shape { nodes, cpus, gpus, .. } = self.shape;
            return refuse(format!(
                "Unable to create step: More processors requested than permitted; the job has {nodes} node(s) with {cpus} processor(s) and {gpus} card(s) each"
            ));
        };
        let (number, slots) = self.wait_for(|state| {
            let slots = if step.overlaps { alone.clone() } else { state.free.take(step)? };
            state.steps += 1;
            Some((state.steps - 1, slots))
        })?;
        hold(channel, &Message::Granted(number, slots.clone()));
        // Tasks are left if their `srun` was killed. A node that does not answer has ended with its tasks.
        for slot in slots.chunk_by(|one, next| one.node == next.node).filter_map(<[_]>::first) {
            drop(self.roster.wait().ask(slot.node, &Message::Signal(KILL, Receivers::Step(number))));
        }
        if !step.overlaps {
            self.state().free.give_back(step, &slots);
            self.changed.notify_all();
        }
        Ok(())
    }

    fn launch(
        &self,
        Launch { step, command, directory, mut variables, files, cards }: Launch,
    ) -> Result<Child> {
        let Some((program, arguments)) = command.split_first() else { return refuse("no program is named") };
        self.roster.wait();
        move_to_node(&mut variables, &self.variables, cards.as_deref());
        // Slurm also finds a program in the working directory.
        let search = variables.get("PATH").map_or("", String::as_str).split(':').chain([""]);
        let mut places = search
            .filter(|_| !program.contains('/'))
            .map(|entry| std::path::Path::new(&directory).join(entry).join(program));
        let mut command = Command::new(places.find(|path| path.is_file()).unwrap_or_else(|| program.into()));
        command
            .args(arguments)
            .current_dir(&directory)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut state = self.state();
        let child = task::spawn(&mut command, &variables, &files, false)?;
        state.tasks.push((step, Pid::from_child(&child)));
        Ok(child)
    }

    fn requeue(&self, channel: &mut Channel) -> Result<()> {
        let Some(marker) = variable("GREY_REQUEUE") else {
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
