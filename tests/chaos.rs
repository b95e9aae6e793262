//! Process and network faults, one after another, on a cluster of several processes, while tenants submit. No
//! acknowledged job is lost, no task is done twice, long tasks run once, and all servers reach the same state.
//! `cargo xtask chaos` adds sustained load: one tenant with a backlog, and one whose tasks must start soon all the
//! same. With `--waiting`, many other tenants have more tasks than the workers can run.

mod crowd;
mod load;
mod long_tasks;
mod metrics_check;
mod restored;

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use crowd::Crowd;
use grey_core::NEWEST_FEATURE_LEVEL;
use grey_testkit::RunsGrey;
use grey_testkit::cluster::{ON_SMALL_DISK, TestCluster};
use grey_testkit::network::Network;
use grey_testkit::switch::Weather;
use grey_testkit::tenant::{EndsWithMe, agree, done, settle, submit};
use grey_testkit::{EARLIER_VERSION, STATE_MIB, grey_binary, kill, wait_until};
use load::Load;
use long_tasks::LongTasks;
use metrics_check::metrics_are_true;
use restored::restore_from_snapshot;

/// Minutes of faults under sustained load (`cargo xtask chaos --minutes 10`). If it is not set, one round without load.
const MINUTES: &str = "GREY_CHAOS_MINUTES";
/// Names of the faults to cause, separated by commas. If it is not set, all faults.
const CHOSEN: &str = "GREY_CHAOS_FAULTS";
/// Duration of a fault that does not end by itself.
const LASTS: Duration = Duration::from_millis(1_500);
/// Longer than a worker's lease.
const PAST_THE_LEASE: Duration = Duration::from_secs(12);
/// Offset of a moved clock, longer than the lifetime of a certificate.
const DAYS_S: i64 = 30 * 24 * 3_600;

#[derive(Debug, Clone, Copy)]
enum Fault {
    KillLeader,
    KillFollower,
    StopLeader,
    KillWorker,
    RestartWorker,
    KillShim,
    StopWorkerPastItsLease,
    CutOffLeaderInwards,
    CutOffFollower,
    BadWeather,
    RestartAll,
    WipeFollower,
    FillDisk,
    MoveClocks,
    OutrunFollower,
    PullCableOfLeader,
    PullCableOfFollowerForLong,
    MuteLeader,
    NarrowCables,
    PullCableOfWorkerPastItsLease,
    ChangeVersion,
    RestoreSnapshot,
    /// The control: a round without a fault, in which the leader must stay.
    Nothing,
}

const FAULTS: [Fault; 16] = [
    Fault::Nothing,
    Fault::KillLeader,
    Fault::KillFollower,
    Fault::StopLeader,
    Fault::KillWorker,
    Fault::RestartWorker,
    Fault::KillShim,
    Fault::StopWorkerPastItsLease,
    Fault::CutOffLeaderInwards,
    Fault::CutOffFollower,
    Fault::BadWeather,
    Fault::RestartAll,
    Fault::WipeFollower,
    Fault::FillDisk,
    Fault::MoveClocks,
    Fault::OutrunFollower,
];

/// Faults that need a network namespace for each node.
const CABLE_FAULTS: [Fault; 5] = [
    Fault::PullCableOfLeader,
    Fault::PullCableOfFollowerForLong,
    Fault::MuteLeader,
    Fault::NarrowCables,
    Fault::PullCableOfWorkerPastItsLease,
];

/// Work of operators, under load only. The upgrade comes first: the others run with the newest features.
const MAINTENANCE: [Fault; 2] = [Fault::ChangeVersion, Fault::RestoreSnapshot];

struct Chaos {
    cluster: TestCluster,
    /// Names of the three servers that vote.
    servers: Vec<String>,
}

impl Chaos {
    fn leader(&self) -> Option<String> {
        let found = self.cluster.rows(&["node", "list"]).into_iter().find(|node| node["leads"] == true)?;
        found["name"].as_str().map(str::to_owned)
    }

