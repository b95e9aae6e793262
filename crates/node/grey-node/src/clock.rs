//! The date. It provides data, never deadlines.
//!
//! A server whose machine is far from the majority of servers uses their time, so that its tokens, certificates and
//! schedules stay right. A worker does the same with the leader's time. Like the clock itself, this correction belongs to
//! the whole process.

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use grey_core::{ConfirmTime, MAX_CLOCK_SKEW_MS, Uptime};
use grey_proof::Digest;
use parking_lot::Mutex;
use rustix::time::{ClockId, clock_gettime};

/// The date of this machine's boot by the last majority of clocks; 0 if there was none.
static AGREED_BOOT_MS: AtomicU64 = AtomicU64::new(0);
/// The same by the clock of a leader that has not seen it jump.
static STEADY_BOOT_MS: AtomicU64 = AtomicU64::new(0);
static OFFSETS_MS: Mutex<BTreeMap<u64, i64>> = Mutex::new(BTreeMap::new());
static MACHINE: OnceLock<Digest> = OnceLock::new();

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// The machine's own clock, in milliseconds since 1970; 0 for an earlier one.
pub fn machine_ms() -> u64 {
    millis(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default())
}

/// Milliseconds since the boot, including sleep.
pub fn uptime_ms() -> u64 {
    millis(Duration::try_from(clock_gettime(ClockId::Boottime)).unwrap_or_default())
}

/// Milliseconds since 1970.
pub fn wall_ms() -> u64 {
    agreed_ms().unwrap_or_else(machine_ms)
}

/// The time of the majority. It follows the uptime, so a jump of this machine's clock never gets through.
pub fn agreed_ms() -> Option<u64> {
    let boot_ms = Some(AGREED_BOOT_MS.load(Ordering::Relaxed)).filter(|boot_ms| *boot_ms > 0)?;
    let (agreed_ms, own_ms) = (boot_ms.saturating_add(uptime_ms()), machine_ms());
    Some(if own_ms.abs_diff(agreed_ms) > MAX_CLOCK_SKEW_MS { agreed_ms } else { own_ms })
}

/// Sets the time that a majority, or a worker's leader, had at an uptime. With `None`, the machine's clock counts.
pub fn set_agreed(agreed_ms: Option<u64>, at_uptime_ms: u64) {
    AGREED_BOOT_MS.store(agreed_ms.unwrap_or(0).saturating_sub(at_uptime_ms), Ordering::Relaxed);
}

/// Notes the leader's last reading, unless its clock has jumped.
pub fn set_steady(reading: Option<ConfirmTime>) {
    let boot_ms = reading.map_or(0, |reading| reading.wall_ms.saturating_sub(reading.uptime.elapsed_ms));
    STEADY_BOOT_MS.store(boot_ms, Ordering::Relaxed);
}

/// The time that workers take over. A single server must not pass a jump of its clock on to them.
pub fn for_workers_ms() -> Option<u64> {
    let boot_ms = STEADY_BOOT_MS.load(Ordering::Relaxed);
    agreed_ms().or_else(|| (boot_ms > 0).then(|| boot_ms.saturating_add(uptime_ms())))
}

/// The difference between this machine's clock and the cluster's time, if it is too large.
pub fn skew(cluster_ms: u64) -> Option<String> {
    let own_ms = machine_ms();
    let (offset_ms, side) =
        (own_ms.abs_diff(cluster_ms), if own_ms > cluster_ms { "ahead of" } else { "behind" });
    (offset_ms > MAX_CLOCK_SKEW_MS)
        .then(|| format!("its clock is {} {side} the cluster's", roughly(offset_ms)))
}

/// The milliseconds by which the machine of each server that answers is ahead of [`wall_ms`], by the server's number.
pub fn offsets_ms() -> BTreeMap<u64, i64> {
    OFFSETS_MS.lock().clone()
}

pub fn set_offsets(offsets_ms: BTreeMap<u64, i64>) {
    *OFFSETS_MS.lock() = offsets_ms;
}

/// Lets the time from a boot to the start of this process count, which is most of it for a local cluster. Servers must
/// not do that: their machines may be copies of one image.
pub fn stay_on_machine(host_name: &str) {
    if let Some(id) = std::fs::read("/etc/machine-id").ok().filter(|id| !id.trim_ascii().is_empty()) {
        MACHINE.get_or_init(|| Digest::of(&[&id, host_name.as_bytes()].concat()));
    }
}

/// The clocks of this moment.
pub fn reading() -> ConfirmTime {
    static BOOT: OnceLock<(u64, bool)> = OnceLock::new();
    let (boot, is_of_kernel) = *BOOT.get_or_init(|| match std::fs::read("/proc/sys/kernel/random/boot_id") {
        Ok(id) => (Digest::of(&id).0.first_chunk().copied().map_or(0, u64::from_le_bytes), true),
        // Only the time within this process counts then.
        Err(_) => (machine_ms(), false),
    });
    let (machine, agreed_ms) = (MACHINE.get().copied().filter(|_| is_of_kernel), agreed_ms());
    let uptime = Uptime { machine, boot, elapsed_ms: uptime_ms() };
    ConfirmTime { wall_ms: agreed_ms.unwrap_or_else(machine_ms), is_agreed: agreed_ms.is_some(), uptime }
}

/// A date in milliseconds since 1970, for comparisons with the times of files.
pub fn system_time(wall_ms: u64) -> SystemTime {
    UNIX_EPOCH + Duration::from_millis(wall_ms)
}

/// A difference between clocks, rounded for people.
pub fn roughly(time_ms: u64) -> String {
    let units = [(86_400_000, "days"), (3_600_000, "hours"), (60_000, "minutes")];
    let (unit_ms, name) =
        units.into_iter().find(|(unit_ms, _)| time_ms >= unit_ms * 3 / 2).unwrap_or((1_000, "s"));
    format!("{} {name}", time_ms.saturating_add(unit_ms / 2) / unit_ms)
}
