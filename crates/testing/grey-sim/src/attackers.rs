//! Attackers in a storm: a worker that lies, a node with the certificate of another one, joins with used tokens and
//! challenges, and a server that shows another history. All of them have valid connections to the cluster.
//!
//! A worker can also lie about an attempt that it holds. Only a second execution shows that, so it is not simulated.

use grey_core::{
    Abilities, AdmitNode, Command, CreateJoinToken, Epoch, Finished, FromWorker, LiveTask, Outcome, Presence,
    RegisterWorker, RenewNode, Report, ReportedRun, RunContext, SandboxLevel, SignedRoot, Signer, State,
    StatementVersion, TaskId, TaskRange, Tier, Usage, Worker, WorkerId, report_root,
};
use grey_proof::{
    Digest, LogTree, ReportHeader, SignedCheckpoint, SigningKey, log_inclusion_path, log_root,
    stored_hash_index, verify_inclusion,
};

use crate::checkers::forgeries::{FORGED_INCARNATION, FORGED_SALT, INTRUDER, SERIAL, intruder};
use crate::faults::Fault;
use crate::message::Packet;
use crate::network::NodeIndex;
use crate::random::Stream;
use crate::server::Ended;
use crate::workload::WALL_MS;
use crate::world::{Node, Process, World};

/// Number of proofs that a server shows from another history, beside that of the replaced report.
const PROOFS_SHOWN: usize = 8;

/// The key with which a server signs checkpoints of the log.
fn server_key(server: NodeIndex) -> SigningKey {
    let mut seed = [0x53; 32];
    seed[0] = u8::try_from(server).unwrap_or(u8::MAX);
    SigningKey::from_seed(seed)
}

/// The result of an attempt as its worker would state it. `None` if the task is not live.
fn claimed(state: &State, (task, live): (&TaskId, &LiveTask), epoch: Epoch) -> Option<ReportedRun> {
    let job = state.groups().get(&live.group)?.job;
    let tenant = state.tenants().get(&state.jobs().get(&job)?.info.tenant)?.name.clone();
    let spec = state.spec(live.group)?;
    let stage = state.flow(job).and_then(|flow| flow.stage_of(live.group)).map(|(_, stage)| stage.as_ref());
    let context = RunContext {
        job,
        tenant,
        executor: spec.executor,
        exec_key: spec.exec_key(stage),
        first_item: RunContext::first_item_of(stage, spec.index_of(live.group, *task)),
        assigned: vec![(live.assigned_term, live.assigned_index)],
    };
    let result = grey_core::AttemptResult { outcome: Outcome::Exited(0), ..grey_fixtures::attempt_result() };
    let usage = vec![Usage { started_at_ms: WALL_MS, duration_us: 1_000, ..Usage::default() }];
    Some(ReportedRun {
        context: Some(context),
        finished: Finished { tasks: TaskRange::single(*task), epoch, result, usage, manifests: Vec::new() },
    })
}

/// The next report of a worker with one result, signed by `key`.
fn forged_report(
    (id, row): (&WorkerId, &Worker),
    cluster: Digest,
    run: ReportedRun,
    key: &SigningKey,
) -> Option<Report> {
    let signer = Signer { cluster, node: row.node, certificate: row.certificate, tier: "software".into() };
    let root = report_root(&signer, StatementVersion::V1, &FORGED_SALT, std::slice::from_ref(&run)).ok()?;
    let sequence = row.last_sequence + 1;
    let header = ReportHeader {
        cluster,
        worker_id: row.node,
        certificate: row.certificate,
        incarnation: row.incarnation,
        sequence,
        leaf_count: 1,
        root,
    };
    let signature = header.sign(key).ok()?.to_vec();
    Some(Report {
        worker: *id,
        incarnation: row.incarnation,
        session: row.session,
        sequence,
        slots: row.slots,
        started: Vec::new(),
        finished: vec![run.finished],
        signed: Some(SignedRoot { root, salt: FORGED_SALT, signature, version: StatementVersion::V1 }),
    })
}

impl World {
    /// Carries out an attack. Returns whether it took place.
    pub fn attack(&mut self, fault: Fault, chance: &mut Stream) -> bool {
        let Some(leader) = self.leader() else { return false };
        match fault {
            Fault::LyingWorker => self.lie(leader, chance),
            Fault::StolenCertificate => self.use_foreign_certificate(leader, chance),
            Fault::ReplayedJoin => self.replay_join(leader, chance),
            _ => self.fork_log(chance),
        }
    }

