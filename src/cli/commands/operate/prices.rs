//! `grey cluster prices`.

use grey_api::{Client, PriceChange, PriceList, calls, price_micros};
use grey_client::clock::{minute, time_ms};
use grey_client::error::Error;
use grey_client::harmless;
use grey_proof::Priced;

use crate::cli::output::{Output, table};

pub const PRICES_HELP: &str = "\
Examples:
  grey cluster prices
  grey cluster prices currency=EUR cpu_hour=0.04 gpu_hour=2
  grey cluster prices --from 2031-01-01 storage_gib_month=0.02 output_gib=0

Prices of use: cpu_hour, memory_gib_hour and output_gib. Prices of what a tenant holds: reserved_cpu_hour,
reserved_memory_gib_hour, gpu_hour, device_KIND_hour and storage_gib_month.";

/// Arguments of `grey cluster prices`.
#[derive(clap::Args)]
pub struct PriceArguments {
    /// New prices, or the currency. Prices that you leave out are unchanged, and 0 removes a price
    #[arg(value_parser = setting, value_name = "NAME=PRICE")]
    settings: Vec<Setting>,
    /// When the prices take effect: a date or a time in UTC. Only the first prices may start in the past [default: now]
    #[arg(long, value_parser = time_ms, value_name = "TIME", requires = "settings")]
    from: Option<u64>,
}

#[derive(Debug, Clone)]
enum Setting {
    Currency(String),
    Price(Priced, u64),
}

fn setting(text: &str) -> Result<Setting, String> {
    match text.split_once('=').ok_or("write NAME=PRICE, such as cpu_hour=0.04")? {
        ("currency", currency) => Ok(Setting::Currency(currency.to_owned())),
        (name, price) => {
            let priced = name.parse::<Priced>().map_err(|error| harmless(&error.to_string()))?;
            Ok(Setting::Price(priced, price_micros(price)?))
        }
    }
}

/// A price with as many decimals as it needs.
fn price(micros: u64) -> String {
    let text = format!("{}.{:06}", micros / 1_000_000, micros % 1_000_000);
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

/// Price lists as a table.
pub fn shown(lists: &[PriceList]) -> String {
    let row = |list: &PriceList| {
        let from = if list.from_ms == 0 { "the start".to_owned() } else { minute(list.from_ms) };
        let prices =
            list.micros.iter().map(|(name, micros)| format!("{}={}", harmless(name), price(*micros)));
        vec![from, harmless(&list.currency), prices.collect::<Vec<_>>().join(" ")]
    };
    table(&["FROM (UTC)", "CURRENCY", "PRICES"], &lists.iter().map(row).collect::<Vec<_>>())
}

/// Runs `grey cluster prices`.
pub async fn prices(client: &Client, arguments: &PriceArguments, output: &Output) -> Result<(), Error> {
    let mut change = PriceChange { from_ms: arguments.from, ..PriceChange::default() };
    for setting in &arguments.settings {
        match setting {
            Setting::Currency(currency) => change.currency = Some(currency.clone()),
            Setting::Price(priced, micros) => drop(change.micros.insert(priced.to_string(), *micros)),
        }
    }
    let now = match arguments.settings.as_slice() {
        [] => client.call(calls::get_prices()).await?,
        _ => client.call(calls::set_prices(&change)).await?,
    };
    output.result(&now, || match now.lists.as_slice() {
        [] => "the cluster has no prices\n".to_owned(),
        lists => shown(lists),
    })
}
