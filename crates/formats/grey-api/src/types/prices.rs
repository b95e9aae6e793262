//! Messages about the prices of a cluster.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The prices from a time on, until the next list begins.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PriceList {
    /// The start, in milliseconds since 1970.
    pub from_ms: u64,
    /// The currency, such as `EUR`.
    pub currency: String,
    /// Prices in millionths of the currency, by name: `cpu_hour`, `memory_gib_hour`, `output_gib`,
    /// `reserved_cpu_hour`, `reserved_memory_gib_hour`, `storage_gib_month`, `gpu_hour` and `device_KIND_hour`. A
    /// resource without a price is free.
    pub micros: BTreeMap<String, u64>,
}

impl From<grey_proof::PriceList> for PriceList {
    fn from(list: grey_proof::PriceList) -> PriceList {
        PriceList { from_ms: list.from_ms, currency: list.currency, micros: list.micros }
    }
}

/// The past, present and future prices of a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PriceLists {
    /// Ascending by their start.
    pub lists: Vec<PriceList>,
}

/// New prices. They replace the lists that start at their time or later. Omitted values stay.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PriceChange {
    /// The start, in milliseconds since 1970; by default now. Only the first prices may start in the past.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from_ms: Option<u64>,
    /// The currency: 1 to 16 letters and digits. The first prices need one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub currency: Option<String>,
    /// Prices in millionths of the currency, by their names in a price list. 0 removes a price.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub micros: BTreeMap<String, u64>,
}

/// Reads a price such as `0.04`, in millionths.
///
/// # Errors
/// The form to write instead.
pub fn price_micros(text: &str) -> Result<u64, String> {
    let wrong = || "write a price with up to 6 decimals, such as \"0.04\"".to_owned();
    let (whole, decimals) = text.trim().split_once('.').unwrap_or((text.trim(), ""));
    let digits = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
    if whole.is_empty() || decimals.len() > 6 || !digits(whole) || !digits(decimals) {
        return Err(wrong());
    }
    let whole: u64 = whole.parse().map_err(|_| wrong())?;
    let decimals: u64 = format!("{decimals:0<6}").parse().map_err(|_| wrong())?;
    whole.checked_mul(1_000_000).and_then(|whole| whole.checked_add(decimals)).ok_or_else(wrong)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn price_has_up_to_6_decimals_and_no_sign() {
        for (text, micros) in [("0.04", 40_000), ("2", 2_000_000), ("1.000001", 1_000_001), ("0", 0)] {
            assert_eq!(price_micros(text), Ok(micros), "{text}");
        }
        for wrong in ["", ".5", "-1", "1,5", "0.0000001", "1e3", "99999999999999999999"] {
            assert!(price_micros(wrong).unwrap_err().contains("0.04"), "{wrong}");
        }
    }
}
