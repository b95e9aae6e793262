//! `srun` inside of a job: it reserves room, has the runners start the tasks, and gathers their output.

use std::collections::BTreeSet;
use std::io::Write;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use grey_sbatch::{Gpus, JobOptions};
use rustix::process::Signal;

use super::allocation::{Slot, StepSize};
use super::channel::{Half, Launch, Message, Receivers, Roster};
use super::signals::{self, KILL, TERM};
use super::task;
use super::variables::{Variables, count, per_node, set};
use crate::error::{Result, SlurmError, io, refuse};
use crate::plan::{KILL_WAIT_SECONDS, Streams};
use crate::text::{note, variable};

/// A longer line is written in parts.
const MAX_LINE_BYTES: usize = 1 << 20;
/// The exit status of a step whose program cannot be started.
const NOT_STARTED: u8 = 2;

/// A step as its command line describes it.
pub(crate) struct Step<'a> {
    pub(crate) options: &'a JobOptions,
    pub(crate) command: &'a [String],
    pub(crate) variables: Variables,
    /// The names of `--nodelist` and of `--exclude`.
    pub(crate) named: Vec<String>,
    pub(crate) excluded: Vec<String>,
}

impl Step<'_> {
    fn size(&self, roster: &Roster) -> Result<StepSize> {
        let Step { options, named, excluded, .. } = self;
        if let Some(other) = named.iter().find(|name| roster.nodes.iter().all(|(own, _)| own != *name)) {
            return refuse(format!(
                "the node {other} does not belong to the job; SLURM_JOB_NODELIST has its nodes"
            ));
        }
        let relative = options
            .text("relative")
            .map(|text| text.parse::<usize>().or_else(|_| refuse("--relative needs a number")));
        let is_allowed =
            |name: &String| (named.is_empty() || named.contains(name)) && !excluded.contains(name);
        let mut candidates: Vec<usize> = roster
            .nodes
            .iter()
            .zip(0..)
            .filter_map(|((name, _), node)| is_allowed(name).then_some(node))
            .collect();
        let nodes = options
            .nodes
            .map(|(least, _)| least)
            .or(u32::try_from(named.len()).ok().filter(|count| *count > 0));
        if let Some(first) = relative.transpose()? {
            candidates =
                candidates.into_iter().skip(first).take(nodes.unwrap_or(u32::MAX) as usize).collect();
        }
        let spread = nodes.or(candidates.len().try_into().ok()).unwrap_or(1);
        let by_nodes = |each: Option<u32>| each.map(|each| each.saturating_mul(spread));
        let inherited = by_nodes(nodes.and(count("SLURM_NTASKS_PER_NODE"))).or(count("SLURM_NTASKS"));
        let tasks = options.tasks.or(by_nodes(options.tasks_per_node)).or(inherited).unwrap_or(spread);
        Ok(StepSize {
            tasks,
            cpus_per_task: options
                .cpus_per_task
                .or(count("SRUN_CPUS_PER_TASK"))
                .or(count("SLURM_CPUS_PER_TASK"))
                .unwrap_or(1),
            gpus: options.gpus.or(count("SLURM_GPUS_PER_TASK").map(Gpus::PerTask)),
            nodes: nodes.map(|nodes| nodes.min(tasks)),
            candidates,
            // A step inside of a step would wait for itself.
            overlaps: options.has("overlap")
                || variable("SLURM_OVERLAP").or(variable("SLURM_STEP_ID")).is_some(),
        })
    }

    /// The tasks in their order, each with its node.
    fn launches(&self, roster: &Roster, step: u32, slots: &[Slot]) -> Result<Vec<(usize, Launch)>> {
        let current = std::env::current_dir().map_err(io("find", "the current directory"))?;
        let directory = self
            .options
            .text("chdir")
            .map_or(current.clone(), |path| current.join(path))
            .display()
            .to_string();
        let [input, output, error] = ["input", "output", "error"]
            .map(|name| self.options.text(name).filter(|pattern| *pattern != "all").map(str::to_owned));
        let patterns = Streams { input, output, error };
        let nodes = || slots.chunk_by(|one, next| one.node == next.node);
        let names: Vec<&str> = nodes().filter_map(<[_]>::first).map(|slot| roster.name(slot.node)).collect();
        let mut common = self.variables.clone();
        set(
            &mut common,
            [
                ("STEP_ID STEPID", &step),
                ("NTASKS NPROCS STEP_NUM_TASKS", &slots.len()),
                ("NNODES STEP_NUM_NODES", &names.len()),
                ("STEP_NODELIST", &names.join(",")),
                (
                    "TASKS_PER_NODE STEP_TASKS_PER_NODE",
                    &per_node(nodes().map(|tasks| tasks.len().try_into().unwrap_or(0))),
                ),
            ],
        );
        self.options.cpus_per_task.iter().for_each(|cpus| set(&mut common, [("CPUS_PER_TASK", cpus)]));
        roster
            .nodes
            .iter()
            .take(1)
            .for_each(|(_, first)| set(&mut common, [("LAUNCH_NODE_IPADDR", &first.ip())]));
        let mut launches = Vec::new();
        for (position, tasks) in nodes().enumerate() {
            let ranks: Vec<String> =
                (launches.len()..).take(tasks.len()).map(|rank| rank.to_string()).collect();
            for (local, Slot { node, cards }) in tasks.iter().cloned().enumerate() {
                let mut variables = common.clone();
                set(
                    &mut variables,
                    [
                        ("PROCID", &launches.len()),
                        ("LOCALID", &local),
                        ("NODEID", &position),
                        ("GTIDS", &ranks.join(",")),
                    ],
                );
                variables.insert("SLURMD_NODENAME".to_owned(), roster.name(node).to_owned());
                let (files, command) =
                    (task::files(&patterns, &directory, &variables), self.command.to_vec());
                launches.push((
                    node,
                    Launch { step, command, directory: directory.clone(), variables, files, cards },
                ));
            }
        }
        Ok(launches)
    }

    /// Runs the step, and returns the highest exit status of its tasks.
    pub(crate) fn run(&self, roster: &Roster) -> Result<u8> {
        let (Message::Granted(step, slots), _reservation) =
            roster.ask(0, &Message::Reserve(self.size(roster)?))?
        else {
            return refuse("the runner of the job has granted no room");
        };
        let launches = self.launches(roster, step, &slots)?;
        let appends =
            self.options.appends.unwrap_or(variable("SLURM_OPEN_MODE").is_some_and(|mode| mode == "a"));
        // Tasks may share a file, so none of them truncates it.
        let logs: BTreeSet<&String> = launches
            .iter()
            .flat_map(|(_, launch)| launch.files.output.iter().chain(&launch.files.error))
            .collect();
        logs.into_iter().try_for_each(|path| task::open_log(path, !appends).map(drop))?;
        let (ended, ends) = channel();
        let (mut inputs, width) = (Vec::new(), slots.len().saturating_sub(1).to_string().len());
        let has_lines = slots.len() > 1 && !self.options.has("unbuffered");
        for (rank, (node, launch)) in launches.into_iter().enumerate() {
            let reads_here = launch.files.input.is_none();
            let connection = match roster.ask(node, &Message::Launch(launch)) {
                Err(SlurmError::Refused(reason)) => {
                    note(&format!("srun: error: {}: task {rank}: {reason}", roster.name(node)));
                    return Ok(NOT_STARTED);
                }
                answer => answer?.1,
            };
            inputs.extend(reads_here.then_some(connection.outgoing));
            let prefix = self
                .options
                .has("label")
                .then(|| format!("{rank:>width$}: "))
                .or(has_lines.then(String::new));
            let ended = ended.clone();
            let gather = move || ended.send((node, rank, gather(connection.incoming, prefix.as_deref())));
            std::thread::Builder::new().spawn(gather).map_err(io("start", "a thread"))?;
        }
        drop(ended);
        std::thread::Builder::new().spawn(|| broadcast_input(inputs)).map_err(io("start", "a thread"))?;
        // A node that does not answer has ended with its tasks.
        let signal = |roster: &Roster, number| drop(roster.signal(number, Receivers::Step(step)));
        let (own, passed_on) =
            (roster.clone(), [Signal::TERM, Signal::INT, Signal::HUP, Signal::USR1, Signal::USR2]);
        signals::watch(&passed_on, move |got| {
            drop(own.signal(got.as_raw().try_into().unwrap_or(TERM), Receivers::Step(step)))
        })?;

        let after = |seconds: u64| Instant::now().checked_add(Duration::from_secs(seconds));
        let mut deadline =
            self.options.seconds.filter(|seconds| *seconds > 0).and_then(|seconds| after(seconds.max(60)));
        let (mut next_signal, mut highest) = (TERM, 0);
        loop {
            match ends.recv_timeout(
                deadline.map_or(Duration::MAX, |at| at.saturating_duration_since(Instant::now())),
            ) {
                Ok((node, rank, status)) => {
                    let Some((code, how)) = failure(status) else { continue };
                    note(&format!("srun: error: {}: task {rank}: {how}", roster.name(node)));
                    highest = highest.max(code);
                    if next_signal == TERM
                        && self.options.text("kill-on-bad-exit").is_some_and(|value| value != "0")
                    {
                        deadline = after(0);
                    }
                }
                Err(RecvTimeoutError::Timeout) => {
                    signal(roster, std::mem::replace(&mut next_signal, KILL));
                    deadline = after(KILL_WAIT_SECONDS);
                }
                Err(RecvTimeoutError::Disconnected) => return Ok(highest),
            }
        }
    }
}

