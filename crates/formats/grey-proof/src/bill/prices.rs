//! Prices, the amounts that they apply to, and the cost. Servers and verifiers compute it with this code.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

const HOUR_US: u128 = 3_600_000_000;
/// The mean length of a month.
const MONTH_MS: u128 = 730 * 3_600_000;
const GIB: u128 = 1 << 30;
/// The parts of a millionth in which costs are added, so that a sum is rounded once.
const PARTS: u128 = 1_000;
/// The longest name of a kind of device, in bytes.
const MAX_KIND_BYTES: usize = 32;

/// A resource that can have a price. Each variant states the unit in which its amount is counted.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Priced {
    /// CPU time that was used, in microseconds.
    Cpu,
    /// Peak memory times duration, in byte microseconds.
    Memory,
    /// Standard output and output files, in bytes.
    Output,
    /// Reserved CPUs times duration, in millicore microseconds.
    ReservedCpu,
    /// Reserved memory times duration, in byte microseconds.
    ReservedMemory,
    /// Stored content times duration, in byte milliseconds.
    Storage,
    /// Devices of a kind times duration, in microseconds.
    Device(String),
}

impl Priced {
    /// The names of all prices but those of other devices than GPUs.
    pub const NAMES: [&'static str; 7] = [
        "cpu_hour",
        "memory_gib_hour",
        "output_gib",
        "reserved_cpu_hour",
        "reserved_memory_gib_hour",
        "storage_gib_month",
        "gpu_hour",
    ];

    /// The amount that costs the price.
    fn unit(&self) -> u128 {
        match self {
            Priced::Cpu | Priced::Device(_) => HOUR_US,
            Priced::Memory | Priced::ReservedMemory => GIB * HOUR_US,
            Priced::Output => GIB,
            Priced::ReservedCpu => 1_000 * HOUR_US,
            Priced::Storage => GIB * MONTH_MS,
        }
    }
}

/// Writes the name of the price.
impl fmt::Display for Priced {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [cpu, memory, output, reserved_cpu, reserved_memory, storage, gpu] = Priced::NAMES;
        formatter.write_str(match self {
            Priced::Cpu => cpu,
            Priced::Memory => memory,
            Priced::Output => output,
            Priced::ReservedCpu => reserved_cpu,
            Priced::ReservedMemory => reserved_memory,
            Priced::Storage => storage,
            Priced::Device(kind) if kind == "gpu" => gpu,
            Priced::Device(kind) => return write!(formatter, "device_{kind}_hour"),
        })
    }
}

/// A text that names no price.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not the name of a price; use {names}, or device_KIND_hour", names = Priced::NAMES.join(", "))]
pub struct UnknownPrice(String);

impl FromStr for Priced {
    type Err = UnknownPrice;

    fn from_str(name: &str) -> Result<Priced, UnknownPrice> {
        let is_kind = |kind: &&str| {
            let is_plain = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_');
            (1..=MAX_KIND_BYTES).contains(&kind.len()) && kind.bytes().all(is_plain)
        };
        let kind = name.strip_prefix("device_").and_then(|rest| rest.strip_suffix("_hour")).filter(is_kind);
        let device = Priced::Device(kind.unwrap_or("gpu").to_owned());
        if kind.is_some() {
            return Ok(device);
        }
        use Priced::{Cpu, Memory, Output, ReservedCpu, ReservedMemory, Storage};
        let mut all = [Cpu, Memory, Output, ReservedCpu, ReservedMemory, Storage, device].into_iter();
        all.find(|priced| priced.to_string() == name)
            .ok_or_else(|| UnknownPrice(name.chars().take(64).collect()))
    }
}

/// The prices from a time on, until the next list begins.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PriceList {
    /// The start, in milliseconds since 1970.
    pub from_ms: u64,
    /// The currency, such as `EUR`.
    pub currency: String,
    /// Prices by the names of [`Priced`], in millionths of the currency. A resource without a price is free.
    pub micros: BTreeMap<String, u64>,
}

impl PriceList {
    /// The price of a resource, in millionths of the currency.
    pub fn of(&self, priced: &Priced) -> u64 {
        self.micros.get(&priced.to_string()).copied().unwrap_or(0)
    }

    /// The position of the list that is in force at a time, among lists that ascend by their start.
    pub fn in_force(lists: &[PriceList], time_ms: u64) -> Option<usize> {
        lists.partition_point(|list| list.from_ms <= time_ms).checked_sub(1)
    }

    /// The currency of all lists. `None` if there is no list, or if the currency changes.
    pub fn common_currency(lists: &[PriceList]) -> Option<&str> {
        let first = lists.first()?;
        lists.iter().all(|list| list.currency == first.currency).then_some(&first.currency)
    }
}

