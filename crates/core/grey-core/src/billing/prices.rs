//! Price lists. A list never starts in the past, so the cost of past usage never changes.

use grey_proof::{PriceList, Priced, utc};
use serde::{Deserialize, Serialize};

use crate::audit::{Audited, Description};
use crate::model::{Answer, Rejection, limits};
use crate::state::{State, Stop, Transaction, refuse};
use crate::table::{KeyedTable, numbered_keys};

/// Price lists by their start.
pub(crate) type PriceLists = KeyedTable<PriceStart, PriceList>;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PriceStart(u64);

numbered_keys!(PriceStart(u64));

/// Adds a price list. It replaces the lists that start at its time or later.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetPrices {
    pub list: PriceList,
    /// Wall clock of the receiving server, milliseconds since 1970.
    pub wall_ms: u64,
}

impl Audited for SetPrices {
    fn describe(&self, _: &Transaction<'_>) -> Description {
        let PriceList { from_ms, currency, micros } = &self.list;
        let described = Description::of_cluster("cluster.prices")
            .with("from", utc(*from_ms).unwrap_or_default())
            .with("currency", currency);
        micros.iter().fold(described, |described, (name, micros)| {
            described.with(name, format_args!("{}.{:06}", micros / 1_000_000, micros % 1_000_000))
        })
    }
}

/// Whether a text can name a currency.
pub fn is_currency(text: &str) -> bool {
    (1..=limits::CURRENCY_BYTES).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric())
}

fn check(list: &PriceList) -> Result<(), Stop> {
    if !is_currency(&list.currency) {
        let problem = "is empty, too long, or has characters other than letters and digits";
        return refuse("currency", problem, limits::CURRENCY_BYTES as u64);
    }
    if utc(list.from_ms).is_none() {
        return refuse("from_ms", "is too late", 0);
    }
    if list.micros.len() > limits::PRICES {
        return refuse("micros", "has too many prices", limits::PRICES as u64);
    }
    for (name, micros) in &list.micros {
        if !name.parse::<Priced>().is_ok_and(|priced| priced.to_string() == *name) {
            return refuse("micros", "has an unknown name", 0);
        }
        if *micros > limits::PRICE_MICROS {
            return refuse(name, "is too large", limits::PRICE_MICROS);
        }
    }
    Ok(())
}

impl State {
    /// All price lists, ascending by their start.
    pub fn price_lists(&self) -> impl Iterator<Item = &PriceList> {
        self.prices.values()
    }

    /// The prices at a time of the wall clock.
    pub fn prices_at(&self, wall_ms: u64) -> Option<&PriceList> {
        self.price_lists().take_while(|list| list.from_ms <= wall_ms).last()
    }
}

impl Transaction<'_> {
    pub(crate) fn set_prices(&mut self, body: SetPrices) -> Result<Answer, Stop> {
        let (base, start) = (self.rows.base, PriceStart(body.list.from_ms));
        check(&body.list)?;
        // Usage that had no price so far may get one.
        if start.0 < body.wall_ms && base.prices_at(body.wall_ms).is_some() {
            let (field, limit) = ("from_ms".to_owned(), body.wall_ms);
            let problem = "is in the past, and the prices of past usage cannot change".to_owned();
            return Err(Rejection::OutOfBounds { field, problem, limit }.into());
        }
        let (kept, replaced): (Vec<_>, Vec<_>) = base.prices.iter().partition(|(other, _)| **other < start);
        if kept.len() >= limits::PRICE_LISTS {
            return refuse("price lists", "are too many", limits::PRICE_LISTS as u64);
        }
        self.measure_storage(body.wall_ms);
        replaced.into_iter().for_each(|(other, _)| self.rows.prices.remove(other));
        self.rows.prices.insert(start, body.list);
        Ok(Answer::Identity)
    }
}
