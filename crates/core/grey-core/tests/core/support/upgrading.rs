//! A cluster that rises through the feature levels one by one, with random work at each.

use std::ops::RangeInclusive;

use grey_core::{
    AdmitNode, ArrayPart, AttemptId, Cancel, Command, CreateJoinToken, CreateLoginToken, CreateTenant,
    EnrolFounder, Entry, Epoch, ExecEvent, JoinTokenRow, LoginNonce, NodeRole, NodeVersion, Outcome,
    RaiseFeatureLevel, RecordExec, RecordRefusals, Refusals, Requester, SandboxLevel, SetIsolation,
    SetNodeVersion, State, StatementVersion, Target, TaskId, TenantId, TokenRole, TokenRow, apply,
};
use grey_proof::Digest;
use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::{RngAlgorithm, TestRng, TestRunner};

use super::{Step, TENANT, bootstrap, entry_for, new_node, step};

const WALL_MS: u64 = 1_000_000;
/// The seeds of the workers' nodes. [`super::step`] takes odd seeds for workers.
const WORKERS: [u8; 3] = [1, 3, 5];

struct Cluster {
    state: State,
    log: Vec<Vec<u8>>,
    random: TestRunner,
    /// Whether its nodes have joined, as they do in a cluster of several machines.
    has_nodes: bool,
}

/// The log of a cluster that rises through `levels`, with tasks and `steps` random entries at each.
pub fn log_across_levels(seed: u8, levels: RangeInclusive<u16>, steps: usize) -> Vec<Vec<u8>> {
    let random = TestRng::from_seed(RngAlgorithm::ChaCha, &[seed; 32]);
    let random = TestRunner::new_with_rng(ProptestConfig::default(), random);
    let has_nodes = seed.is_multiple_of(2);
    let mut cluster = Cluster { state: State::new(), log: Vec::new(), random, has_nodes };
    cluster.found();
    for level in levels {
        (cluster.state.feature_level() + 1..=level).for_each(|next| cluster.raise(next));
        for step in 0..steps {
            if step % 40 == 0 {
                cluster.run_jobs();
            }
            cluster.random_step();
        }
    }
    cluster.log
}

fn token(id: u8) -> TokenRow {
    TokenRow {
        id: Digest([id; 32]),
        name: "operator".to_owned(),
        role: TokenRole::Operator,
        tenant: None,
        expires_wall_ms: WALL_MS + 1_000,
        created_wall_ms: WALL_MS,
        created_by: String::new(),
    }
}

impl Cluster {
    fn draw<S: Strategy>(&mut self, strategy: S) -> S::Value {
        strategy.new_tree(&mut self.random).unwrap().current()
    }

    fn append(&mut self, entry: Entry) {
        let (bytes, index) = (entry.encode().unwrap(), self.state.applied_index() + 1);
        apply(&mut self.state, 1, index, &bytes).unwrap();
        self.log.push(bytes);
    }

    fn propose(&mut self, command: Command) {
        self.append(Entry { time_ms: self.state.meta().time_ms, command });
    }

    fn found(&mut self) {
        let founding = bootstrap();
        let Command::Bootstrap(body) = &founding.command else { unreachable!() };
        let defaults = body.tenants[0].defaults;
        self.append(founding);
        let third = CreateTenant { name: "third".to_owned(), defaults, weight_milli: 500 };
        self.propose(Command::CreateTenant(third));
        if self.has_nodes {
            let node = new_node(0, NodeRole::Server);
            self.propose(Command::EnrolFounder(EnrolFounder { node, token: token(0), wall_ms: WALL_MS }));
            self.admit_workers();
        }
    }

