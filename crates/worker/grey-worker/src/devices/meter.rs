//! Measures the GPUs of running attempts. The tools run on a thread of their own, so that a driver that hangs delays
//! nothing else. They run only while an attempt has held a GPU for a while, and once for all attempts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};

use grey_agent::Agent;
use grey_core::{AttemptId, GpuReading, Sample, limits};
use grey_node::error::NodeError;

use super::gpus::Gpus;
use super::readings::{Query, Sensor};
use super::vendor_tools::Tools;

/// A driver averages the load over up to 1 s, so an earlier reading could show the work of the attempt before.
const MIN_AGE_MS: u64 = 1_000;
const TOOL_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause after a round is this many times its duration, up to [`MAX_PAUSE`].
const PAUSE_FACTOR: u32 = 10;
const MAX_PAUSE: Duration = Duration::from_secs(20);
/// The pause is also at least this part of the age of the youngest attempt, up to [`STEADY_PAUSE`].
const AGE_DIVISOR: u64 = 30;
const STEADY_PAUSE: Duration = Duration::from_secs(5);

// A round has at most 2 queries.
const _: () =
    assert!((2 * TOOL_TIMEOUT.as_secs() + MAX_PAUSE.as_secs()) * 1_000 < limits::GPU_READING_GAP_MS);

/// GPUs to read, by the agent's numbers.
type Sensors = BTreeMap<u32, Sensor>;
type Readings = BTreeMap<u32, GpuReading>;

/// A round whose readings have not arrived yet.
struct Round {
    begun: Instant,
    /// The attempts with GPUs, and their ages when it began.
    ages_ms: Vec<(AttemptId, u64)>,
}

/// The worker's side of the thread that runs the tools.
pub(crate) struct GpuMeter {
    requests: Sender<Sensors>,
    answers: Receiver<Readings>,
    round: Option<Round>,
    due: Instant,
}

impl GpuMeter {
    /// `None` if no GPU of the worker can be measured.
    pub(crate) fn start(gpus: &Gpus) -> Option<GpuMeter> {
        if !gpus.has_sensors() {
            return None;
        }
        let (requests, requested) = channel();
        let (answered, answers) = channel();
        let thread = std::thread::Builder::new().name("grey-gpu-meter".to_owned());
        if let Err(error) = thread.spawn(move || serve(&requested, &answered)) {
            tracing::warn!(%error, "the worker cannot start a thread, so it does not measure its GPUs");
            return None;
        }
        Some(GpuMeter { requests, answers, round: None, due: Instant::now() })
    }

    /// Begins a round for those of the running attempts that hold GPUs, if one is due.
    pub(crate) fn begin_round(&mut self, running: &[(AttemptId, Sample)], agent: &Agent, gpus: &Gpus) {
        if self.round.is_some() || Instant::now() < self.due {
            return;
        }
        let mut sensors = Sensors::new();
        let mut ages_ms = Vec::new();
        for (attempt, sample) in running {
            let numbers = agent.gpus(attempt);
            if numbers.is_empty() || sample.age_ms < MIN_AGE_MS {
                continue;
            }
            ages_ms.push((*attempt, sample.age_ms));
            for number in numbers {
                if let Some(sensor) = gpus.get(*number).and_then(|gpu| gpu.sensor.clone()) {
                    sensors.insert(*number, sensor);
                }
            }
        }
        if !sensors.is_empty() && self.requests.send(sensors).is_ok() {
            self.round = Some(Round { begun: Instant::now(), ages_ms });
        }
    }

    /// Gives the readings of the current round to the agent, if they have arrived.
    pub(crate) fn finish_round(&mut self, agent: &mut Agent) {
        let Some(round) = &self.round else { return };
        let Ok(readings) = self.answers.try_recv() else { return };
        agent.sampled_gpus(&round.ages_ms, &readings);
        let youngest_ms = round.ages_ms.iter().map(|(_, age_ms)| *age_ms).min().unwrap_or(0);
        let for_age = Duration::from_millis(youngest_ms / AGE_DIVISOR).min(STEADY_PAUSE);
        let for_cost = round.begun.elapsed().saturating_mul(PAUSE_FACTOR).min(MAX_PAUSE);
        self.due = Instant::now() + for_age.max(for_cost);
        self.round = None;
    }
}

/// Answers each request, until the worker is gone. The GPUs of a tool that fails are missing from the answer.
fn serve(requests: &Receiver<Sensors>, answers: &Sender<Readings>) {
    let mut tools = Tools::new(TOOL_TIMEOUT);
    let mut failing = BTreeSet::new();
    for sensors in requests {
        let mut readings = Readings::new();
        let queries: BTreeSet<Query> = sensors.values().map(|sensor| sensor.query).collect();
        for query in queries {
            let named = match query.run(&mut tools) {
                Ok(named) => named,
                Err(NodeError::Gpus { tool, reason }) if failing.insert(query) => {
                    tracing::warn!(tool, reason, "the use of GPUs is unknown until their tool works again");
                    continue;
                }
                // The log has this failure already.
                Err(_) => continue,
            };
            failing.remove(&query);
            for (number, sensor) in sensors.iter().filter(|(_, sensor)| sensor.query == query) {
                if let Some(reading) = named.get(&sensor.name) {
                    readings.insert(*number, *reading);
                }
            }
        }
        if answers.send(readings).is_err() {
            return;
        }
    }
}
