//! Preemption and gangs, while servers and workers fail. The checkers run at every step. Those at the end of a run
//! are left out, because they expect every job to come from a client's load.

use grey_core::{Command, Outcome, PreemptionSetting, SetPreemption, TenantId};
use grey_sim::{Scenario, ScenarioOptions, Told, Work, links};

const WORKERS: usize = 3;

fn propose(scenario: &mut Scenario, command: Command) {
    assert!(scenario.run_until(30_000, |now| now.leader().is_some()).unwrap());
    let number = scenario.ask(0, scenario.leader().unwrap(), command);
    scenario.run_ms(300).unwrap();
    let told = scenario.told(0, number);
    assert!(matches!(told, Some(Told::Applied(Ok(_)))), "{told:?}");
}

/// Submits tasks that each need half of the smallest worker.
fn submit(scenario: &mut Scenario, tenant: u32, (tasks, seconds): (u32, u64), is_gang: bool) {
    let work = Work { tasks, attempt_us: seconds * 1_000_000, failures: 0 };
    let Some(Command::Submit(mut submit)) = scenario.submission(0, work) else { panic!("no submission") };
    let capacities =
        (0..WORKERS).map(|number| scenario.worker_row(number).unwrap().1.capacity.cpu_millicores);
    let spec = &mut submit.groups[0].spec;
    (spec.resources.cpu_millicores, spec.timeout_ms) = (capacities.min().unwrap() / 2, 3_600_000);
    (spec.options.gang, spec.retries.infrastructure) = (is_gang.then_some(tasks), 20);
    submit.tenant = TenantId(tenant);
    propose(scenario, Command::Submit(submit));
}

fn cluster(seed: u64) -> Scenario {
    let options =
        ScenarioOptions { workers: WORKERS, clients: 1, ..ScenarioOptions::new(seed, links(200, 2_000, 0)) };
    let mut scenario = Scenario::new(&options);
    assert!(scenario.run_until(60_000, |now| now.present_workers() == WORKERS).unwrap());
    let setting = PreemptionSetting { wait_ms: 2_000, min_run_ms: 1_000, ..PreemptionSetting::default() };
    propose(&mut scenario, Command::SetPreemption(SetPreemption { setting: Some(setting) }));
    scenario
}

#[test]
fn every_task_completes_through_preemptions_and_faults_and_no_gang_runs_in_part() {
    let mut interrupted = 0;
    for seed in 0..8 {
        let mut scenario = cluster(seed);
        submit(&mut scenario, 1, (24, 20), false);
        submit(&mut scenario, 2, (2, 15), true);
        submit(&mut scenario, 3, (3, 10), true);
        submit(&mut scenario, 3, (4, 5), false);
        for round in 0..4 {
            scenario.run_ms(1_500 + 700 * seed).unwrap();
            let worker = scenario.worker((seed + round) as usize % WORKERS);
            let node = if (seed + round) % 4 == 0 {
                scenario.server(scenario.leader().unwrap_or(0))
            } else {
                worker
            };
            match (seed + round) % 4 {
                0 | 1 => scenario.kill(node),
                2 => scenario.end_worker(node),
                _ => scenario.cut(&[node], &[0, 1, 2].map(|number| scenario.server(number))),
            }
            scenario.run_ms(1_000 + 3_000 * round).unwrap();
            scenario.heal();
            if !scenario.is_up(node) {
                scenario.start_again(node);
            }
        }
        assert!(scenario.run_until(600_000, |now| now.ledger().ended.len() == 4).unwrap(), "seed {seed}");
        let ledger = scenario.ledger();
        assert!(ledger.ended.values().all(|(_, counts)| counts.completed == counts.total()), "seed {seed}");
        interrupted += ledger
            .accepted
            .values()
            .flatten()
            .filter(|(_, outcome)| *outcome == Outcome::Interrupted)
            .count();
    }
    assert!(interrupted >= 8, "{interrupted}");
}
