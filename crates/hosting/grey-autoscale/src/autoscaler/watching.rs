//! Finds out what has become of each machine, and stops those that have failed, are lost, or whose worker has left.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use grey_api::{JoinTokenList, NodeList, NodeStatus, calls};
use grey_client::error::Error;
use grey_client::units;

use super::Autoscaler;
use super::scaling::{Census, Free};
use crate::config::Pool;
use crate::machines::{Machine, Phase, is_lost_with_tasks};
use crate::provider::{self, at_once};
use crate::script::Traces;
use crate::size::Size;
use crate::slurm::Allocation;

const STOP_RETRY: Duration = Duration::from_secs(30);
/// The most machines that a round stops.
const MAX_STOPS: usize = 16;

/// A machine that is to be stopped.
struct Stop<'a> {
    pool: &'a Pool,
    name: String,
    /// The node that is then declared off. The machine stays in the list until that is gone.
    node: Option<String>,
}

fn shown(pause: Duration) -> String {
    units::shown_span(pause.as_secs() * 1_000)
}

impl<'a> Autoscaler<'a> {
    fn traces(&self, machine: &str) -> Traces {
        Traces::of(&self.config.state, machine)
    }

    /// The allocations of machines by their names, if it is time to ask, and as far as Slurm answers.
    fn allocations(&mut self) -> BTreeMap<String, Allocation> {
        let mut allocations = BTreeMap::new();
        if !self.polls.take(Instant::now()) {
            return allocations;
        }
        let (jobs, errors) = provider::jobs(self.config, &self.machines.all);
        errors.iter().for_each(|error| (self.log)(&error.to_string()));
        for (name, job) in jobs {
            // Slurm forgets a job minutes after its end, and the autoscaler may have been away for longer.
            let has_ended = job.allocation == Allocation::Abandoned && self.traces(&name).has_ended();
            if let Some(machine) = self.machines.named(&name) {
                machine.progress = Some(job.progress);
            }
            allocations.insert(name, if has_ended { Allocation::Ended } else { job.allocation });
        }
        allocations
    }

    /// Notes that the worker of a machine has joined, has tasks, or is lost with them.
    fn note_node(&mut self, pool: &Pool, machine: &mut Machine, node: &NodeStatus) {
        let name = &machine.name;
        if let (Some(offer), false) = (&node.shape, machine.has_joined) {
            (self.log)(&format!("{name} has joined"));
            let record = self.record(&pool.name);
            if let Some((lack, pause)) =
                record.has_joined(pool, machine.size(pool), &Size::of(offer), Instant::now())
            {
                let pause = shown(pause);
                (self.log)(&format!(
                    "{name} has only {lack}; for {pause}, the pool starts no machine for tasks that need more"
                ));
            }
            machine.has_joined = true;
        }
        if is_lost_with_tasks(node) && !machine.is_missed {
            let next = if pool.stop.is_empty() {
                format!("if it is off, `grey node declare-off {name}` lets them run elsewhere")
            } else {
                format!("it has {} to return", units::shown_span(pool.lost_timeout_ms))
            };
            (self.log)(&format!("{name} is lost with its tasks; {next}"));
            self.polls.expect_change(Instant::now());
        }
        machine.is_missed = is_lost_with_tasks(node);
        if node.held > Some(0) {
            self.record(&pool.name).runs_tasks();
            machine.passed_over_since = None;
            machine.is_useless = false;
        }
    }

    async fn tokens_and_nodes(&mut self) -> Result<(JoinTokenList, NodeList), Error> {
        // A node replaces its token in 1 step. In this order, a machine that joins meanwhile is in at least 1 list.
        let listed = async {
            let tokens = self.client.call(calls::list_join_tokens()).await?;
            Ok::<_, Error>((tokens, self.client.call(calls::list_nodes()).await?))
        };
        let listed = listed.await;
        if listed.is_err() {
            // No worker can return while the servers are away.
            self.machines.all.iter_mut().for_each(|machine| machine.lost_since = None);
        }
        listed
    }