    fn a_leader(&self) -> String {
        wait_until("somebody leads", || self.leader().is_some_and(|name| self.servers.contains(&name)));
        self.leader().unwrap_or_else(|| self.a_leader())
    }

    fn a_follower(&self) -> String {
        let leader = self.a_leader();
        self.servers.iter().find(|name| **name != leader).unwrap().clone()
    }

    fn number(name: &str) -> usize {
        name.trim_start_matches('s').parse().unwrap()
    }

    fn stop_for(&self, name: &str, time: Duration) {
        let process = self.cluster.process_id(name);
        kill(process, "STOP");
        std::thread::sleep(time);
        kill(process, "CONT");
    }

    fn weather_for(&self, name: &str, weather: Weather) {
        let switch = self.cluster.switch();
        switch.set(Chaos::number(name), weather);
        std::thread::sleep(LASTS);
        switch.set(Chaos::number(name), Weather::default());
    }

    fn unplugged_for(&self, name: &str, time: Duration) {
        self.cluster.network().pull_cable(name);
        std::thread::sleep(time);
        self.cluster.network().plug_in(name);
    }

    /// The term, once there is a leader.
    fn term(&self) -> u64 {
        self.a_leader();
        let term =
            || self.cluster.try_json(&["cluster", "status"]).and_then(|status| status["term"].as_u64());
        wait_until("the term is known", || term().is_some());
        term().unwrap_or_else(|| self.term())
    }

    /// The first log line of each server in a term.
    fn election(&self, term: u64) -> String {
        let end = format!(" term={term}");
        let logs = self.servers.iter().map(|name| (name, self.cluster.said(name)));
        let first = logs.filter_map(|(name, log)| {
            log.lines().find(|line| line.ends_with(&end)).map(|line| format!("  {name} {line}\n"))
        });
        first.collect()
    }

    fn times_said(&self, name: &str, line: &str) -> usize {
        self.cluster.said(name).matches(line).count()
    }

    fn has_newest_features(&self) -> bool {
        let status = self.cluster.try_json(&["cluster", "status"]);
        status.is_some_and(|status| status["feature_level"] == NEWEST_FEATURE_LEVEL)
    }

    /// Restarts one server after the other.
    fn restart_all(&self) {
        for name in &self.servers {
            self.cluster.terminate(name);
            self.cluster.start_server(name);
            // The log grows under load, so the states are compared only after the fault.
            wait_until("the leader is known", || self.cluster.applied(None).is_some());
            let index = self.cluster.applied(None);
            wait_until("it has caught up", || self.cluster.applied(Some(name)) >= index);
        }
    }

    /// Upgrades the servers, goes back, upgrades them again, and raises the feature level.
    fn change_version(&self) {
        let Some(earlier) = std::env::var_os(EARLIER_VERSION).filter(|_| !self.has_newest_features()) else {
            println!("no server has an earlier version");
            return;
        };
        for version in [grey_binary().as_ref(), Path::new(&earlier), grey_binary().as_ref()] {
            self.cluster.install(version, None);
            self.restart_all();
        }
        wait_until("the features are in force", || {
            self.cluster.grey(&["cluster", "upgrade"]).status == 0 && self.has_newest_features()
        });
    }

    fn wipe_follower(&self) {
        let name = self.a_follower();
        self.cluster.kill_9(&name);
        let removed = self.cluster.grey(&["node", "remove", &name]);
        assert_eq!(removed.status, 0, "{}", removed.errors);
        std::fs::remove_dir_all(self.cluster.data_seen(&name)).unwrap();
        // A server that lost its disk has lost its identity, and joins like a new one.
        wait_until("it is forgotten", || self.cluster.node(&name).is_none());
        let token = self.cluster.token("server");
        self.cluster.start_new_server(Chaos::number(&name), &token);
        wait_until("it votes", || self.cluster.voters() == 3);
    }