    /// Two present workers by the leader's state: the attacker and its victim, by their position.
    fn attacker_and_victim(
        &self,
        leader: NodeIndex,
        chance: &mut Stream,
    ) -> Option<((NodeIndex, WorkerId), (NodeIndex, WorkerId))> {
        let state = self.nodes.get(leader).and_then(Node::server)?.replica().state();
        let present = state.workers().iter().filter(|(_, row)| row.presence == Presence::Present);
        let places = present.filter_map(|(id, row)| Some((*self.by_node.get(&row.node)?, *id)));
        let mut present: Vec<(NodeIndex, WorkerId)> =
            places.filter(|(place, _)| self.is_up(*place)).collect();
        // Victims that hold attempts come last, so that there is something to lie about.
        chance.shuffle(&mut present);
        present.sort_by_key(|(_, id)| state.workers().get(id).is_some_and(|row| row.held > 0));
        Some((*present.first()?, *present.last().filter(|_| present.len() > 1)?))
    }

    /// A worker reports attempts that another one holds, in its own name and in that of the other. It reports ended
    /// epochs, and signs with a key that is not its own.
    fn lie(&mut self, leader: NodeIndex, chance: &mut Stream) -> bool {
        let Some(((attacker, liar), (victim_place, victim))) = self.attacker_and_victim(leader, chance)
        else {
            return false;
        };
        let Some(state) =
            self.nodes.get(leader).and_then(Node::server).map(|server| server.replica().state())
        else {
            return false;
        };
        let key = attacker.checked_sub(self.servers).and_then(|number| self.identities.get(number));
        let (Some(key), Some(own), Some(other)) =
            (key.map(|identity| identity.key()), state.workers().get(&liar), state.workers().get(&victim))
        else {
            return false;
        };
        let held_by =
            |id: WorkerId| state.live().iter().find(move |(_, live)| live.phase.worker() == Some(id));
        let retried = state.live().iter().find(|(_, live)| live.epoch.0 > 1);
        // The sender and the report.
        let mut reports = Vec::new();
        if let Some(held) = held_by(victim) {
            let run = claimed(state, held, held.1.epoch);
            let stranger = SigningKey::from_seed(INTRUDER);
            let mut forge = |from, worker, key| {
                let report = run.clone().and_then(|run| forged_report(worker, self.cluster, run, key));
                reports.extend(report.map(|report| (from, report)));
            };
            forge(attacker, (&liar, own), &key);
            forge(attacker, (&victim, other), &key);
            forge(victim_place, (&victim, other), &stranger);
        }
        if let Some(retried) = retried {
            let run = claimed(state, retried, Epoch(retried.1.epoch.0 - 1));
            let report = run.and_then(|run| forged_report((&liar, own), self.cluster, run, &key));
            reports.extend(report.map(|report| (attacker, report)));
        }
        let name = self.name(attacker);
        self.trace.say(self.now_us, || format!("{name} forges {} reports", reports.len()));
        let lies = !reports.is_empty();
        for (from, report) in reports {
            self.send(from, leader, Packet::FromWorker(FromWorker::Report(report)));
        }
        lies
    }

    /// A worker registers with the certificate of another one, as itself and as the other.
    fn use_foreign_certificate(&mut self, leader: NodeIndex, chance: &mut Stream) -> bool {
        let Some(((attacker, _), (victim, _))) = self.attacker_and_victim(leader, chance) else {
            return false;
        };
        let identity = |place: NodeIndex| self.identities.get(place.checked_sub(self.servers)?);
        let (Some(own), Some(other)) = (identity(attacker), identity(victim)) else { return false };
        let registrations = [own.node, other.node].map(|node| RegisterWorker {
            node,
            name: "intruder".to_owned(),
            incarnation: FORGED_INCARNATION + self.now_us,
            session: 1,
            capacity: own.capacity,
            slots: 1,
            sandbox: SandboxLevel::PidNamespace,
            labels: Vec::new(),
            devices: Vec::new(),
            certificate: Digest::of(&other.node.0),
            holding: Vec::new(),
            abilities: Abilities::default(),
        });
        for body in registrations {
            self.send(attacker, leader, Packet::FromWorker(FromWorker::Register(body)));
        }
        true
    }

