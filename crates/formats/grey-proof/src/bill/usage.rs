//! The usage of a tenant: its attempts by outcome, and the amounts that it pays for.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::prices::{Amounts, PriceList, Priced};
use crate::proof::Proof;

/// The resources that an attempt has reserved. The cluster states them; workers do not sign them.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Reservation {
    /// Thousandths of CPU cores.
    pub cpu_millicores: u64,
    /// Memory in bytes.
    pub memory_bytes: u64,
    /// Devices by kind.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub devices: BTreeMap<String, u32>,
    /// The thousandths of its GPU, if it had only a part.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gpu_milli: Option<u16>,
    /// The run time that is free because the cluster has interrupted the attempt, in microseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub free_us: Option<u64>,
}

/// The content that a tenant had stored during a day. The cluster states it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StorageDay {
    /// The tenant's name.
    pub tenant: String,
    /// The last measurement of the day, in milliseconds since 1970.
    pub until_ms: u64,
    /// The stored content times the duration, in MiB seconds.
    pub mib_s: u64,
}

/// The end of an attempt, as it counts in a bill.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ending {
    /// The program ended with status 0.
    Completed,
    /// The task is at fault.
    Failed,
    /// The task was cancelled before the cluster had its result, or the cluster has interrupted the attempt.
    Cancelled,
    /// The cluster is at fault, so the attempt is free.
    Infrastructure,
}

/// The figures of an attempt that its worker signs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AttemptUsage {
    /// How it ended.
    pub ending: Ending,
    /// Its end, in milliseconds since 1970.
    pub completed_at_ms: u64,
    /// Run time in microseconds.
    pub duration_us: u64,
    /// CPU time in microseconds.
    pub cpu_time_us: u64,
    /// Highest memory in bytes.
    pub peak_memory_bytes: u64,
    /// Standard output and output files, in bytes.
    pub output_bytes: u64,
}

impl Ending {
    /// The ending of an outcome's class and exit code. `is_refused` tells that the result came after a cancel.
    pub fn of(outcome: &str, exit_code: Option<i32>, is_refused: bool) -> Ending {
        match (outcome, exit_code) {
            ("infrastructure", _) => Ending::Infrastructure,
            _ if is_refused => Ending::Cancelled,
            ("cancelled" | "interrupted", _) => Ending::Cancelled,
            ("exited", Some(0)) => Ending::Completed,
            _ => Ending::Failed,
        }
    }
}

impl AttemptUsage {
    /// The figures in a proof.
    pub fn of(proof: &Proof) -> AttemptUsage {
        let (claims, result) = (proof.claims(), proof.result());
        let files = result.files.iter().map(|file| file.size_bytes);
        AttemptUsage {
            ending: Ending::of(claims.outcome, claims.exit_code, proof.is_refused()),
            completed_at_ms: claims.completed_at_ms,
            duration_us: claims.duration_us,
            cpu_time_us: claims.cpu_time_us,
            peak_memory_bytes: claims.peak_memory_bytes,
            output_bytes: files.fold(result.stdout_size_bytes, u64::saturating_add),
        }
    }
}

/// Sums over attempts and stored content.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct UsageSum {
    /// Attempts that succeeded.
    pub completed: u64,
    /// Attempts that failed, by their own fault or by the cluster's.
    pub failed: u64,
    /// Attempts that were cancelled or interrupted after their start.
    pub cancelled: u64,
    /// The used and the reserved resources.
    pub amounts: Amounts,
}

impl UsageSum {
    /// Adds an attempt, at the prices of its end.
    pub fn add_attempt(&mut self, usage: &AttemptUsage, reserved: &Reservation, prices: &[PriceList]) {
        match usage.ending {
            Ending::Completed => self.completed += 1,
            Ending::Cancelled => self.cancelled += u64::from(usage.duration_us > 0),
            Ending::Failed | Ending::Infrastructure => self.failed += 1,
        }
        if usage.ending == Ending::Infrastructure {
            return;
        }
        let list = PriceList::in_force(prices, usage.completed_at_ms);
        let billed_us = usage.duration_us.saturating_sub(reserved.free_us.unwrap_or(0));
        let over_time = |amount: u64| u128::from(amount) * u128::from(billed_us);
        let cpu_us = over_time(usage.cpu_time_us).checked_div(usage.duration_us.into());
        self.amounts.add(Priced::Cpu, list, cpu_us.unwrap_or(usage.cpu_time_us.into()));
        self.amounts.add(Priced::Memory, list, over_time(usage.peak_memory_bytes));
        self.amounts.add(Priced::Output, list, usage.output_bytes.into());
        self.amounts.add(Priced::ReservedCpu, list, over_time(reserved.cpu_millicores));
        self.amounts.add(Priced::ReservedMemory, list, over_time(reserved.memory_bytes));
        for (kind, count) in &reserved.devices {
            let part =
                reserved.gpu_milli.filter(|_| kind == "gpu").map(|milli| over_time(milli.into()) / 1_000);
            self.amounts.add(Priced::Device(kind.clone()), list, part.unwrap_or(over_time((*count).into())));
        }
    }

    /// Adds a day of stored content, at the prices of its last measurement.
    pub fn add_storage(&mut self, day: &StorageDay, prices: &[PriceList]) {
        let byte_ms = u128::from(day.mib_s) * (1_000 << 20);
        self.amounts.add(Priced::Storage, PriceList::in_force(prices, day.until_ms), byte_ms);
    }
}