/// Sums of used resources, by the price list that was in force.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Amounts(BTreeMap<(Priced, Option<usize>), u128>);

impl Amounts {
    /// Adds an amount. `list` is the result of [`PriceList::in_force`].
    pub fn add(&mut self, priced: Priced, list: Option<usize>, amount: u128) {
        if amount > 0 {
            let sum = self.0.entry((priced, list)).or_default();
            *sum = sum.saturating_add(amount);
        }
    }

    /// The amount of each resource under all lists.
    pub fn totals(&self) -> BTreeMap<&Priced, u128> {
        let mut totals: BTreeMap<&Priced, u128> = BTreeMap::new();
        for ((priced, _), amount) in &self.0 {
            let total = totals.entry(priced).or_default();
            *total = total.saturating_add(*amount);
        }
        totals
    }

    /// The cost in millionths of the currency. `None` unless the lists have 1 currency.
    pub fn cost_micros(&self, lists: &[PriceList]) -> Option<u64> {
        PriceList::common_currency(lists)?;
        let parts = self.0.iter().filter_map(|((priced, list), amount)| {
            let (price, unit) = (u128::from(lists.get((*list)?)?.of(priced)) * PARTS, priced.unit());
            // Whole units come first, so that no real amount overflows.
            Some(
                (amount / unit)
                    .saturating_mul(price)
                    .saturating_add((amount % unit).saturating_mul(price) / unit),
            )
        });
        Some(u64::try_from(parts.fold(PARTS / 2, u128::saturating_add) / PARTS).unwrap_or(u64::MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(from_ms: u64, prices: &[(&str, u64)]) -> PriceList {
        let micros = prices.iter().map(|(name, micros)| ((*name).to_owned(), *micros)).collect();
        PriceList { from_ms, currency: "EUR".to_owned(), micros }
    }

    fn cost(lists: &[PriceList], used: &[(Priced, u64, u128)]) -> Option<u64> {
        let mut amounts = Amounts::default();
        for (priced, time_ms, amount) in used {
            amounts.add(priced.clone(), PriceList::in_force(lists, *time_ms), *amount);
        }
        amounts.cost_micros(lists)
    }

    #[test]
    fn each_name_is_read_as_it_is_written() {
        for name in Priced::NAMES.into_iter().chain(["device_tpu_v5_hour"]) {
            assert_eq!(name.parse::<Priced>().unwrap().to_string(), name);
        }
        assert_eq!("device_gpu_hour".parse::<Priced>().unwrap().to_string(), "gpu_hour");
        for wrong in ["", "cpus_hour", "device__hour", "device_A_hour"] {
            assert!(wrong.parse::<Priced>().unwrap_err().to_string().contains("device_KIND_hour"));
        }
    }

    #[test]
    fn one_unit_of_each_resource_costs_its_price() {
        let units =
            [HOUR_US, GIB * HOUR_US, GIB, 1_000 * HOUR_US, GIB * HOUR_US, GIB * 730 * 3_600_000, HOUR_US];
        for (name, unit) in Priced::NAMES.into_iter().zip(units) {
            let used = [(name.parse().unwrap(), 0, unit * 5 / 2)];
            assert_eq!(cost(&[list(0, &[(name, 40_000)])], &used), Some(100_000), "{name}");
        }
    }

    #[test]
    fn usage_costs_the_price_of_its_time() {
        let mut lists = [list(10, &[("cpu_hour", 1)]), list(20, &[("cpu_hour", 100)])];
        let used = [9, 10, 19, 20].map(|time_ms| (Priced::Cpu, time_ms, HOUR_US));
        assert_eq!(cost(&lists, &used), Some(102));
        lists[1].currency = "USD".to_owned();
        assert_eq!([cost(&lists, &used), cost(&[], &used)], [None, None]);
    }

    #[test]
    fn cost_is_rounded_once_and_saturates() {
        let lists = [list(0, &[("cpu_hour", 40_000), ("memory_gib_hour", 5_000)])];
        let small = [(Priced::Cpu, 0, HOUR_US / 100_000), (Priced::Memory, 0, GIB * HOUR_US / 12_500)];
        assert_eq!([cost(&lists, &small[..1]), cost(&lists, &small)], [Some(0), Some(1)]);
        let pib_month = (Priced::Memory, 0, (GIB << 20) * HOUR_US * 730);
        assert_eq!(cost(&lists, &[pib_month]), Some((5_000 * 730) << 20));
        assert_eq!(cost(&lists, &[(Priced::Cpu, 0, u128::MAX)]), Some(u64::MAX));
    }
}