    fn fill_disk(&self) {
        let Some(disk) = self.cluster.disk() else {
            println!("no disk of its own can be mounted here, so none is filled");
            return;
        };
        disk.fill();
        std::thread::sleep(2 * LASTS);
        // The cluster works with or without this server.
        let ran = self.cluster.grey(&["cluster", "status"]);
        assert_eq!(ran.status, 0, "{}", ran.errors);
        disk.free();
        let ended = self.cluster.revive(ON_SMALL_DISK);
        println!("the server on the full disk {}", if ended { "ended" } else { "went on" });
    }

    /// Keeps a follower away until it needs a snapshot, and changes the leader while it fetches one.
    fn outrun_follower(&self) {
        const FETCHES: &str = "fetching a snapshot";
        const TOOK_OVER: &str = "installed a snapshot";
        let name = self.a_follower();
        let [fetched, taken] = [FETCHES, TOOK_OVER].map(|line| self.times_said(&name, line));
        self.cluster.kill_9(&name);
        self.cluster.fill_log();
        let started = Instant::now();
        self.cluster.start_server(&name);
        wait_until("it fetches a snapshot", || self.times_said(&name, FETCHES) > fetched);
        let leader = self.a_leader();
        let other = self.servers.iter().find(|other| **other != name && **other != leader).unwrap();
        let transferred = self.cluster.grey(&["cluster", "transfer", other]);
        println!("the leader changes meanwhile: {}", transferred.status == 0);
        wait_until("it takes over a snapshot", || self.times_said(&name, TOOK_OVER) > taken);
        println!("{name} took over a snapshot {:.1?} after its start", started.elapsed());
        for server in &self.servers {
            println!("  {server} has used up to {} MiB of memory", self.cluster.peak_memory_mib(server));
        }
    }

    /// Checks that the leader stays for several election timeouts while nothing fails. A busy machine can starve a leader
    /// too, so an election starts the check again, and only a cluster that never calms down fails it.
    fn keeps_its_leader(&self) {
        wait_until("the cluster keeps its leader without a fault", || {
            let term = self.term();
            std::thread::sleep(2 * LASTS);
            self.term() == term
        });
    }

    fn strike(&self, fault: Fault) {
        match fault {
            Fault::Nothing => self.keeps_its_leader(),
            Fault::KillLeader | Fault::KillFollower => {
                let name =
                    if matches!(fault, Fault::KillLeader) { self.a_leader() } else { self.a_follower() };
                self.cluster.kill_9(&name);
                std::thread::sleep(LASTS);
                self.cluster.start_server(&name);
            }
            Fault::StopLeader => self.stop_for(&self.a_leader(), LASTS),
            Fault::KillWorker => {
                self.cluster.kill_9("w1");
                // The worker is back within its lease, so its tasks continue meanwhile.
                std::thread::sleep(LASTS);
                self.cluster.restart_worker("w1");
            }
            Fault::RestartWorker => {
                std::thread::sleep(LASTS);
                self.cluster.terminate("w1");
                self.cluster.restart_worker("w1");
            }
            Fault::KillShim => {
                std::thread::sleep(LASTS);
                wait_until("the worker has a shim", || self.cluster.shim("w1").is_some());
                kill(self.cluster.shim("w1").unwrap(), "KILL");
            }
            Fault::StopWorkerPastItsLease => self.stop_for("w2", PAST_THE_LEASE),
            Fault::CutOffLeaderInwards => {
                self.weather_for(&self.a_leader(), Weather { cut_inwards: true, ..Weather::default() });
            }
            Fault::CutOffFollower => {
                let weather = Weather { cut_inwards: true, cut_outwards: true, ..Weather::default() };
                self.weather_for(&self.a_follower(), weather);
            }
            Fault::BadWeather => {
                self.cluster.switch().set_all(Weather {
                    jitter_ms: 50,
                    loss_percent: 10,
                    ..Weather::default()
                });
                std::thread::sleep(2 * LASTS);
                self.cluster.switch().set_all(Weather::default());
            }
            Fault::RestartAll => self.restart_all(),
            Fault::ChangeVersion => self.change_version(),
            Fault::RestoreSnapshot => {
                restore_from_snapshot(&self.cluster, self.cluster.path("root.key").to_str().unwrap());
            }
            Fault::WipeFollower => self.wipe_follower(),
            Fault::FillDisk => self.fill_disk(),
            Fault::PullCableOfLeader => self.unplugged_for(&self.a_leader(), 2 * LASTS),
            // Long enough that TCP retransmits only rarely by then.
            Fault::PullCableOfFollowerForLong => self.unplugged_for(&self.a_follower(), PAST_THE_LEASE),
            Fault::PullCableOfWorkerPastItsLease => self.unplugged_for("w2", PAST_THE_LEASE),
            Fault::MuteLeader => {
                let (network, name) = (self.cluster.network(), self.a_leader());
                network.mute(&name);
                std::thread::sleep(2 * LASTS);
                network.heal();
            }
            Fault::NarrowCables => {
                let network = self.cluster.network();
                self.servers.iter().for_each(|name| network.narrow(name, 256));
                std::thread::sleep(2 * LASTS);
                self.servers.iter().for_each(|name| network.widen(name));
            }
            Fault::OutrunFollower => self.outrun_follower(),
            Fault::MoveClocks => {
                for (name, seconds) in [(self.a_leader(), DAYS_S), (self.a_follower(), -DAYS_S)] {
                    self.cluster.clock().set(&name, seconds);
                    std::thread::sleep(LASTS);
                    self.cluster.clock().set(&name, 0);
                }
            }
        }
    }

