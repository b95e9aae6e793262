//! Due times of schedules, and the next step of one whose time has come. Both depend only on their arguments.

use grey_core::{DueRun, MissedRuns, RunOutcome, ScheduleProgress};
use grey_proof::utc;
use grey_request::Calendar;

/// A run that starts within this time after its due time is on time.
const ON_TIME_MS: u64 = 60_000;
/// The most missed runs that are made up for. Earlier ones are skipped.
const MAX_MISSED_RUNS: usize = 100;

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Run(DueRun),
    /// The runs before `next_ms` do not take place, for this reason.
    Skip {
        next_ms: u64,
        reason: String,
    },
}

/// Whether one of the latest runs makes up for a missed due time and has not ended. `progress.runs` is short, which
/// bounds the runs that queue behind one that hangs.
fn is_catching_up(progress: &ScheduleProgress) -> bool {
    progress.runs.iter().any(|run| {
        let is_late = run.wall_ms.saturating_sub(run.due_ms) > ON_TIME_MS;
        is_late && matches!(run.outcome, RunOutcome::Submitted(job) if progress.unfinished.contains(&job))
    })
}

/// The step of a schedule at `now_ms`. `None` if no run is due.
pub(crate) fn step(
    calendar: &Calendar,
    missed: MissedRuns,
    progress: &ScheduleProgress,
    now_ms: u64,
) -> Option<Step> {
    let expected_ms = progress.next_due_ms;
    if expected_ms > now_ms {
        return None;
    }
    // An expression without a further time stays due, which the end of time expresses.
    let next_after = |after_ms| calendar.next_after(after_ms).unwrap_or(u64::MAX);
    let next_ms = next_after(expected_ms);
    let run = |due_ms, next_ms, waits| Some(Step::Run(DueRun { expected_ms, due_ms, next_ms, waits }));
    let skip = |next_ms, reason: &str| Some(Step::Skip { next_ms, reason: reason.to_owned() });
    let runs_all = missed == MissedRuns::All;
    if !progress.delayed_by.is_empty() && !runs_all {
        // The run was refused so far, and is tried until the next one is due.
        return if next_ms > now_ms {
            run(expected_ms, next_ms, false)
        } else {
            skip(next_ms, &progress.delayed_by)
        };
    }
    if now_ms - expected_ms <= ON_TIME_MS {
        // The rule for overlaps would skip this run, or cancel the missed ones.
        return run(expected_ms, next_ms, runs_all && is_catching_up(progress));
    }
    // The list of runs gets 1 entry for all due times that a step skips.
    let skip_until = |next_ms, cause: &str| {
        let last = calendar.last_before(next_ms).filter(|last_ms| *last_ms > expected_ms).and_then(utc);
        let others = last.map(|last| format!(", with all due times up to {last}")).unwrap_or_default();
        skip(next_ms, &format!("missed{others}: {cause}"))
    };
    let passed = "no server led, or the schedule was paused or did not exist yet";
    match missed {
        MissedRuns::Skip => skip_until(next_after(now_ms - ON_TIME_MS), passed),
        MissedRuns::Once => {
            let latest_ms = calendar.last_before(now_ms.saturating_add(1)).unwrap_or(0).max(expected_ms);
            run(latest_ms, next_after(latest_ms), false)
        }
        MissedRuns::All => {
            let mut first_ms = now_ms.saturating_add(1);
            for _ in 0..MAX_MISSED_RUNS {
                match calendar.last_before(first_ms).filter(|last_ms| *last_ms > expected_ms) {
                    Some(last_ms) => first_ms = last_ms,
                    None => return run(expected_ms, next_ms, true),
                }
            }
            skip_until(first_ms, if progress.delayed_by.is_empty() { passed } else { &progress.delayed_by })
        }
    }
}

