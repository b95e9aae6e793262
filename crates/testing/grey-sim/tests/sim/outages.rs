//! Tasks of hours and outages of minutes, on virtual time. All checkers run.

use grey_core::{AttemptId, Command, DeclareOff, Epoch, Outcome, TaskId};
use grey_sim::{Broken, NodeIndex, Run, Scenario, ScenarioOptions, Told, Work, links};

const SECOND_MS: u64 = 1_000;
const MINUTE_MS: u64 = 60 * SECOND_MS;
const HOUR_MS: u64 = 60 * MINUTE_MS;
const TASK: TaskId = TaskId(1);

struct Cluster {
    scenario: Scenario,
    servers: Vec<NodeIndex>,
}

impl Cluster {
    fn of(mut scenario: Scenario, servers: usize) -> Cluster {
        let is_ready = |now: &Scenario| now.present_workers() == 2;
        assert!(scenario.run_until(MINUTE_MS, is_ready).unwrap());
        let mut cluster =
            Cluster { servers: (0..servers).map(|number| scenario.server(number)).collect(), scenario };
        cluster.run(2 * SECOND_MS);
        cluster
    }

    fn options(seed: u64, servers: usize) -> ScenarioOptions {
        ScenarioOptions {
            servers,
            workers: 2,
            clients: 1,
            ..ScenarioOptions::new(seed, links(200, 2_000, 0))
        }
    }

    fn new(seed: u64, servers: usize) -> Cluster {
        Cluster::of(Scenario::new(&Cluster::options(seed, servers)), servers)
    }

    fn run(&mut self, ms: u64) {
        self.scenario.run_ms(ms).unwrap();
    }

    fn propose(&mut self, command: Command) {
        let leader = self.scenario.leader().unwrap();
        let number = self.scenario.ask(0, leader, command);
        self.run(200);
        let told = self.scenario.told(0, number);
        assert!(matches!(told, Some(Told::Applied(Ok(_)))), "{told:?}");
    }

    /// Starts the only task, which runs for at least `runs_ms` and has no retries. Returns the number of its worker.
    fn start(&mut self, runs_ms: u64, disconnect_ms: Option<u64>, losses: u16) -> usize {
        let work = Work { tasks: 1, attempt_us: runs_ms * 1_000, failures: 0 };
        let Some(Command::Submit(mut submit)) = self.scenario.submission(0, work) else {
            panic!("no submission")
        };
        let spec = &mut submit.groups[0].spec;
        (spec.timeout_ms, spec.retries.infrastructure) = (24 * HOUR_MS, losses);
        spec.options.disconnect_ms = disconnect_ms;
        self.propose(Command::Submit(submit));
        let worker = self.attempt(1).unwrap().worker;
        (0..2).find(|number| self.scenario.worker_node(*number) == Some(worker)).unwrap()
    }

    fn attempt(&self, epoch: u32) -> Option<Run> {
        self.scenario.ledger().runs.get(&AttemptId { task: TASK, epoch: Epoch(epoch) }).copied()
    }

    fn stop_servers(&mut self, for_ms: u64) {
        self.servers.clone().into_iter().for_each(|server| self.scenario.kill(server));
        self.run(for_ms);
        self.servers.clone().into_iter().for_each(|server| self.scenario.start_again(server));
    }

    fn cut_off(&mut self, worker: usize) {
        let (worker, servers) = (self.scenario.worker(worker), self.servers.clone());
        self.scenario.cut(&[worker], &servers);
    }

    /// Runs until the second attempt starts, and returns the time that it took.
    fn until_moved(&mut self, most_ms: u64) -> Result<u64, Broken> {
        let (from_us, second) = (self.scenario.now_us(), AttemptId { task: TASK, epoch: Epoch(2) });
        assert!(
            self.scenario.run_until(most_ms, |now| now.ledger().runs.contains_key(&second))?,
            "it did not move"
        );
        Ok((self.scenario.now_us() - from_us) / 1_000)
    }

    fn assert_completes_in(&mut self, epoch: u32, most_ms: u64) {
        assert!(self.scenario.run_until(most_ms, |now| !now.ledger().ended.is_empty()).unwrap());
        assert_eq!(self.scenario.ledger().accepted[&TASK].last(), Some(&(Epoch(epoch), Outcome::Exited(0))));
    }
}

#[test]
fn attempt_that_is_5_s_older_than_an_outage_is_long_never_restarts() {
    for (seed, outage_ms) in (1..).zip([5 * SECOND_MS, MINUTE_MS, 8 * MINUTE_MS]) {
        for (servers, is_cut) in [(3, false), (1, false), (3, true)] {
            let mut cluster = Cluster::new(seed, servers);
            let worker = cluster.start(2 * outage_ms + 20 * SECOND_MS, None, 0);
            cluster.run(outage_ms + 5 * SECOND_MS);
            if is_cut {
                cluster.cut_off(worker);
                cluster.run(outage_ms);
                cluster.scenario.heal();
            } else {
                cluster.stop_servers(outage_ms);
            }
            cluster.assert_completes_in(1, outage_ms + MINUTE_MS);
        }
    }
}

