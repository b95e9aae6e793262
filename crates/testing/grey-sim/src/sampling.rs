//! A busy cluster of 4 workers that checks results by sample, for measuring what that costs and finds.

use grey_core::{CheckBatch, Command, GroupSubmission, Sampling, SetSampling, State, Submit, TaskId, limits};
use grey_proof::Digest;

use crate::checkers::Broken;
use crate::load::Work;
use crate::message::Told;
use crate::scenario::{Scenario, ScenarioOptions, links};
use crate::worker::Outputs;
use crate::world::Process;

const WORKERS: usize = 4;
/// The results of a liar after which it counts as never found.
const MAX_LIES: u32 = 5_000;
/// A real leader starts re-executions at this interval.
const POLL_INTERVAL_MS: u64 = 250;

/// A cluster with the default floor. Its workers have no owners, so each is its own.
pub struct SampledCluster {
    scenario: Scenario,
}

fn failed(what: impl Into<String>) -> Broken {
    Broken { promise: "samples", what: what.into() }
}

impl SampledCluster {
    /// Starts the cluster. The seed decides the key of the sample, and all delays.
    pub fn start(seed: u64) -> Result<SampledCluster, Broken> {
        let usual = ScenarioOptions::new(seed, links(200, 2_000, 0));
        let scenario =
            Scenario::start(&ScenarioOptions { servers: 1, workers: WORKERS, clients: 1, ..usual })?;
        let mut cluster = SampledCluster { scenario };
        (0..WORKERS).for_each(|worker| cluster.set_outputs(worker, Outputs::Fixed("right")));
        let key = Digest::of(&seed.to_be_bytes()).0;
        let sampling = Some(Sampling { floor_ppm: limits::DEFAULT_SAMPLE_FLOOR_PPM, key });
        cluster.propose(Command::SetSampling(SetSampling { sampling }))?;
        Ok(cluster)
    }

    fn propose(&mut self, command: Command) -> Result<(), Broken> {
        let number = self.scenario.ask(0, 0, command);
        self.scenario.run_ms(50)?;
        match self.scenario.told(0, number) {
            Some(Told::Applied(Ok(_))) => Ok(()),
            other => Err(failed(format!("a command had the answer {other:?}"))),
        }
    }

    fn state(&self) -> Result<&State, Broken> {
        self.scenario.state_of(0).ok_or_else(|| failed("the server is down"))
    }

    /// Submits an array with so many tasks for each worker, of which a worker runs `parallel` at once.
    fn submit(&mut self, each: u32, attempt_us: u64, parallel: u64) -> Result<Submit, Broken> {
        let work = Work { tasks: each * WORKERS as u32, attempt_us, failures: 0 };
        let Some(Command::Submit(mut array)) = self.scenario.submission(0, work) else {
            return Err(failed("no client"));
        };
        let capacity = self.scenario.worker_row(0).map_or(0, |(_, row)| row.capacity.cpu_millicores);
        for group in &mut array.groups {
            group.spec.resources.cpu_millicores = capacity / parallel;
            group.spec.options.reproducible = Some(());
        }
        array.key = None;
        self.propose(Command::Submit(array.clone())).map(|()| array)
    }

    /// Starts the requested re-executions as the leader's loop does, and runs until its next turn. Returns whether there
    /// was any work.
    fn step(&mut self, array: &Submit) -> Result<bool, Broken> {
        let (batches, _) = self.state()?.check_batches(TaskId(0), usize::MAX);
        let has_work = !batches.is_empty() || !self.state()?.jobs().is_empty();
        for batch in batches {
            let again = array.groups.iter().map(|group| GroupSubmission { count: 1, ..group.clone() });
            let groups = again.cycle().take(batch.tasks.len()).collect();
            self.scenario.ask(0, 0, CheckBatch::command(&batch.tasks, Submit { groups, ..array.clone() }));
        }
        self.scenario.run_ms(POLL_INTERVAL_MS).map(|()| has_work)
    }

    /// Runs an array with so many tasks for each worker, and all its checks. Returns the re-executions for each task.
    /// The tasks take no time, so they are reported in batches, which is much faster to simulate.
    pub fn run(&mut self, each: u32) -> Result<f64, Broken> {
        let array = self.submit(each, 0, 128)?;
        let before = self.state()?.meta().tasks_submitted;
        while self.step(&array)? {}
        Ok((self.state()?.meta().tasks_submitted - before) as f64 / f64::from(each) / WORKERS as f64)
    }

    /// The number of a worker's results, with those of its checks.
    pub fn results(&self, worker: usize) -> usize {
        let (node, runs) = (self.scenario.worker_node(worker), self.scenario.ledger().runs.values());
        runs.filter(|run| Some(run.worker) == node && run.to_us.is_some()).count()
    }

    /// The suspected workers, by their numbers from 0.
    pub fn suspects(&self) -> Result<Vec<usize>, Broken> {
        let state = self.state()?;
        let of_worker = |worker| state.reputation(&self.scenario.worker_node(worker)?);
        Ok((0..WORKERS).filter(|worker| of_worker(*worker).is_some_and(|row| row.is_suspected())).collect())
    }

    fn set_outputs(&mut self, worker: usize, outputs: Outputs) {
        let index = self.scenario.worker(worker);
        if let Some(Process::Worker(worker)) =
            self.scenario.world.nodes.get_mut(index).map(|node| &mut node.process)
        {
            worker.outputs = outputs;
        }
    }

    /// Makes the program write 1 of this many outputs by chance, on every worker.
    pub fn vary(&mut self, values: u64) {
        (0..WORKERS).for_each(|worker| self.set_outputs(worker, Outputs::Varying(values)));
    }

    /// Lets a worker lie until it is suspected. Returns the number of its false results. Each worker runs 8 tasks of
    /// 1 to 1.5 s at once from a long queue, so the liar goes on while its results are checked.
    pub fn lie(&mut self, worker: usize) -> Result<usize, Broken> {
        let honest = self.results(worker);
        self.set_outputs(worker, Outputs::Fixed("wrong"));
        let array = self.submit(MAX_LIES, 1_000_000, 8)?;
        while !self.suspects()?.contains(&worker) {
            if !self.step(&array)? {
                return Err(failed("the liar was not found"));
            }
        }
        Ok(self.results(worker) - honest)
    }
}
