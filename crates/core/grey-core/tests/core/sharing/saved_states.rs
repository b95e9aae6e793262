//! States of tasks that resume.

use grey_core::{Command, DirectoryReference, Effect, HistoryRecord, Outcome, SaveState, TaskId, TenantId};

use super::{Cluster, HOUR_MS, MINUTE_MS, task, with};
use crate::support::blob;

pub(super) fn save(cluster: &mut Cluster, task: TaskId, seed: u8) -> DirectoryReference {
    let (worker, attempt) = cluster.held().into_iter().find(|(_, attempt)| attempt.task == task).unwrap();
    let content =
        DirectoryReference { digest: blob(seed, 0).digest, files: 1, size_bytes: 500, index: blob(!seed, 9) };
    cluster.apply(Command::SaveState(SaveState { worker, attempt, content, age_ms: 0 })).unwrap();
    content
}

#[test]
fn victim_is_as_old_as_its_last_state_pays_until_then_and_resumes_from_it() {
    let mut cluster = Cluster::new(&[(2, 0)]).preempting();
    cluster.submit(1, task(1), 1);
    let resuming = cluster.submit(1, with(task(1), |options| options.resume = Some(())), 1);
    let first = save(&mut cluster, resuming, 1);
    cluster.wait(5 * HOUR_MS);
    let last = save(&mut cluster, resuming, 2);
    assert!(cluster.effects.contains(&Effect::StateDropped(first.index.digest)));
    assert_eq!(cluster.state.stored_by(TenantId(1)).results, 500);

    let newcomer = cluster.submit(2, task(1), 1);
    cluster.wait(MINUTE_MS);
    cluster.obey();
    cluster.end(newcomer, Outcome::Exited(0));
    assert_eq!(cluster.assignment(resuming).spec.options.saved_state, Some(last));
    cluster.end(resuming, Outcome::Exited(0));

    let reports = cluster.effects.iter().filter_map(|effect| match effect {
        Effect::History(HistoryRecord::Report(report)) => {
            Some((report.interrupted(0).map(|ended| ended.free_us()), report.resumed(0)))
        }
        _ => None,
    });
    assert_eq!(
        Vec::from_iter(reports),
        [(Some(1_000 * MINUTE_MS), None), (None, None), (None, Some(last.digest))]
    );
    assert!(cluster.state.saved_states().is_empty() && cluster.state.stored_by(TenantId(1)).results == 0);
}
