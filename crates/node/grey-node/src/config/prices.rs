//! The first prices of a cluster.

use grey_api::price_micros;
use grey_core::{is_currency, limits};
use grey_document::Section;
use grey_proof::{PriceList, Priced};

/// The list of `[server.prices]`. It starts in 1970, so that usage from before has a cost, too.
pub(super) fn prices(mut section: Section<'_>) -> Option<PriceList> {
    if !section.exists() {
        return None;
    }
    let currency = section.required("currency", "\"EUR\"", currency).unwrap_or_default();
    let devices = section.keys().into_iter().filter(|key| key.starts_with("device_"));
    let mut list = PriceList { currency, ..PriceList::default() };
    for name in Priced::NAMES.into_iter().chain(devices) {
        let Ok(priced) = name.parse::<Priced>() else { continue };
        let micros = section.decimal(name, price).filter(|micros| *micros > 0);
        list.micros.extend(micros.map(|micros| (priced.to_string(), micros)));
    }
    section.end();
    Some(list)
}

fn price(text: &str) -> Result<u64, String> {
    let micros = Some(price_micros(text)?).filter(|micros| *micros <= limits::PRICE_MICROS);
    micros.ok_or_else(|| format!("a price is at most {}", limits::PRICE_MICROS / 1_000_000))
}

fn currency(text: &str) -> Result<String, String> {
    let wrong = || "write a name of 1 to 16 letters and digits, such as \"EUR\"".to_owned();
    is_currency(text).then(|| text.to_owned()).ok_or_else(wrong)
}