/// The exit status of a task that has not succeeded, and its description.
fn failure(status: Option<ExitStatus>) -> Option<(u8, String)> {
    let (code, how) = match status.map(|status| (status.code(), status.signal())) {
        Some((Some(0), _)) => return None,
        Some((Some(code), _)) => (code, format!("Exited with exit code {code}")),
        Some((_, Some(signal))) => (128 + signal, format!("Killed by signal {signal}")),
        _ => (1, "Its node or its output is gone".to_owned()),
    };
    Some((code.try_into().unwrap_or(u8::MAX), how))
}

fn broadcast_input(mut tasks: Vec<Half>) {
    if tasks.is_empty() {
        return;
    }
    let mut send = |bytes| {
        let message = Message::Data(0, bytes);
        tasks.retain_mut(|task| task.send(&message).is_ok());
        !tasks.is_empty()
    };
    task::pump(std::io::stdin(), &mut send);
    send(Vec::new());
}

/// Writes the output of a task until its end. With a `prefix`, it writes whole lines, so that tasks do not mix them.
fn gather(mut incoming: Half, prefix: Option<&str>) -> Option<ExitStatus> {
    let write = |stream: u8, bytes: &[u8]| {
        let lines = bytes.split_inclusive(|byte| *byte == b'\n');
        let text =
            lines.flat_map(|line| [prefix.unwrap_or_default().as_bytes(), line]).collect::<Vec<_>>().concat();
        let mut stream: Box<dyn Write> =
            if stream == 1 { Box::new(std::io::stdout().lock()) } else { Box::new(std::io::stderr().lock()) };
        stream.write_all(&text).and_then(|()| stream.flush()).ok()
    };
    let (mut output, mut errors) = (Vec::new(), Vec::new());
    loop {
        match incoming.receive().ok()? {
            Message::Data(stream, bytes) => {
                let held = if stream == 1 { &mut output } else { &mut errors };
                held.extend(bytes);
                let end = match prefix {
                    Some(_) if held.len() < MAX_LINE_BYTES => {
                        held.iter().rposition(|byte| *byte == b'\n').map_or(0, |last| last + 1)
                    }
                    _ => held.len(),
                };
                write(stream, held.drain(..end).as_slice())?;
            }
            Message::Ended(status) => {
                return write(1, &output).and(write(2, &errors)).map(|()| ExitStatus::from_raw(status));
            }
            _ => return None,
        }
    }
}
