//! Confirmed time, and everything in the state that depends on the date.

use grey_core::{
    AcceptTime, Answer, Cancel, Command, ConfirmTime, ConfirmedTime, CreateToken, Effect, HistoryRecord,
    ReleaseStorage, Retained, RetentionRow, SetRetention, State, StoredResult, Target, TaskId, Tier,
    TokenRole, TokenRow, Unusable, Uptime, agreed_clock,
};
use grey_proof::Digest;
use proptest::prelude::*;

use crate::identity::{assert_rows_are_all, token};
use crate::support::{TENANT, applied, founded_at_newest, spec, submit};

const HOUR: u64 = 3_600_000;
const DAY: u64 = 24 * HOUR;
const START: u64 = 20_000 * DAY;

fn alone(wall_ms: u64, boot: u64, elapsed_ms: u64) -> ConfirmTime {
    ConfirmTime {
        wall_ms,
        is_agreed: false,
        uptime: Uptime { machine: Some(Digest::ZERO), boot, elapsed_ms },
    }
}

pub(crate) fn agreed(wall_ms: u64) -> ConfirmTime {
    ConfirmTime { is_agreed: true, ..alone(wall_ms, 0, 0) }
}

pub(crate) fn read(state: &mut State, reading: ConfirmTime) {
    applied(state, Command::ConfirmTime(reading)).answer.unwrap();
}

fn unread() -> State {
    let mut state = founded_at_newest().0;
    let times_ms = Retained::ALL.map(|kind| (kind, RetentionRow::default().time_ms(kind))).into();
    applied(&mut state, Command::SetRetention(SetRetention { times_ms })).answer.unwrap();
    state
}

fn cluster() -> State {
    let mut state = unread();
    read(&mut state, agreed(START));
    state
}

fn time_at_start() -> ConfirmedTime {
    static TIME: std::sync::OnceLock<ConfirmedTime> = std::sync::OnceLock::new();
    TIME.get_or_init(|| cluster().confirmed_time().unwrap()).clone()
}

/// Proposes all that has expired by a clock. Returns the time up to which results are released.
fn release(state: &mut State, wall_ms: u64) -> u64 {
    let until_ms = Retained::ALL.map(|kind| (kind, wall_ms - RetentionRow::default().time_ms(kind))).into();
    applied(state, Command::ReleaseStorage(ReleaseStorage { until_ms })).answer.unwrap();
    state.retention().unwrap().released_until_ms(Retained::Results)
}

/// Ends a job by a clock. Returns its task, and the time in its record.
fn end_job(state: &mut State, wall_ms: u64) -> (TaskId, u64) {
    let answer = applied(state, Command::Submit(submit(vec![(spec("a"), 1)]))).answer;
    let Ok(Answer::Submitted { job, tasks, .. }) = answer else { panic!("{answer:?}") };
    let effects =
        applied(state, Command::Cancel(Cancel { tenant: TENANT, target: Target::Job(job), wall_ms })).effects;
    let ended = effects.iter().find_map(|effect| match effect {
        Effect::History(HistoryRecord::Job(_, record)) => Some(record.ended_at_ms),
        _ => None,
    });
    (tasks.first, ended.unwrap())
}

fn has_left_cache(state: &State, (holder, end_ms): (TaskId, u64)) -> bool {
    let stored = StoredResult {
        tenant: "default".into(),
        node: Digest::ZERO,
        certificate: Digest::ZERO,
        certified: None,
        holder,
        holder_ended_at_ms: Some(end_ms),
        origin: holder,
        has_stored_logs: true,
    };
    state.unusable(&stored, Tier::Software) == Some(Unusable::Expired)
}

#[test]
fn majority_needs_two_clocks_and_more_than_half_of_the_servers() {
    assert_eq!(agreed_clock(&[START], 1), None);
    assert_eq!(agreed_clock(&[START, START + HOUR], 3), None);
    assert_eq!(agreed_clock(&[START, START], 4), None);
    assert_eq!(agreed_clock(&[START + DAY, START, START + 9], 3), Some(START));
}

#[test]
fn jump_releases_nothing_until_a_majority_or_an_operator_confirms_it() {
    let jumped = alone(START + 40 * DAY, 0, 8_000);
    let accept = Command::AcceptTime(AcceptTime { wall_ms: jumped.wall_ms, uptime: jumped.uptime });
    for confirmation in [Command::ConfirmTime(agreed(jumped.wall_ms)), accept] {
        let mut state = cluster();
        let job = end_job(&mut state, START);
        read(&mut state, jumped);
        assert_eq!(release(&mut state, jumped.wall_ms), START - 30 * DAY + 8_000);
        assert!(!has_left_cache(&state, job));
        assert_eq!(state.confirmed_time().unwrap().jump_ms(), 40 * DAY - 8_000);
        applied(&mut state, confirmation).answer.unwrap();
        assert_eq!(release(&mut state, jumped.wall_ms), START + 10 * DAY);
        assert!(has_left_cache(&state, job));
        assert_eq!(state.confirmed_time().unwrap().jump_ms(), 0);
    }
}

