//! Audit records of programs inside of running attempts.

use grey_core::{
    AttemptId, Command, Effect, Entry, Epoch, ExecEvent, HistoryRecord, RecordExec, Rejection, TaskId, apply,
};

use crate::support::{TENANT, applied, founded, founded_at_newest};

fn record(event: ExecEvent) -> Command {
    let attempt = AttemptId { task: TaskId(7), epoch: Epoch(2) };
    Command::RecordExec(RecordExec { tenant: TENANT, attempt, program: "sh".to_owned(), event })
}

#[test]
fn start_and_end_of_a_program_leave_a_record_and_nothing_else() {
    let (mut state, _) = founded_at_newest();
    let before = state.audit_records();
    for (event, expected) in [
        (ExecEvent::Begun, &["task.exec", "task t7, attempt e2", "program sh"][..]),
        (ExecEvent::Ended(Some(3)), &["task.exec-end", "program sh, exit_code 3"]),
        (ExecEvent::Ended(None), &["task.exec-end", "exit_code none"]),
    ] {
        let effects = applied(&mut state, record(event)).effects;
        let leaf = effects.iter().find_map(|effect| match effect {
            Effect::History(HistoryRecord::Audit(leaf)) => Some(String::from_utf8_lossy(&leaf.bytes)),
            _ => None,
        });
        let leaf = leaf.unwrap();
        assert!(expected.iter().all(|text| leaf.contains(text)), "{leaf}");
    }
    assert_eq!(state.audit_records(), before + 3);
}

#[test]
fn published_form_of_exec_records_stays() {
    let encoded = |event| Entry { time_ms: 0, command: record(event) }.encode().unwrap();
    let header = [&[18, 0, 59, 0][..], &[0; 8]].concat();
    assert_eq!(encoded(ExecEvent::Begun), [&header[..], &[2, 7, 2, 2, b's', b'h', 0]].concat());
    assert_eq!(
        encoded(ExecEvent::Ended(Some(3))),
        [&header[..], &[2, 7, 2, 2, b's', b'h', 1, 1, 3]].concat()
    );
    let (mut state, _) = founded();
    let answer = apply(&mut state, 1, 2, &encoded(ExecEvent::Begun)).unwrap().answer;
    assert_eq!(answer, Err(Rejection::FeatureLevel { needed: 18, in_force: 3 }));
}
