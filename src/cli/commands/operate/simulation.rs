//! `grey whatif`: simulates the next attempts with other weights or workers.

use std::collections::BTreeMap;

use grey_api::{Outlook, Preemption, TenantWhatIf, WhatIf, WhatIfRequest, calls};
use grey_client::connection::session::{Target, connect};
use grey_client::error::Error;
use grey_client::system::block_on;
use grey_client::{Reporter, harmless, units};

use crate::cli::output::{Output, table};

const EXAMPLES: &str = "\
Examples:
  grey whatif --weight team-a=2000                  if team-a had the weight 2000
  grey whatif --more worker1=3 --over 8h            with 3 more workers like worker1
  grey whatif --without worker2
  grey whatif --preemption on

The cluster simulates its planner on a copy of the current state, and changes nothing. Each task takes the mean duration
of its job's earlier tasks, or 1 s.";

/// Arguments of `grey whatif`.
#[derive(clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct SimulationArguments {
    /// Try this weight for a tenant, in thousandths; may be repeated
    #[arg(long = "weight", value_delimiter = ',', value_parser = counted, value_name = "TENANT=THOUSANDTHS")]
    weights: Vec<(String, u32)>,
    /// Try adding workers like an existing one; may be repeated
    #[arg(long = "more", value_delimiter = ',', value_parser = counted, value_name = "WORKER=COUNT")]
    more: Vec<(String, u32)>,
    /// Try giving this worker no more tasks; may be repeated
    #[arg(long = "without", value_delimiter = ',', value_name = "WORKER")]
    without: Vec<String>,
    /// Try turning preemption on or off
    #[arg(long, value_parser = ["on", "off"], value_name = "SETTING")]
    preemption: Option<String>,
    /// The time to simulate, up to 7d
    #[arg(long, value_parser = units::duration_ms, default_value = "1h", value_name = "TIME")]
    over: u64,
}

fn counted(text: &str) -> Result<(String, u32), String> {
    let parts =
        text.rsplit_once('=').and_then(|(name, count)| Some((name.trim(), count.trim().parse().ok()?)));
    let (name, count) = parts.ok_or_else(|| format!("`{}` is not NAME=NUMBER", harmless(text)))?;
    Ok((name.to_owned(), count))
}

fn time(ms: Option<u64>) -> String {
    ms.map_or_else(|| "-".to_owned(), |ms| units::shown_time(ms.saturating_mul(1_000)))
}

fn shown(result: &WhatIf) -> String {
    let pair = |tenant: &TenantWhatIf, of: fn(&Outlook) -> String| {
        let (now, then) = (of(&tenant.now), of(&tenant.then));
        if now == then { now } else { format!("{now} -> {then}") }
    };
    let has_victims =
        result.tenants.iter().any(|tenant| tenant.now.preempted.or(tenant.then.preempted).is_some());
    let row = |tenant: &TenantWhatIf| {
        let mut cells = vec![
            harmless(&tenant.name),
            pair(tenant, |outlook| outlook.started.to_string()),
            pair(tenant, |outlook| time(outlook.mean_wait_ms)),
            pair(tenant, |outlook| time(outlook.last_start_ms)),
            pair(tenant, |outlook| outlook.waiting.to_string()),
        ];
        cells.extend(has_victims.then(|| pair(tenant, |outlook| outlook.preempted.unwrap_or(0).to_string())));
        cells
    };
    let rows: Vec<Vec<String>> = result.tenants.iter().map(row).collect();
    let mut headings = vec!["TENANT", "STARTS", "MEAN WAIT", "LAST START", "STILL WAITING"];
    headings.extend(has_victims.then_some("PREEMPTED"));
    table(&headings, &rows)
}

/// Runs `grey whatif`.
pub fn simulate(arguments: &SimulationArguments, target: &Target, output: &Output) -> Result<u8, Error> {
    let mut more_workers = BTreeMap::<String, u32>::new();
    for (worker, count) in &arguments.more {
        let sum = more_workers.entry(worker.clone()).or_default();
        *sum = sum.saturating_add(*count);
    }
    let request = WhatIfRequest {
        weights: arguments.weights.iter().cloned().collect::<BTreeMap<_, _>>(),
        more_workers,
        without_workers: arguments.without.clone(),
        preemption: arguments
            .preemption
            .as_ref()
            .map(|setting| Preemption { on: setting == "on", ..Preemption::default() }),
        over_ms: Some(arguments.over),
    };
    block_on(async {
        let client = connect(target, output).await?;
        let result = client.call(calls::simulate_changes(&request)).await?;
        if result.is_cut {
            let covered = units::shown_time(result.over_ms.saturating_mul(1_000));
            output.note(&format!(
                "there are too many tasks to simulate the whole time; the figures are of its first {covered}"
            ));
        }
        if result.tenants.is_empty() {
            output.note("no task waits, so the change would affect no start");
        }
        output.result(&result, || shown(&result))?;
        Ok(0)
    })
}
