//! `cargo xtask deploy rehearse`: staging, production, the edge and their rollbacks, on containers of this machine.

pub mod machine;
pub mod traffic;

use std::time::{Duration, Instant};

use machine::{FAULTY, Faulty, Machine, NEW, NEWER, OLD};
use traffic::{Channel, Tenant};

use super::cluster::{levels, settle};
use super::docker::Docker;
use super::driver::Outcome;
use super::engine::{ACTIVE, CANARY, EDGE, Engine, GREEN_SERVERS, GREEN_WORKERS, ROLE, SERVERS, WORKERS};
use super::notify::Notifier;
use super::{Environment, Target};
use crate::pipeline::Pipeline;

/// The minutes of production are seconds here.
const SPEED: u32 = 60;
/// Time for the nodes of one change to start, on a busy machine.
const NODE_LIMIT: Duration = Duration::from_secs(180);
/// How much longer tasks may take on a new version, on a busy machine and after 10 of them.
const LATENCY_TOLERANCE_MS: u64 = 3_000;
/// Steps of production that change workers.
const WORKER_STEPS: usize = 3;
/// Limits of the time until the old version does all the work again.
const SWITCH_BACK_LIMIT: Duration = Duration::from_secs(30);
const ROLLBACK_LIMIT: Duration = Duration::from_secs(120);
const STAGING: [(&str, u32); 2] = [(SERVERS, 3), (WORKERS, 2)];
const GREEN: [(&str, u32); 2] = [(GREEN_SERVERS, 3), (GREEN_WORKERS, 2)];
const SMALL_PRODUCTION: [(&str, u32); 3] = [(SERVERS, 3), (WORKERS, 4), (EDGE, 1)];
const PRODUCTION: [(&str, u32); 3] = [(SERVERS, 3), (WORKERS, 10), (EDGE, 2)];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Part {
    Staging,
    /// New versions with faults, in production.
    Faults,
    /// A new version that works, in production, and the edge.
    Production,
}

impl Part {
    pub fn parse(name: &str) -> Option<Part> {
        Some(match name {
            "staging" => Part::Staging,
            "faults" => Part::Faults,
            "production" => Part::Production,
            _ => return None,
        })
    }
}

fn check(is_so: bool, claim: &str) -> Result<(), String> {
    if is_so { Ok(()) } else { Err(format!("this is wrong: {claim}")) }
}

/// A cluster of the old version, with a tenant whose jobs run throughout.
struct Rehearsal<'a> {
    machine: &'a Machine,
    docker: &'a Docker,
    channel: &'a Channel,
    notifier: &'a Notifier,
}

