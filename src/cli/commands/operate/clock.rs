//! `grey cluster clock`.

use std::time::{SystemTime, UNIX_EPOCH};

use grey_api::{AcceptClockRequest, Client, ClockStatus, ServerClock, calls};
use grey_client::error::Error;
use grey_client::harmless;
use grey_proof::utc;

use crate::cli::output::{Output, table};

const CLOCK_EXAMPLES: &str = "\
Examples:
  grey cluster clock
  grey cluster clock --accept

A single server cannot tell whether its clock jumped or it was switched off. It counts neither towards retention, so it
keeps data longer until you accept the date. With several servers, a majority confirms the date automatically.";

/// Arguments of `grey cluster clock`.
#[derive(clap::Args)]
#[command(after_help = CLOCK_EXAMPLES)]
pub struct ClockArguments {
    /// Confirm that the cluster's time is right. Data that has expired by that time is deleted permanently
    #[arg(long)]
    accept: bool,
}

fn text(status: &ClockStatus) -> String {
    let date = |time_ms| utc(time_ms).unwrap_or_default();
    let source = if status.agreed { "a majority of the servers" } else { "one clock" };
    let confirmed =
        status.confirmed_ms.map_or_else(|| "nothing before `grey cluster upgrade`".to_owned(), date);
    let retention = match status.retention_delay_ms / 60_000 {
        0 => "on time".to_owned(),
        minutes => format!(
            "{}d {}h {}m late; if the time is right, `grey cluster clock --accept` catches up",
            minutes / 1_440,
            minutes / 60 % 24,
            minutes % 60
        ),
    };
    let summary = format!(
        "time       {}, by {source}\nconfirmed  {confirmed}\nretention  {retention}\n",
        date(status.time_ms)
    );
    if status.servers.len() < 2 {
        return summary;
    }
    let row = |server: &ServerClock| {
        vec![harmless(&server.name), format!("{:+.3} s", server.offset_ms as f64 / 1_000.0)]
    };
    format!(
        "{summary}\n{}",
        table(&["SERVER", "OFFSET"], &status.servers.iter().map(row).collect::<Vec<_>>())
    )
}

pub async fn clock(client: &Client, arguments: &ClockArguments, output: &Output) -> Result<(), Error> {
    let status = if arguments.accept {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let request = AcceptClockRequest { time_ms: since.as_secs().saturating_mul(1_000) };
        client.call(calls::accept_clock(&request)).await?
    } else {
        client.call(calls::get_clock()).await?
    };
    output.result(&status, || text(&status))
}