    /// Admits the workers that random steps have removed, too.
    fn admit_workers(&mut self) {
        for seed in WORKERS {
            let node = new_node(seed, NodeRole::Worker);
            if self.state.node(&node.node).is_some() {
                continue;
            }
            let id = Digest(self.draw(any::<[u8; 32]>()));
            let token =
                JoinTokenRow { id, role: node.role, expires_wall_ms: WALL_MS + 1, created_wall_ms: WALL_MS };
            self.propose(Command::CreateJoinToken(CreateJoinToken { token }));
            self.propose(Command::AdmitNode(AdmitNode { token: id, nonce: id.0, node, wall_ms: WALL_MS }));
        }
    }

    fn raise(&mut self, level: u16) {
        let servers = self.state.nodes().filter(|row| row.server.is_some()).map(|row| row.node);
        for node in servers.collect::<Vec<_>>() {
            let version = NodeVersion { understands: level, name: String::new() };
            self.propose(Command::SetNodeVersion(SetNodeVersion { node, version }));
        }
        self.propose(Command::RaiseFeatureLevel(RaiseFeatureLevel::to(level)));
        assert_eq!(self.state.feature_level(), level);
        if self.has_nodes {
            self.admit_workers();
        }
    }

    /// Removes the obstacles that random steps have left, and runs tasks of every tenant. Some of them go on.
    fn run_jobs(&mut self) {
        let level = self.state.feature_level();
        for tenant in 0..4 {
            let id = (tenant > 0).then_some(TenantId(tenant));
            if self.state.isolation_setting(id).is_some() {
                self.propose(Command::SetIsolation(SetIsolation { tenant: id, least: None }));
            }
        }
        if level >= 12 {
            for limited in 0..7 {
                let has_limit = limited != 5 && (limited < 6 || level >= 13);
                if has_limit && self.draw(0..2) == 0 {
                    self.take(&Step::Quota { tenant: 0, limited, amount: None });
                }
            }
        }
        let old = self.state.jobs().iter().rev().skip(4).map(|(id, job)| (job.info.tenant, Target::Job(*id)));
        for (tenant, target) in old.collect::<Vec<_>>() {
            self.propose(Command::Cancel(Cancel { tenant, target, wall_ms: WALL_MS }));
        }
        for node in 0..3 {
            self.take(&Step::Register { node, restart: false, hold: 0, slots: 12 });
            self.take(&Step::Quarantine { worker: node, ordered: Some(false) });
        }
        for tenant in 1..4 {
            let groups = vec![(self.draw(prop::sample::select(&[1, 2, 17, 18, 35, 49, 50][..])), 7)];
            self.take(&Step::Submit { groups, key: None, tenant });
        }
        for finish in [0, 160] {
            self.take(&Step::Plan { budget: 30 });
            for worker in 0..3 {
                let (wrong_epoch, again) = (false, false);
                self.take(&Step::Report { worker, start: 200, finish, outcome: 0, wrong_epoch, again });
            }
        }
    }

    fn random_step(&mut self) {
        let identity = (0u8..16, 0u8..8, 1u8..6, 0u64..3_000)
            .prop_map(|(kind, seed, other, late_ms)| Step::Identity { kind, seed, other, late_ms });
        let setting =
            (0u8..8, 1u8..200).prop_map(|(seed, other)| Step::Identity { kind: 15, seed, other, late_ms: 0 });
        let pause = (0u32..60_000).prop_map(|ms| Step::Tick { ms });
        let step = self.draw(prop_oneof![20 => step(), 2 => identity, 2 => setting, 1 => pause]);
        self.take(&step);
    }

    fn take(&mut self, step: &Step) {
        let passed_ms = self.draw(0u64..1_500);
        let Entry { time_ms, command } = entry_for(&self.state, step, passed_ms);
        let command = self.varied(command);
        let level = self.state.feature_level();
        let mut requested = command.clone().requested_by(self.requester());
        if requested.feature_level() > level {
            requested = command;
        }
        // A leader proposes no entry above the level in force.
        if requested.feature_level() <= level {
            self.append(Entry { time_ms, command: requested });
        }
    }