    /// Causes one fault after another while a tenant submits. After each, all of the tenant's jobs end and the
    /// servers agree.
    fn rounds(&self, faults: &[Fault], lasts: Duration, load: Option<&Load>) {
        let (begun, mut rounds, mut keys, mut all) = (Instant::now(), 0, 1, BTreeSet::new());
        let (mut term, mut elections) = (self.term(), 0);
        while rounds == 0 || begun.elapsed() < lasts {
            let mut long_tasks = None;
            for fault in faults.iter().copied() {
                if long_tasks.is_none() && self.has_newest_features() {
                    long_tasks = Some(LongTasks::start(&self.cluster, rounds));
                }
                let (struck, ends) = (Instant::now(), AtomicBool::new(false));
                let probed = load.map_or(0, Load::probed);
                let now = self.term();
                elections += now - term;
                (term + 1..=now).for_each(|term| println!("no fault, and yet:\n{}", self.election(term)));
                let acknowledged = std::thread::scope(|scope| {
                    let tenant =
                        scope.spawn(|| submit(&self.cluster, &[grey_binary().as_ref()], &ends, keys));
                    let end = EndsWithMe(&ends);
                    self.strike(fault);
                    drop(end);
                    tenant.join().unwrap()
                });
                term = if matches!(fault, Fault::Nothing) { now } else { self.term() };
                keys = acknowledged.last().map_or(keys, |last| last + 1) + 1;
                let count = acknowledged.len();
                all.extend(acknowledged);
                println!("{fault:?}: {count} jobs acknowledged meanwhile");
                if let Some(load) = load {
                    done(&self.cluster, &all);
                    println!("  done after {:.1?}; {}", struck.elapsed(), load.waits(probed));
                    load.at_rest(|| {
                        agree(&self.cluster);
                        if self.cluster.has_metrics() {
                            metrics_are_true(&self.cluster);
                        }
                    });
                } else {
                    settle(&self.cluster, &all);
                }
                if let (Fault::KillShim, Some(long_tasks)) = (fault, &long_tasks) {
                    long_tasks.wait_for_second_attempt();
                }
                println!("  settled after {:.1?}", struck.elapsed());
            }
            if let Some(long_tasks) = long_tasks {
                long_tasks.finish(faults.iter().any(|fault| matches!(fault, Fault::KillShim)));
            }
            rounds += 1;
        }
        // No fault may leave a server behind that keeps starting elections.
        self.keeps_its_leader();
        elections += self.term() - term;
        assert!(all.len() > faults.len(), "next to nothing was acknowledged: {}", all.len());
        println!("{rounds} round(s) of {} faults, {} jobs", faults.len(), all.len());
        println!("the term changed {elections} time(s) outside of faults");
    }
}