    /// An intruder joins with the used token of a worker, and with a new token and the worker's answered challenge. It
    /// also renews the worker's certificates with that challenge.
    fn replay_join(&mut self, leader: NodeIndex, chance: &mut Stream) -> bool {
        let Some((_, (victim, _))) = self.attacker_and_victim(leader, chance) else { return false };
        // Each worker has answered this challenge before its first start.
        let (Command::CreateJoinToken(create), Command::AdmitNode(used)) = self.admission_in(victim, 0)
        else {
            return false;
        };
        let (node, wall_ms) = (intruder(), WALL_MS);
        let mut token = create.token;
        token.id = Digest::of(&self.now_us.to_le_bytes());
        let fresh = Digest::of(format!("a challenge at {}", self.now_us).as_bytes()).0;
        let renewal = RenewNode {
            node: used.node.node,
            nonce: used.nonce,
            tls_key: node.tls_key,
            tier: Tier::Software,
            evidence: Digest::ZERO,
            serial: SERIAL,
            certificate: None,
            wall_ms,
        };
        let used = match self.node_mutant {
            Some(crate::NodeMutant::RenewChallenge) => AdmitNode { nonce: fresh, ..used },
            _ => used,
        };
        self.forged = vec![
            Command::AdmitNode(AdmitNode { token: used.token, nonce: fresh, node: node.clone(), wall_ms }),
            Command::CreateJoinToken(CreateJoinToken { token: token.clone() }),
            Command::AdmitNode(AdmitNode { token: token.id, nonce: used.nonce, node, wall_ms }),
            Command::RenewNode(renewal),
        ];
        true
    }

    /// Proposes the commands of attackers.
    pub fn carry_out_forgeries(&mut self, index: NodeIndex) -> Result<(), Ended> {
        if self.forged.is_empty() || self.leader() != Some(index) {
            return Ok(());
        }
        let commands = std::mem::take(&mut self.forged);
        match self.nodes.get_mut(index).map(|node| &mut node.process) {
            Some(Process::Server(server)) => server.propose(commands),
            _ => Ok(()),
        }
    }

    /// A server replaces one report in its history, and shows proofs from it. They must not verify against the
    /// checkpoint of the others, and the others must not sign the server's own checkpoint.
    fn fork_log(&mut self, chance: &mut Stream) -> bool {
        let running = (0..self.servers).filter_map(|index| {
            let server = self.nodes.get(index).and_then(Node::server)?;
            Some((index, server, server.replica().state().meta().log.size()))
        });
        let mut running: Vec<_> = running.collect();
        chance.shuffle(&mut running);
        // The history threads write after the control threads, so all compare the reports that every server has.
        let size = running.iter().map(|(.., size)| *size).min().unwrap_or(0).saturating_sub(chance.below(4));
        let trees = running.iter().filter_map(|(index, server, _)| Some((*index, server.tree_hashes(size)?)));
        let trees: Vec<(NodeIndex, Vec<Digest>)> = trees.collect();
        let ([(forger, hashes), others @ ..], true) = (trees.as_slice(), size > 1) else { return false };
        let read = |hashes: &[Digest], at: u64| {
            usize::try_from(at).ok().and_then(|at| hashes.get(at)).copied().ok_or(())
        };
        let forged_at = chance.below(size);
        let mut shown: Vec<u64> = (0..PROOFS_SHOWN).map(|_| chance.below(size)).collect();
        shown.push(forged_at);
        let (mut fork, mut forked) = (LogTree::default(), Vec::new());
        for position in 0..size {
            let honest = read(hashes, stored_hash_index(0, position)).unwrap_or(Digest::ZERO);
            let leaf = if position == forged_at { Digest::of(b"another report") } else { honest };
            forked.extend(fork.append(leaf));
        }
        let mut own = SignedCheckpoint::new(self.cluster, size, fork.root());
        own.sign(&server_key(*forger));
        let mut broken = None;
        for (server, tree) in others {
            let Ok(root) = log_root(size, |at| read(tree, at)) else { continue };
            let proves = |hashes: &[Digest], position: u64| {
                let path = log_inclusion_path(position, size, |at| read(hashes, at)).ok().flatten();
                let leaf = read(hashes, stored_hash_index(0, position));
                leaf.is_ok_and(|leaf| {
                    path.is_some_and(|path| verify_inclusion(&leaf, position, size, &path, &root))
                })
            };
            if let Some(position) = shown.iter().find(|position| proves(&forked, **position)) {
                broken = Some(format!("a proof of report {position} from another history verifies"));
            }
            if !proves(hashes, forged_at) {
                broken = Some(format!("the proof of report {forged_at} does not verify"));
            }
            // A server signs the checkpoint that it computes itself.
            let signed = SignedCheckpoint::new(self.cluster, size, root);
            let signed = match self.node_mutant {
                Some(crate::NodeMutant::SignAnything) => own.clone(),
                _ => signed,
            };
            let key = server_key(*server);
            drop(own.add(&key.verifying_key(), &signed.signature(&key)));
        }
        if own.signature_count() > 1 {
            broken = Some(format!("{} servers signed a forked history", own.signature_count()));
        }
        let has_others = !others.is_empty();
        if let Some(what) = broken {
            self.break_promise("forgeries-are-refused", what);
        }
        has_others
    }
}
