//! Follows the tasks of a step to their end, and serves their PMI meanwhile.

use std::collections::btree_map::{BTreeMap, Entry};
use std::fmt::Display;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use super::Step;
use super::launches::Layout;
use super::streams::Event;
use crate::error::{Result, io};
use crate::inside::channel::{Half, Message, Receivers};
use crate::inside::signals::{KILL, TERM};
use crate::plan::KILL_WAIT_SECONDS;
use crate::pmi::Server;
use crate::text::note;

const NEEDS_PMIX: &str = "needs PMIx, as programs of Open MPI do, and srun has none; start the program with mpirun \
    instead of srun, or add --mpi=none if each task is meant to run alone";

/// The reasons to signal all tasks.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Alarm {
    TimeLimit,
    Terminate,
    Kill,
    /// The seconds of `--wait` are over.
    Waited(u32),
}

pub(super) struct Progress<'a> {
    step: &'a Step<'a>,
    layout: &'a Layout,
    /// `None` after a fault, of which the later ones are only consequences.
    pmi: Option<Server>,
    /// The connection for the responses to each node.
    nodes: BTreeMap<usize, Half>,
    /// Each rings once, and has no time afterwards.
    alarms: BTreeMap<Alarm, Option<Instant>>,
    highest: u8,
}

impl<'a> Progress<'a> {
    pub(super) fn new(step: &'a Step<'a>, layout: &'a Layout) -> Progress<'a> {
        let positions: Vec<usize> = layout.slots.iter().map(|slot| layout.position(slot)).collect();
        let pmi = Some(Server::new(&layout.id(), &positions));
        Progress { step, layout, pmi, nodes: BTreeMap::new(), alarms: BTreeMap::new(), highest: 0 }
    }

    /// Returns the highest exit status of the tasks.
    pub(super) fn follow(mut self, events: &Receiver<(usize, Event)>) -> u8 {
        if let Some(seconds @ 1..) = self.step.options.seconds {
            self.set(Alarm::TimeLimit, seconds.max(60));
        }
        loop {
            let next = self.alarms.iter().filter_map(|(alarm, due)| Some(((*due)?, *alarm))).min();
            let rest = next.map_or(Duration::MAX, |(due, _)| due.saturating_duration_since(Instant::now()));
            if let Some((_, alarm)) = next.filter(|_| rest.is_zero()) {
                self.ring(alarm);
            }
            match events.recv_timeout(rest) {
                Ok((rank, Event::Request(bytes))) => self.serve(rank, &bytes),
                Ok((rank, Event::NeedsPmix)) => self.abort(rank, NEEDS_PMIX),
                Ok((rank, Event::Ended(status))) => self.note_exit(rank, status),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return self.highest,
            }
        }
    }

    /// Sets an alarm, unless it is due earlier or has rung.
    fn set(&mut self, alarm: Alarm, seconds: u64) {
        let Some(due) = Instant::now().checked_add(Duration::from_secs(seconds)) else { return };
        self.alarms
            .entry(alarm)
            .and_modify(|earlier| *earlier = (*earlier).min(Some(due)))
            .or_insert(Some(due));
    }

    fn ring(&mut self, alarm: Alarm) {
        self.alarms.insert(alarm, None);
        match alarm {
            Alarm::Waited(seconds) => note(&format!("srun: First task exited {seconds}s ago")),
            Alarm::TimeLimit => {
                note(&format!("srun: error: *** STEP {} CANCELLED DUE TO TIME LIMIT ***", self.layout.id()))
            }
            Alarm::Terminate | Alarm::Kill => {}
        }
        let signal = if matches!(alarm, Alarm::TimeLimit | Alarm::Terminate) { TERM } else { KILL };
        // A node that does not answer has ended with its tasks.
        drop(self.step.roster.signal(signal, Receivers::Step(self.layout.step)));
        self.set(Alarm::Kill, KILL_WAIT_SECONDS);
    }

    fn node(&self, rank: usize) -> usize {
        self.layout.slots.get(rank).map_or(0, |slot| slot.node)
    }

    fn report(&mut self, rank: usize, status: u8, text: impl Display) {
        note(&format!("srun: error: {}: task {rank}: {text}", self.step.roster.name(self.node(rank))));
        self.highest = self.highest.max(status);
    }

    /// Kills the tasks, which would wait for each other. The step fails even if all of them exit with 0.
    fn abort(&mut self, rank: usize, reason: impl Display) {
        if self.pmi.take().is_some() {
            self.report(rank, 1, reason);
            self.set(Alarm::Kill, 0);
        }
    }

    fn serve(&mut self, rank: usize, bytes: &[u8]) {
        match self.pmi.as_mut().map(|pmi| pmi.receive(rank, bytes)) {
            Some(Ok(responses)) => {
                if let Err(error) =
                    responses.into_iter().try_for_each(|(to, response)| self.respond(to, response))
                {
                    self.abort(rank, error);
                }
            }
            Some(Err(fault)) => self.abort(rank, fault),
            None => {}
        }
    }

    fn respond(&mut self, rank: usize, response: Vec<u8>) -> Result<()> {
        let (roster, node) = (self.step.roster, self.node(rank));
        let connection = match self.nodes.entry(node) {
            Entry::Occupied(open) => open.into_mut(),
            Entry::Vacant(new) => {
                new.insert(roster.ask(node, &Message::Responses(self.layout.step))?.1.outgoing)
            }
        };
        connection.send(&Message::Response(rank, response)).map_err(io("reach the node", roster.name(node)))
    }

    fn note_exit(&mut self, rank: usize, status: Option<ExitStatus>) {
        if let Some((code, how)) = failure(status) {
            self.report(rank, code, how);
            if self.step.settings.kills_on_failure {
                self.set(Alarm::Terminate, 0);
            }
        }
        if let Some(seconds) = self.step.settings.wait_seconds {
            self.set(Alarm::Waited(seconds), seconds.into());
        }
        if let Some(Err((rank, fault))) = self.pmi.as_mut().map(|pmi| pmi.exit(rank)) {
            self.abort(rank, fault);
        }
    }
}

/// The exit status of a task that has not succeeded, and its description.
fn failure(status: Option<ExitStatus>) -> Option<(u8, String)> {
    let (code, how) = match status.map(|status| (status.code(), status.signal())) {
        Some((Some(0), _)) => return None,
        Some((Some(code), _)) => (code, format!("Exited with exit code {code}")),
        Some((_, Some(signal))) => (128 + signal, format!("Killed by signal {signal}")),
        _ => (1, "Lost the connection to its node, or could not write its output".to_owned()),
    };
    Some((code.try_into().unwrap_or(u8::MAX), how))
}
