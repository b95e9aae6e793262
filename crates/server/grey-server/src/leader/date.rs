//! The leader keeps the confirmed time current, and rewinds schedules after a clock was ahead.

use std::sync::Weak;
use std::time::{Duration, Instant};

use grey_api::Problem;
use grey_api::health::Condition;
use grey_core::{Command, ConfirmedTime, MAX_CLOCK_SKEW_MS, RewindSchedule, TenantId};
use grey_node::clock::{reading, roughly, set_steady, wall_ms};
use grey_replica::Replica;
use grey_request::Calendar;

use crate::node::{LiveState, Node, StoredWork};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The longest time between 2 searches for schedules that are ahead. A short jump can pass between 2 checks.
const REWIND_INTERVAL: Duration = Duration::from_secs(3_600);
/// Shorter jumps ahead delay retention too little to tell the operator.
const MIN_REPORTED_JUMP_MS: u64 = 24 * 3_600_000;
/// Schedules that are read at once.
const PAGE: usize = 1_024;

/// Runs until the node ends.
pub async fn confirm_time(node: Weak<Node>) {
    let Some((mut membership, mut role)) =
        node.upgrade().map(|node| (node.live.membership.clone(), node.live.role.clone()))
    else {
        return;
    };
    let (mut rewound_at, mut last_date_ms) = (None::<Instant>, 0);
    while let Some(node) = node.upgrade() {
        let time = if node.live.leads() { confirmed(&node.stored).await } else { None };
        set_steady(Some(reading()).filter(|reading| {
            let now = time.as_ref().map(|time| time.after(reading));
            now.is_some_and(|now| {
                now.jump_ms().max(now.date_ms().abs_diff(reading.wall_ms)) <= MAX_CLOCK_SKEW_MS
            })
        }));
        // On a laptop, a virtual machine's clock jumps after every sleep.
        let step = time.as_ref().filter(|_| !node.live.is_local).and_then(|time| step(time, wall_ms()));
        node.monitoring.troubles.set(Condition::ClockStep, step);
        let date_ms = time.as_ref().map_or(0, ConfirmedTime::date_ms);
        let went_back = date_ms < core::mem::replace(&mut last_date_ms, date_ms);
        rewound_at.take_if(|at| went_back || at.elapsed() >= REWIND_INTERVAL);
        if time.is_some() && rewound_at.is_none() {
            rewound_at = rewind_schedules(&node.live, date_ms).await.ok().map(|()| Instant::now());
        }
        drop(node);
        // A new leader and a new feature level need a reading before the next job ends.
        tokio::select! {
            () = grey_node::rest::pause(CHECK_INTERVAL) => {}
            Ok(()) = membership.changed(), if time.is_none() => {}
            Ok(()) = role.changed() => {}
        }
    }
}

/// The confirmed time, after a new reading if one is due.
async fn confirmed(stored: &StoredWork) -> Option<ConfirmedTime> {
    let (applied, reading) = (&stored.retention.applied, reading());
    if applied.view().time.as_ref()?.is_due(&reading) {
        stored.live.control.propose(Command::ConfirmTime(reading)).await.ok()?;
    }
    applied.view().time.clone()
}

fn step(time: &ConfirmedTime, now_ms: u64) -> Option<String> {
    let (behind_ms, ahead_ms) = (time.confirmed_ms().saturating_sub(now_ms), time.jump_ms());
    // The clocks of 2 leaders can both agree with a third one.
    if behind_ms > 2 * MAX_CLOCK_SKEW_MS {
        return Some(format!(
            "its clock is {} behind a date that the cluster has confirmed",
            roughly(behind_ms)
        ));
    }
    (ahead_ms >= MIN_REPORTED_JUMP_MS)
        .then(|| format!("its clock has jumped {} ahead, which retention does not count", roughly(ahead_ms)))
}

async fn rewind_schedules(live: &LiveState, date_ms: u64) -> Result<(), Problem> {
    let mut next = Some((TenantId(0), String::new()));
    while let Some(from) = next {
        let read = move |replica: &Replica| {
            let state = replica.state();
            let mut rows = state.schedules_from(from);
            let ahead = rows
                .by_ref()
                .take(PAGE)
                .filter(|(_, schedule, progress)| state.is_ahead_of_date(schedule, progress));
            let ahead: Vec<_> = ahead
                .map(|(key, schedule, progress)| (key.clone(), schedule.clone(), progress.next_due_ms))
                .collect();
            (ahead, rows.next().map(|(key, ..)| key.clone()))
        };
        let (ahead, rest) = live.control.read_local(read).await?;
        next = rest;
        for ((tenant, name), schedule, expected_ms) in ahead {
            let calendar = Calendar::of(&schedule.definition.cron, &schedule.definition.zone).ok();
            let next_ms = calendar.and_then(|calendar| calendar.next_after(date_ms.max(wall_ms())));
            let Some(next_ms) = next_ms.filter(|next_ms| *next_ms < expected_ms) else { continue };
            tracing::warn!(
                schedule = name,
                "a clock was ahead; the schedule continues from the present date"
            );
            live.control
                .propose(Command::RewindSchedule(RewindSchedule { tenant, name, expected_ms, next_ms }))
                .await?;
        }
    }
    Ok(())
}