    fn requester(&self) -> Requester {
        let wall_ms = WALL_MS + self.state.meta().time_ms;
        Requester { name: "somebody".to_owned(), tenant: Some(TENANT), ..Requester::cluster(wall_ms) }
    }

    /// Adds the forms and kinds of commands that [`step`] lacks.
    fn varied(&mut self, mut command: Command) -> Command {
        let (level, chance) = (self.state.feature_level(), self.draw(any::<u8>()));
        match &mut command {
            Command::RegisterWorker(body) if self.has_nodes && body.node == body.certificate => {
                let node = new_node(WORKERS[usize::from(body.node.0[0])], NodeRole::Worker);
                (body.node, body.certificate) = (node.node, node.certificate.0);
                body.name = "announced".to_owned();
                if let Some(row) = self.state.workers().values().find(|row| row.node == node.node) {
                    body.incarnation = row.incarnation + u64::from(chance < 64);
                    body.session = row.session + 1;
                }
            }
            Command::Report(body) => {
                for run in &mut body.finished {
                    run.usage[0].duration_us = self.draw(1_000u64..5_000_000);
                    run.usage[0].started_at_ms = WALL_MS + self.state.meta().time_ms;
                    match chance % 16 {
                        0 if level >= 11 => run.result.sandbox = SandboxLevel::Limits,
                        1 if level >= 17 => run.result.sandbox = SandboxLevel::Full,
                        2 => run.result.outcome = Outcome::InputRefused,
                        3..10 => run.result.outcome = Outcome::Exited(0),
                        _ => {}
                    }
                }
                if let Some(signed) = body.signed.as_mut().filter(|_| level >= 16) {
                    signed.version = StatementVersion::V2;
                }
                if chance.is_multiple_of(23) {
                    body.slots = 0;
                }
            }
            Command::Submit(body) => {
                body.within_quota = level >= 12 && chance.is_multiple_of(7);
                if let Some(group) = body.groups.first_mut() {
                    let mut part = ArrayPart::default();
                    part.push(0, 7);
                    group.spec.options.array_part = (level >= 34 && chance < 64).then_some(part);
                    group.spec.options.listed_bytes = (level >= 28 && chance > 192).then_some(5_000);
                }
            }
            // Suspensions and recoveries would leave most levels without work.
            Command::SetTenantSuspended(body) => body.suspended = body.tenant == TenantId(1) && chance < 64,
            Command::Recover(_) if chance > 48 => return Command::Tick,
            Command::RaiseFeatureLevel(_) | Command::Tick if chance < 96 => return self.record(chance),
            Command::RaiseFeatureLevel(_) => return Command::Tick,
            _ => {}
        }
        command
    }

    /// A command that mainly leaves an audit record.
    fn record(&self, chance: u8) -> Command {
        let level = self.state.feature_level();
        match chance % 3 {
            0 if level >= 10 => {
                let (action, code) = ("POST /v1/jobs".to_owned(), "forbidden".to_owned());
                let refusals = Refusals { requester: self.requester(), action, code, count: 2 };
                Command::RecordRefusals(RecordRefusals { refusals: vec![refusals] })
            }
            1 if level >= 18 => Command::RecordExec(RecordExec {
                tenant: TENANT,
                attempt: AttemptId { task: TaskId(1), epoch: Epoch(1) },
                program: "sh".to_owned(),
                event: [ExecEvent::Begun, ExecEvent::Ended(None), ExecEvent::Ended(Some(1))]
                    [usize::from(chance / 3 % 3)],
            }),
            2 if level >= 19 => Command::CreateLoginToken(Box::new(CreateLoginToken {
                token: token(chance),
                issuer: "https://id.example".to_owned(),
                subject: "somebody".to_owned(),
                added: Default::default(),
                nonce: Some(LoginNonce { digest: Digest([chance; 32]), expires_wall_ms: WALL_MS + 1 }),
            })),
            _ => Command::Tick,
        }
    }
}