impl Rehearsal<'_> {
    fn target(&self, environment: Environment) -> Target<'_> {
        let (engine, notifier) = (self.docker, self.notifier);
        let latency_tolerance_ms = LATENCY_TOLERANCE_MS;
        let limit = NODE_LIMIT;
        Target { engine, environment, speed: SPEED, latency_tolerance_ms, skipped_steps: 0, limit, notifier }
    }

    fn ship(&self, environment: Environment, version: &str) -> Result<(), String> {
        match self.target(environment).ship(version)? {
            Outcome::Finished => self.channel.has(&format!("{version} is there")),
            Outcome::RolledBack { reason, .. } => Err(format!("{version} was rolled back: {reason}")),
        }
    }

    /// Ships a version with a fault, which must be found and taken back in time.
    fn fail(&self, environment: Environment, faulty: &Faulty) -> Result<(), String> {
        // A fault of servers needs no new workers before.
        let skipped_steps = if faulty.is_of_servers { WORKER_STEPS } else { 0 };
        let target = Target { skipped_steps, ..self.target(environment) };
        let Outcome::RolledBack { reason, lasted } = target.ship(faulty.version)? else {
            return Err(format!("the version `{}` was accepted", faulty.version));
        };
        check(reason.contains(faulty.reason), &format!("`{reason}` says `{}`", faulty.reason))?;
        check(lasted < ROLLBACK_LIMIT, &format!("the rollback took {lasted:?}"))?;
        self.channel.has(&format!("{} was rolled back", faulty.version))
    }

    /// Checks that sets have a version and their whole size.
    fn runs(&self, sets: &[(&str, u32)], version: &str) -> Result<(), String> {
        check(self.docker.set(CANARY)?.is_none(), "no canary remains")?;
        sets.iter().try_for_each(|(set, size)| settle(self.docker, set, *size, version, *size, NODE_LIMIT))
    }

    /// Checks the colour that the last switch chose. The switch itself has checked the leader, whom an election can
    /// change at any time.
    fn is_active(&self, servers: &str) -> Result<(), String> {
        check(
            self.docker.noted(servers, ROLE)?.as_deref() == Some(ACTIVE),
            &format!("{servers} has the leadership"),
        )
    }

    fn staging(&self) -> Result<(), String> {
        self.ship(Environment::Staging, NEW)?;
        self.is_active(GREEN_SERVERS)?;
        // The next version takes the place of the first one, and gives it back to the second.
        self.ship(Environment::Staging, NEWER)?;
        self.is_active(SERVERS)?;
        let lasted = self.target(Environment::Staging).roll_back()?;
        check(lasted < SWITCH_BACK_LIMIT, &format!("the switch back took {lasted:?}"))?;
        self.is_active(GREEN_SERVERS)?;
        // This one does not get as far as the switch.
        self.fail(Environment::Staging, &FAULTY[0])?;
        self.is_active(GREEN_SERVERS)?;
        self.runs(&GREEN, NEW)
    }

    fn faults(&self) -> Result<(), String> {
        for faulty in &FAULTY {
            self.fail(Environment::Production, faulty)?;
            self.runs(&SMALL_PRODUCTION, OLD)?;
        }
        Ok(())
    }

    fn production(&self) -> Result<(), String> {
        let before = levels(self.docker)?;
        self.ship(Environment::Production, NEW)?;
        self.runs(&PRODUCTION, NEW)?;
        let now = levels(self.docker)?;
        check(now.0 == now.1 && now.0 > before.1, &format!("the level rose from {before:?} to {now:?}"))?;
        // The edge has its own way back, by an annotation.
        self.fail(Environment::Edge, &FAULTY[0])?;
        self.runs(&PRODUCTION, NEW)
    }

    /// Founds a cluster, and runs a part on it.
    fn on_cluster(
        &self,
        part: &str,
        sets: &[(&str, u32)],
        work: impl FnOnce(&Self) -> Result<(), String>,
    ) -> Result<(), String> {
        let begun = Instant::now();
        let worked = self.docker.found(OLD).and_then(|()| {
            for (set, size) in sets {
                self.docker.create(set, OLD, *size)?;
                settle(self.docker, set, *size, OLD, *size, NODE_LIMIT)?;
            }
            println!("{:>5} s  a cluster of the old version works", begun.elapsed().as_secs());
            let tenant = Tenant::start(self.docker)?;
            work(self)?;
            let jobs = tenant.check()?;
            println!("{:>5} s  all {jobs} jobs that ran meanwhile have succeeded", begun.elapsed().as_secs());
            Ok(())
        });
        self.machine.keep_logs(part)?;
        self.machine.clear()?;
        worked
    }
}

/// Runs one part, or all of them.
pub fn rehearse(only: Option<Part>) -> Result<(), String> {
    let mut pipeline = Pipeline::new("deploy");
    let (machine, channel) = (Machine::start()?, Channel::open()?);
    let notifier = Notifier::to(channel.address.clone());
    pipeline.stage("images", || machine.build_images());
    if pipeline.has_failed() {
        return pipeline.finish();
    }
    type Work = fn(&Rehearsal<'_>) -> Result<(), String>;
    let parts: [(Part, &str, &[(&str, u32)], Work); 3] = [
        (Part::Staging, "staging", &STAGING, |rehearsal| rehearsal.staging()),
        (Part::Faults, "faults", &SMALL_PRODUCTION, |rehearsal| rehearsal.faults()),
        (Part::Production, "production", &PRODUCTION, |rehearsal| rehearsal.production()),
    ];
    for (_, name, sets, work) in parts.into_iter().filter(|(part, ..)| only.is_none_or(|only| only == *part))
    {
        pipeline.stage(name, || {
            let docker = Docker::new(&machine.socket(), 3);
            let rehearsal =
                Rehearsal { machine: &machine, docker: &docker, channel: &channel, notifier: &notifier };
            rehearsal.on_cluster(name, sets, work)
        });
    }
    pipeline.finish()
}