/// Causes these faults, one after another, for the requested time.
fn torment(cluster: TestCluster, faults: &[Fault]) {
    let minutes = std::env::var(MINUTES).map_or(0, |text| text.parse::<u64>().unwrap());
    // The two tests share the time if faults of both are selected.
    let share =
        [&FAULTS[..], &CABLE_FAULTS].iter().filter(|kind| !chosen(kind).is_empty()).count().max(1) as u64;
    let lasts = Duration::from_secs(60 * minutes / share);
    cluster.start_worker("w1");
    cluster.start_worker("w2");
    wait_until("the workers are there", || cluster.workers() == 2);
    let servers = (1..=3).map(|number| format!("s{number}")).collect();
    let chaos = Chaos { cluster, servers };
    if let Ok(mib) = std::env::var(STATE_MIB) {
        let begun = Instant::now();
        chaos.cluster.fill_state(mib.parse().unwrap());
        println!("the state grew by {mib} MiB within {:.1?}", begun.elapsed());
    }
    let load = (minutes > 0).then(|| Load::new(&chaos.cluster));
    // The tenant of the rounds submits more than its share beside a crowd.
    let crowd = load.as_ref().and_then(|load| Crowd::requested(&chaos.cluster, load, "default"));
    std::thread::scope(|scope| {
        let _end = load.as_ref().map(|load| load.start(scope));
        if let (Some(crowd), Some(load)) = (&crowd, &load) {
            scope.spawn(|| crowd.keep_waiting(load));
        }
        chaos.rounds(faults, lasts, load.as_ref());
    });
    if let Some(crowd) = crowd {
        crowd.disperse();
    }
    if let Some(load) = load {
        load.settle();
        agree(&chaos.cluster);
    }
}

/// The selected ones of these faults.
fn chosen(faults: &[Fault]) -> Vec<Fault> {
    let chosen = std::env::var(CHOSEN).unwrap_or_default();
    let all = FAULTS
        .iter()
        .chain(&CABLE_FAULTS)
        .chain(&MAINTENANCE)
        .map(|fault| format!("{fault:?}"))
        .collect::<Vec<_>>();
    for name in chosen.split(',').filter(|name| !name.is_empty()) {
        assert!(all.iter().any(|known| known == name), "none of {all:?} is called {name}");
    }
    let is_chosen =
        |fault: &&Fault| chosen.is_empty() || chosen.split(',').any(|name| name == format!("{fault:?}"));
    faults.iter().filter(is_chosen).copied().collect()
}

#[test]
fn process_and_link_faults_lose_or_repeat_no_acknowledged_work() {
    let mut faults = chosen(&FAULTS);
    if std::env::var_os(MINUTES).is_some() {
        faults.splice(..0, chosen(&MAINTENANCE));
    }
    if std::env::var_os(EARLIER_VERSION).is_none() {
        // It would end at once, before the tenant has a job whose end the round waits for.
        faults.retain(|fault| !matches!(fault, Fault::ChangeVersion));
    }
    if !faults.is_empty() {
        torment(TestCluster::of_three_behind_a_switch(), &faults);
    }
}

#[test]
fn cable_faults_lose_or_repeat_no_acknowledged_work() {
    let faults = chosen(&CABLE_FAULTS);
    if !faults.is_empty()
        && let Some(network) = Network::lay()
    {
        torment(TestCluster::of_three_on(network), &faults);
    }
}
