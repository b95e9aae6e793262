//! The replay of a recorded workload through the planner, for benchmarks of the scheduling rules.

use super::what_if::Simulation;
use crate::jobs::Submit;
use crate::model::{Answer, Rejection};
use crate::state::State;

/// A job of a trace. It has 1 task or 1 gang.
#[derive(Debug, Clone)]
pub struct TraceJob {
    /// The cluster time of its submission, in milliseconds.
    pub submitted_ms: u64,
    /// The run time of a whole attempt, in milliseconds. The planner does not know it.
    pub duration_ms: u64,
    pub submission: Submit,
}

/// The fate of a job of a trace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReplayedJob {
    /// The time from its submission to its last start, in milliseconds. `None` if it never started.
    pub waited_ms: Option<u64>,
}

/// The result of a replay.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Replay {
    /// In the order of the trace.
    pub jobs: Vec<ReplayedJob>,
    /// Attempts that were preempted.
    pub preempted: u64,
    /// The work that they lost, in millicores times milliseconds.
    pub lost_work: u128,
}

/// Submits the jobs of a trace, ascending by their time, and simulates until nothing is left to do.
///
/// # Errors
/// The refusal of a submission.
pub fn replay(state: State, trace: impl IntoIterator<Item = TraceJob>) -> Result<Replay, Rejection> {
    let (mut simulation, mut submitted) = (Simulation::new(state), Vec::new());
    for TraceJob { submitted_ms, duration_ms, submission } in trace {
        simulation.run(submitted_ms, &|_| false);
        simulation.state.pass_time_until(submitted_ms);
        if let Answer::Submitted { job, .. } =
            simulation.submit(submission, duration_ms.saturating_mul(1_000))?
        {
            submitted.push((job, submitted_ms));
        }
    }
    simulation.run(u64::MAX, &|_| false);
    let replayed = |(job, submitted_ms)| {
        let started_ms = simulation.known.get(&job).and_then(|(_, started_ms)| *started_ms);
        ReplayedJob { waited_ms: started_ms.map(|started_ms: u64| started_ms.saturating_sub(submitted_ms)) }
    };
    Ok(Replay {
        jobs: submitted.into_iter().map(replayed).collect(),
        preempted: simulation.outlook.tenants.values().map(|tenant| tenant.preempted).sum(),
        lost_work: simulation.lost_work / 1_000,
    })
}