#[test]
fn task_of_hours_runs_once_through_outages_of_every_kind() {
    let mut cluster = Cluster::new(7, 3);
    let worker = cluster.start(2 * HOUR_MS, None, 0);
    let node = cluster.scenario.worker(worker);
    for _ in 0..2 {
        cluster.run(11 * MINUTE_MS);
        cluster.stop_servers(9 * MINUTE_MS);
        cluster.run(MINUTE_MS);
        cluster.cut_off(worker);
        cluster.run(4 * MINUTE_MS);
        // The next leader has never heard the worker.
        cluster.stop_servers(MINUTE_MS);
        cluster.run(4 * MINUTE_MS);
        cluster.scenario.heal();
        cluster.run(MINUTE_MS);
        cluster.scenario.end_worker(node);
        cluster.run(9 * MINUTE_MS);
        cluster.scenario.start_again(node);
    }
    cluster.assert_completes_in(1, 2 * HOUR_MS);
}

#[test]
fn result_that_came_during_an_outage_is_delivered_after_it() {
    let mut cluster = Cluster::new(8, 3);
    let worker = cluster.start(MINUTE_MS, Some(HOUR_MS), 0);
    cluster.cut_off(worker);
    cluster.run(20 * MINUTE_MS);
    assert_eq!(cluster.attempt(1).unwrap().outcome, Some(Outcome::Exited(0)));
    cluster.scenario.heal();
    cluster.assert_completes_in(1, 10 * SECOND_MS);
}

#[test]
fn attempt_that_ends_because_the_servers_were_away_uses_no_retry() {
    let mut cluster = Cluster::new(9, 3);
    cluster.start(MINUTE_MS, None, 0);
    for _ in 0..7 {
        cluster.stop_servers(40 * SECOND_MS);
        cluster.run(10 * SECOND_MS);
    }
    cluster.assert_completes_in(8, 2 * MINUTE_MS);
}

#[test]
fn task_moves_soon_after_its_tolerance_and_a_young_one_within_5_s() {
    for (age_ms, tolerance_ms, moves_within_ms) in
        [(2_600, 3_000, 5_000), (MINUTE_MS, MINUTE_MS, 83_000), (HOUR_MS / 4, 10 * MINUTE_MS, 615_000)]
    {
        let mut cluster = Cluster::new(age_ms, 3);
        let worker = cluster.start(HOUR_MS, None, 1);
        cluster.run(age_ms);
        let cut_us = cluster.scenario.now_us();
        cluster.cut_off(worker);
        cluster.until_moved(moves_within_ms).unwrap();
        let ran_on_ms = (cluster.attempt(1).unwrap().to_us.unwrap() - cut_us) / 1_000;
        // The last contact is up to a heartbeat before the cut, the grace has 2 s, and clocks drift by 1 %.
        let drift_ms = tolerance_ms / 100;
        assert!(
            (tolerance_ms - 600 - drift_ms..=tolerance_ms + 2_300 + drift_ms).contains(&ran_on_ms),
            "{age_ms}: {ran_on_ms}"
        );
    }
}

#[test]
fn changes_of_the_leader_neither_shorten_a_wait_nor_begin_it_anew() {
    let mut cluster = Cluster::new(10, 3);
    let worker = cluster.start(HOUR_MS, Some(5 * MINUTE_MS), 1);
    cluster.cut_off(worker);
    for _ in 0..4 {
        cluster.run(MINUTE_MS);
        cluster.stop_servers(SECOND_MS);
    }
    assert!(cluster.until_moved(2 * MINUTE_MS).unwrap() >= 55 * SECOND_MS);
}

#[test]
fn wait_ends_at_once_after_a_reboot_and_when_the_machine_is_declared_off() {
    for is_rebooted in [true, false] {
        let mut cluster = Cluster::new(11, 3);
        let worker = cluster.start(HOUR_MS, Some(6 * HOUR_MS), 1);
        let (index, node) = (cluster.scenario.worker(worker), cluster.scenario.worker_node(worker).unwrap());
        cluster.scenario.kill(index);
        cluster.run(MINUTE_MS);
        assert_eq!(cluster.attempt(2), None);
        match is_rebooted {
            true => cluster.scenario.start_again(index),
            false => cluster.propose(Command::DeclareOff(DeclareOff { node })),
        }
        cluster.run(2 * SECOND_MS);
        assert!(cluster.attempt(2).is_some());
    }
}

#[cfg(feature = "mutants")]
#[test]
fn leader_that_waits_too_briefly_is_seen() {
    let mut scenario = Scenario::new(&Cluster::options(12, 3));
    scenario.mutate(grey_sim::Mutant::WaitTooBriefly);
    let mut cluster = Cluster::of(scenario, 3);
    let worker = cluster.start(HOUR_MS, None, 1);
    cluster.run(MINUTE_MS);
    cluster.cut_off(worker);
    assert_eq!(cluster.until_moved(2 * MINUTE_MS).unwrap_err().promise, "leases-hold");
}
