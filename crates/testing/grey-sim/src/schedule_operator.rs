//! The operator of schedules, one for each rule of overlap. It proposes runs to every leader until the state has them, so
//! most due times are proposed several times. Runs that overlap wait for earlier ones.

use grey_core::{
    Command, DueRun, Entry, MissedRuns, Overlap, RemoveSchedule, ScheduleDefinition, ScheduleProgress,
    SetSchedule, StartScheduledRun, TenantId,
};

use crate::network::NodeIndex;
use crate::workload::WALL_MS;
use crate::world::{Node, World};

const TENANT: TenantId = TenantId(1);
/// Time between two runs.
const INTERVAL_MS: u64 = 700;
/// Duration of a run, in microseconds. Some runs overlap.
const RUN_US: u64 = 600_000;
/// A schedule with this many unfinished runs gets no further one. On a worker that runs 1 task at a time, a run takes
/// longer than the interval, so the queue of runs would grow throughout the storm and outlast the recovery.
const MAX_UNFINISHED: usize = 8;

impl World {
    /// The next commands about schedules. Removes them after the storm.
    pub fn schedule_commands(&self, index: NodeIndex) -> Vec<Command> {
        let Some(state) = self.nodes.get(index).and_then(Node::server).map(|server| server.replica().state())
        else {
            return Vec::new();
        };
        let now_ms = WALL_MS + self.now_us / 1_000;
        let next = |overlap: Overlap| {
            let name = format!("{overlap:?}").to_lowercase();
            match state.schedule(TENANT, &name) {
                None if self.calm => None,
                None => set(name, overlap, now_ms),
                Some(_) if self.calm => {
                    Some(Command::RemoveSchedule(RemoveSchedule { tenant: TENANT, name }))
                }
                Some((_, progress)) => {
                    let live = progress.unfinished.iter().filter(|job| state.jobs().contains_key(job));
                    run(name, progress, now_ms).filter(|_| live.count() < MAX_UNFINISHED)
                }
            }
        };
        Overlap::ALL.iter().copied().filter_map(next).collect()
    }
}

fn set(name: String, overlap: Overlap, now_ms: u64) -> Option<Command> {
    let mut task = grey_fixtures::task_spec();
    // Without resources, a worker would get more of these tasks than it runs at once.
    task.resources.cpu_millicores = 250;
    task.command = vec!["simulated".to_owned(), RUN_US.to_string(), "0".to_owned()];
    let job = Command::Submit(grey_fixtures::submit([(task, 2)]));
    let definition = ScheduleDefinition {
        cron: "* * * * *".to_owned(),
        zone: "UTC".to_owned(),
        overlap,
        missed: MissedRuns::Once,
        job: Entry { time_ms: 0, command: job }.encode().ok()?,
        changed_by: "simulated".to_owned(),
        changed_wall_ms: now_ms,
    };
    let next_due_ms = now_ms + INTERVAL_MS;
    let body = SetSchedule { tenant: TENANT, name, definition, next_due_ms, replaces: false };
    Some(Command::SetSchedule(Box::new(body)))
}

fn run(name: String, progress: &ScheduleProgress, now_ms: u64) -> Option<Command> {
    let due_ms = progress.next_due_ms;
    let (next_ms, waits) = (due_ms + INTERVAL_MS, due_ms.is_multiple_of(3));
    let due = DueRun { expected_ms: due_ms, due_ms, next_ms, waits };
    let body = StartScheduledRun {
        tenant: TENANT,
        name,
        due: Some(due),
        submitter: String::new(),
        wall_ms: now_ms,
        added: Default::default(),
    };
    (due_ms <= now_ms).then_some(Command::StartScheduledRun(body))
}
