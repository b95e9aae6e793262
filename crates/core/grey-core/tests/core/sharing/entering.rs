//! The marks of entered tasks, and the settings that forbid entering.

use grey_core::{
    Command, Effect, Entered, Entry, ExecEvent, HistoryRecord, Outcome, RecordExec, Requeue, SetEntering,
    TaskId, TenantId,
};

use super::saved_states::save;
use super::{Cluster, task, with};

const TENANT: TenantId = TenantId(1);

fn record(cluster: &mut Cluster, task: TaskId, event: ExecEvent) -> Result<(), String> {
    let (_, attempt) = cluster.held().into_iter().find(|(_, attempt)| attempt.task == task).unwrap();
    let body = RecordExec { tenant: TENANT, attempt, program: String::new(), event };
    cluster.apply(Command::RecordExec(body)).map(drop).map_err(|rejection| rejection.to_string())
}

#[test]
fn mark_passes_to_the_next_attempts_of_a_task_or_gang_only_with_a_checkpoint() {
    for (gang, saves) in [(None, false), (None, true), (Some(2), false), (Some(2), true)] {
        let (mut cluster, count) = (Cluster::new(&[(2, 0)]), gang.unwrap_or(1));
        let spec = with(task(1), |options| (options.resume, options.gang) = (Some(()), gang));
        let first = cluster.submit(1, spec, count);
        let last = TaskId(first.0 + u64::from(count) - 1);
        assert_eq!(cluster.assignment(first).spec.options.entered, Some(Entered::No));
        record(&mut cluster, last, ExecEvent::Begun).unwrap();
        if saves {
            save(&mut cluster, first, 1);
        }
        cluster.apply(Command::Requeue(Requeue { tenant: TENANT, task: first })).unwrap();
        cluster.obey();
        let expected = Some(if saves { Entered::Yes } else { Entered::No });
        assert_eq!([first, last].map(|task| cluster.assignment(task).spec.options.entered), [expected; 2]);
    }
}

#[test]
fn report_of_a_worker_without_flags_gets_the_mark_from_the_log() {
    let mut cluster = Cluster::new(&[(2, 0)]);
    for event in [ExecEvent::Begun, ExecEvent::ChannelOpened] {
        let running = cluster.submit(1, task(1), 1);
        record(&mut cluster, running, event).unwrap();
        cluster.end(running, Outcome::Exited(0));
    }
    let marks = cluster.effects.iter().filter_map(|effect| match effect {
        Effect::History(HistoryRecord::Report(report)) => Some(report.entered(0).is_some()),
        _ => None,
    });
    assert_eq!(Vec::from_iter(marks), [true, false]);
}

#[test]
fn forbidden_entering_is_refused_by_the_state_and_a_channel_is_not() {
    let mut cluster = Cluster::new(&[(2, 0)]);
    let running = cluster.submit(1, with(task(1), |options| options.no_entering = Some(())), 1);
    for (tenant, by) in
        [(Some(TenantId(2)), "the task itself"), (Some(TENANT), "its tenant"), (None, "the cluster")]
    {
        cluster.apply(Command::SetEntering(SetEntering { tenant, is_allowed: false })).unwrap();
        assert!(record(&mut cluster, running, ExecEvent::Begun).unwrap_err().contains(by), "{by}");
        record(&mut cluster, running, ExecEvent::ChannelOpened).unwrap();
    }
    assert!(!cluster.state.is_entered(running));
}

#[test]
fn published_form_of_the_setting_stays() {
    let command = Command::SetEntering(SetEntering { tenant: Some(TENANT), is_allowed: false });
    assert_eq!(
        Entry { time_ms: 0, command }.encode().unwrap(),
        [&[36, 0, 105, 0][..], &[0; 8], &[1, 1, 0]].concat()
    );
}