/// The due time of the next run, as the steps from `now_ms` on choose it.
pub fn next_run_ms(calendar: &Calendar, missed: MissedRuns, progress: &ScheduleProgress, now_ms: u64) -> u64 {
    match step(calendar, missed, progress, now_ms) {
        None => progress.next_due_ms,
        Some(Step::Run(due)) => due.due_ms,
        Some(Step::Skip { next_ms, .. }) => next_ms,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE_MS: u64 = 60_000;
    /// A full hour.
    const BEGIN_MS: u64 = 500_000 * 60 * MINUTE_MS;

    fn progress(delayed_by: &str) -> ScheduleProgress {
        ScheduleProgress {
            paused: false,
            next_due_ms: BEGIN_MS,
            last_due_ms: 0,
            delayed_by: delayed_by.to_owned(),
            runs: Vec::new(),
            unfinished: Vec::new(),
        }
    }

    /// The step of a schedule with a run every 10 minutes, this many seconds after its due time. Times are minutes from
    /// there on.
    fn at(missed: MissedRuns, delayed_by: &str, late_s: u64) -> (&'static str, u64, u64) {
        let calendar = Calendar::of("*/10 * * * *", "UTC").unwrap();
        let minutes = |time_ms: u64| (time_ms - BEGIN_MS) / MINUTE_MS;
        match step(&calendar, missed, &progress(delayed_by), BEGIN_MS + late_s * 1_000).unwrap() {
            Step::Run(due) => {
                assert_eq!(due.expected_ms, BEGIN_MS);
                (if due.waits { "waits" } else { "runs" }, minutes(due.due_ms), minutes(due.next_ms))
            }
            Step::Skip { next_ms, .. } => ("skips", 0, minutes(next_ms)),
        }
    }

    #[test]
    fn run_on_time_takes_place_whatever_happens_to_missed_ones() {
        let calendar = Calendar::of("*/10 * * * *", "UTC").unwrap();
        for missed in MissedRuns::ALL {
            assert_eq!(step(&calendar, missed, &progress(""), BEGIN_MS - 1), None);
            assert_eq!(at(missed, "", 0), ("runs", 0, 10));
            assert_eq!(at(missed, "", 60), ("runs", 0, 10));
        }
    }

    #[test]
    fn missed_runs_are_skipped_or_made_up_for_once_or_each() {
        use MissedRuns::{All, Once, Skip};
        for (missed, late_s, expected) in [
            (Skip, 61, ("skips", 0, 10)),
            (Skip, 35 * 60, ("skips", 0, 40)),
            // The run at 30 minutes is on time, and follows at once.
            (Skip, 30 * 60 + 59, ("skips", 0, 30)),
            (Once, 61, ("runs", 0, 10)),
            (Once, 35 * 60, ("runs", 30, 40)),
            (Once, 30 * 60, ("runs", 30, 40)),
            (All, 61, ("waits", 0, 10)),
            (All, 35 * 60, ("waits", 0, 10)),
            (All, 99 * 600, ("waits", 0, 10)),
            (All, 100 * 600, ("skips", 0, 10)),
            (All, 5_000 * 600, ("skips", 0, 4_901 * 10)),
        ] {
            assert_eq!(at(missed, "", late_s), expected, "{missed:?} after {late_s} s");
        }
    }

    #[test]
    fn reason_names_the_last_of_several_skipped_due_times() {
        let calendar = Calendar::of("*/10 * * * *", "UTC").unwrap();
        let reason = |minutes| match step(
            &calendar,
            MissedRuns::Skip,
            &progress(""),
            BEGIN_MS + minutes * MINUTE_MS,
        ) {
            Some(Step::Skip { reason, .. }) => reason,
            other => panic!("{other:?}"),
        };
        assert!(reason(5).starts_with("missed: no server led"), "{}", reason(5));
        let last = utc(BEGIN_MS + 30 * MINUTE_MS).unwrap();
        assert!(reason(35).contains(&format!("all due times up to {last}:")), "{}", reason(35));
    }

    #[test]
    fn refused_run_is_tried_until_the_next_one_is_due() {
        for missed in [MissedRuns::Skip, MissedRuns::Once] {
            assert_eq!(at(missed, "the quota is in use", 599), ("runs", 0, 10));
            assert_eq!(at(missed, "the quota is in use", 600), ("skips", 0, 10));
        }
    }

    #[test]
    fn refused_run_stays_due_if_all_runs_take_place() {
        assert_eq!(at(MissedRuns::All, "the quota is in use", 600), ("waits", 0, 10));
        assert_eq!(at(MissedRuns::All, "the quota is in use", 100 * 600), ("skips", 0, 10));
    }

    #[test]
    fn run_on_time_waits_behind_missed_runs_that_have_not_ended() {
        let calendar = Calendar::of("*/10 * * * *", "UTC").unwrap();
        let job = grey_core::JobId(7);
        let waits = |missed, late_ms, unfinished| {
            let due_ms = BEGIN_MS - 10 * MINUTE_MS;
            let outcome = RunOutcome::Submitted(job);
            let runs = vec![grey_core::ScheduledRun { due_ms, wall_ms: due_ms + late_ms, outcome }];
            let progress = ScheduleProgress { runs, unfinished, ..progress("") };
            matches!(step(&calendar, missed, &progress, BEGIN_MS), Some(Step::Run(due)) if due.waits)
        };
        assert!(waits(MissedRuns::All, 9 * MINUTE_MS, vec![job]));
        assert!(!waits(MissedRuns::All, 9 * MINUTE_MS, vec![]));
        assert!(!waits(MissedRuns::All, 1_000, vec![job]));
        assert!(!waits(MissedRuns::Once, 9 * MINUTE_MS, vec![job]));
    }

    #[test]
    fn next_run_is_never_a_skipped_one() {
        let calendar = Calendar::of("*/10 * * * *", "UTC").unwrap();
        for (missed, after_minutes) in [(MissedRuns::Skip, 40), (MissedRuns::Once, 30), (MissedRuns::All, 0)]
        {
            let next_ms = next_run_ms(&calendar, missed, &progress(""), BEGIN_MS + 35 * MINUTE_MS);
            assert_eq!(next_ms, BEGIN_MS + after_minutes * MINUTE_MS, "{missed:?}");
        }
        assert_eq!(next_run_ms(&calendar, MissedRuns::Skip, &progress(""), BEGIN_MS - 1), BEGIN_MS);
    }
}
