//! No task waits on a busy worker while another one idles.

use grey_core::Command;
use grey_sim::{Scenario, ScenarioOptions, Work, links};

/// The resources of one worker suffice for all tasks, but it runs only 64 at once.
#[test]
fn tasks_beyond_the_limit_of_a_worker_move_to_idle_ones() {
    let options = ScenarioOptions { workers: 4, clients: 1, ..ScenarioOptions::new(1, links(200, 2_000, 0)) };
    let mut scenario = Scenario::start(&options).unwrap();
    // After quick tasks, a worker asks for many.
    for (tasks, attempt_us) in [(2_000, 100), (250, 60_000_000)] {
        let work = Work { tasks, attempt_us, failures: 0 };
        let Some(Command::Submit(mut submit)) = scenario.submission(0, work) else { panic!("no submission") };
        submit.groups[0].spec.timeout_ms = 600_000;
        let leader = scenario.leader().unwrap();
        scenario.ask(0, leader, Command::Submit(submit));
        scenario.run_ms(100).unwrap();
    }
    scenario.run_ms(8_000).unwrap();
    let running = scenario.ledger().runs.values().filter(|run| run.to_us.is_none());
    assert_eq!(running.count(), 250);
}