    /// Returns the census of each pool, and the addresses at which workers join.
    pub(super) async fn watch(&mut self) -> Result<(BTreeMap<String, Census>, Vec<String>), Error> {
        let config = self.config;
        let allocations = self.allocations();
        let (JoinTokenList { tokens }, NodeList { nodes }) = self.tokens_and_nodes().await?;
        let by_token: BTreeMap<&str, &NodeStatus> =
            nodes.iter().filter_map(|node| Some((node.join_token.as_deref()?, node))).collect();
        let now = Instant::now();
        let mut censuses = BTreeMap::<String, Census>::new();
        let mut stops = Vec::new();
        let mut needs_slurm = false;
        for (place, mut machine) in self.machines.all.clone().into_iter().enumerate() {
            let Some(pool) = config.pool(&machine.pool) else { continue };
            let token = tokens.iter().find(|token| token.id == machine.token);
            let node = by_token.get(machine.token.as_str()).copied();
            let phase = machine.phase(pool, token, node, allocations.get(&machine.name).copied(), now);
            if let Some(node) = node {
                self.note_node(pool, &mut machine, node);
            }
            if let Some(listed) = self.machines.all.get_mut(place) {
                listed.clone_from(&machine);
            }
            needs_slurm |= pool.slurm.is_some() && (phase == Phase::Starting || machine.lost_since.is_some());
            self.is_in_a_hurry |= machine.lost_since.is_some() || machine.stop_again_at.is_some();
            let census = censuses.entry(pool.name.clone()).or_default();
            census.all += 1;
            census.staying += u32::from(machine.stays);
            match phase {
                Phase::Starting => census.free.push(Free::starting(pool, &machine)),
                Phase::Idle => census.free.extend(node.and_then(|node| Free::idle(pool, &machine, node))),
                Phase::Taken => {}
                Phase::Failed(reason) => self.give_up(&machine, reason).await?,
                Phase::Lost(node) => {
                    (self.log)(&format!("{} is lost", machine.name));
                    self.client.call(calls::remove_node(&node)).await?;
                }
                _ if machine.stop_again_at.is_some_and(|at| now < at) => {}
                Phase::Vanished(node) => stops.push(Stop { pool, name: machine.name, node: Some(node) }),
                Phase::Gone => {
                    self.note_waste(&machine);
                    stops.push(Stop { pool, name: machine.name, node: None });
                }
            }
        }
        self.polls.set_needed(needs_slurm, now);
        stops.truncate(MAX_STOPS);
        self.stop(&stops).await?;
        let mut servers = config.servers.clone();
        if servers.is_empty() {
            servers.extend(nodes.iter().filter_map(|node| node.address.clone()));
        }
        Ok((censuses, servers))
    }

    /// Another machine would meet the same end as one whose worker has left although tasks waited for it.
    fn note_waste(&mut self, machine: &Machine) {
        if machine.is_useless {
            let failure =
                format!("{} has left without running the tasks that it was started for", machine.name);
            let pause = self.record(&machine.pool).was_wasted(failure.clone(), Instant::now());
            (self.log)(&format!("{failure}; the pool pauses for {}", shown(pause)));
        }
    }

    /// Notes the failure of a machine that has not joined, with all that is known of its cause.
    pub(super) async fn give_up(&mut self, machine: &Machine, reason: &str) -> Result<(), Error> {
        let mut failure = format!("{} has not started: {reason}", machine.name);
        if let Some(progress) = &machine.progress {
            failure.push_str(&format!("; {progress}"));
        }
        if let Some(lines) = self.traces(&machine.name).last_lines() {
            failure.push_str(&format!("; its log ends with: {lines}"));
        }
        let pause = self.record(&machine.pool).has_not_started(failure.clone(), Instant::now());
        (self.log)(&format!("{failure}; the pool pauses for {}", shown(pause)));
        self.revoke(machine).await
    }

    /// Revokes the token of a machine. The next round stops it, unless it has joined meanwhile.
    pub(super) async fn revoke(&mut self, machine: &Machine) -> Result<(), Error> {
        self.is_in_a_hurry = true;
        match self.client.call(calls::revoke_join_token(&machine.token)).await {
            Err(error) if error.problem().is_none_or(|problem| problem.status != 404) => Err(error.into()),
            _ => Ok(()),
        }
    }

    async fn stop(&mut self, stops: &[Stop<'_>]) -> Result<(), Error> {
        if stops.is_empty() {
            return Ok(());
        }
        self.is_in_a_hurry = true;
        let machines = &self.machines.all;
        let is_stopped = |machine: &Machine| stops.iter().any(|stop| stop.name == machine.name);
        let outcomes = at_once(stops, |stop| {
            let job =
                machines.iter().find(|one| one.name == stop.name).map_or(stop.name.as_str(), Machine::job);
            // An allocation of several nodes ends with the last of its machines.
            let is_in_use = machines.iter().any(|other| other.job() == job && !is_stopped(other));
            if is_in_use { Ok(()) } else { provider::stop(stop.pool, job) }
        });
        for (Stop { pool, name, node }, outcome) in stops.iter().zip(outcomes) {
            match outcome.map(|()| node) {
                Ok(Some(node)) => {
                    let off = self.client.call(calls::declare_node_off(node)).await?;
                    (self.log)(&format!("{name} is declared off; its tasks can run elsewhere"));
                    if off.standing == "admitted" {
                        self.client.call(calls::remove_node(node)).await?;
                    }
                }
                Ok(None) => {
                    (self.log)(&format!("{name} is stopped"));
                    self.machines.all.retain(|machine| machine.name != *name);
                    self.traces(name).put_away(&pool.name);
                }
                Err(error) => {
                    (self.log)(&format!("{name} is not stopped yet: {error}"));
                    if let Some(machine) = self.machines.named(name) {
                        machine.stop_again_at = Some(Instant::now() + STOP_RETRY);
                    }
                }
            }
        }
        self.machines.save()
    }
}