#[test]
fn first_reading_after_an_upgrade_is_not_believed_either() {
    let mut state = unread();
    release(&mut state, START);
    read(&mut state, alone(START + 40 * DAY, 0, 99 * DAY));
    assert_eq!(release(&mut state, START + 40 * DAY), START - 30 * DAY);
}

#[test]
fn job_that_ends_by_a_clock_that_is_behind_stays() {
    let mut state = cluster();
    read(&mut state, agreed(START - 40 * DAY));
    let job = end_job(&mut state, START - 40 * DAY);
    read(&mut state, agreed(START + HOUR));
    assert!(release(&mut state, START + HOUR) < job.1);
}

#[test]
fn release_in_the_future_is_revoked_and_the_cache_still_avoids_what_it_removed() {
    let mut state = unread();
    let removed = end_job(&mut state, START);
    assert_eq!(release(&mut state, START + 40 * DAY), START + 10 * DAY);
    read(&mut state, alone(START + HOUR, 0, 0));
    assert_eq!(release(&mut state, START + HOUR), START + HOUR - 30 * DAY);
    let new = end_job(&mut state, START + HOUR);
    assert_eq!([removed, new].map(|job| has_left_cache(&state, job)), [true, false]);
    assert_rows_are_all(&state);
}

#[test]
fn token_stays_until_its_expiry_is_confirmed() {
    let mut state = cluster();
    let create = |state: &mut State, seed, created_wall_ms| {
        let token = TokenRow {
            created_wall_ms,
            expires_wall_ms: created_wall_ms + DAY,
            ..token(seed, TokenRole::Viewer)
        };
        applied(state, Command::CreateToken(CreateToken::new(token))).answer.unwrap();
        state.tokens().filter(|row| row.created_wall_ms == START).count()
    };
    create(&mut state, 1, START);
    read(&mut state, alone(START + 40 * DAY, 0, 8_000));
    assert_eq!(create(&mut state, 2, START + 40 * DAY), 1);
    read(&mut state, agreed(START + 40 * DAY));
    assert_eq!(create(&mut state, 3, START + 40 * DAY), 0);
}

#[test]
fn laptop_counts_its_uptime_for_years_and_reports_no_jump() {
    let mut time = time_at_start();
    for day in 1..=2_000 {
        time = time.after(&alone(START + day * DAY, day, 12 * HOUR));
        let kept_days = (time.date_ms() - time.ago(30 * DAY)).div_ceil(DAY);
        assert!(day < 100 || (60..=75).contains(&kept_days), "{kept_days} on day {day}");
        assert!(time.jump_ms() == 0 && time.date_ms() - time.confirmed_ms() <= 75 * DAY);
    }
}

#[test]
fn steady_clock_needs_one_entry_an_hour() {
    let is_due = |later_ms, elapsed_ms| time_at_start().is_due(&alone(START + later_ms, 0, elapsed_ms));
    assert_eq!([is_due(HOUR - 1, HOUR - 1), is_due(HOUR, HOUR), is_due(HOUR / 2, 1)], [false, true, true]);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    /// The clock shows anything, and the machine boots again at any time.
    #[test]
    fn nothing_is_older_than_the_time_that_really_passed(
        steps in prop::collection::vec((0..DAY, -3..8_i64, any::<bool>()), 1..200),
    ) {
        let (mut time, mut ends) = (time_at_start(), Vec::new());
        let (mut real_ms, mut wall_ms, mut boot, mut uptime_ms) = (0, START, 0, 0);
        for (passed_ms, jump, boots) in steps {
            ends.push((real_ms, time.date_ms()));
            real_ms += passed_ms;
            wall_ms = (wall_ms + passed_ms).saturating_add_signed(jump * 10 * DAY as i64);
            (boot, uptime_ms) = if boots { (boot + 1, passed_ms / 2) } else { (boot, uptime_ms + passed_ms) };
            time = time.after(&alone(wall_ms, boot, uptime_ms));
            for (then_ms, stamp_ms) in &ends {
                let age_ms = real_ms - then_ms;
                prop_assert!(time.ago(age_ms + age_ms / 10_000 + 1) < *stamp_ms);
            }
        }
    }
}
