//! `grey top`: a live view of a cluster.

mod screen;
mod snapshot;
mod terminal;

use std::io::{self, IsTerminal};
use std::time::Duration;

use grey_api::{Client, ClientError};
use grey_client::connection::session::{Target, connect};
use grey_client::error::Error;
use grey_client::system::{Interrupts, Terminations, block_on, interrupts};
use grey_client::units;
use screen::screen;
use snapshot::Snapshot;
use terminal::{Keys, Terminal};
use tokio::time::{Instant, MissedTickBehavior, interval};

use super::status::RETRIES;
use crate::cli::output::Output;

/// Timeout of a refresh.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(5);
/// Minimum refresh interval, in milliseconds.
const MIN_REFRESH_MS: u64 = 100;

pub const EXAMPLES: &str = "\
Examples:
  grey top                          a live view at a terminal; q quits
  grey top | head                   one snapshot, as text
  grey top --json -n 60 --every 1s  a document a second, for a minute";

/// Arguments of `grey top`.
#[derive(clap::Args)]
pub struct TopArguments {
    /// Refresh interval, at least 100ms
    #[arg(long, default_value = "1s", value_parser = every_ms, value_name = "TIME")]
    every: u64,
    /// Number of refreshes [default: 1, or unlimited at a terminal]
    #[arg(long, short = 'n', value_parser = clap::value_parser!(u64).range(1..), value_name = "COUNT")]
    count: Option<u64>,
}

fn every_ms(text: &str) -> Result<u64, String> {
    match units::duration_ms(text)? {
        time_ms if time_ms < MIN_REFRESH_MS => Err(format!("the shortest interval is {MIN_REFRESH_MS}ms")),
        time_ms => Ok(time_ms),
    }
}

pub fn top(arguments: &TopArguments, target: &Target, output: &Output) -> Result<u8, Error> {
    let is_live = io::stdout().is_terminal() && !output.is_for_programs();
    block_on(async {
        let client = connect(target, output).await?.with_retries(Some(RETRIES));
        let every = Duration::from_millis(arguments.every);
        // An immediate error ends the command before the screen changes.
        let first = look(&client).await?;
        if is_live {
            // The view shows the age of its data, so it needs no observer for delays.
            return live(&client.with_observer(None), first, every, arguments.count).await;
        }
        plain(&client, first, every, arguments.count.unwrap_or(1), output).await
    })
}

async fn look(client: &Client) -> Result<Snapshot, Error> {
    match tokio::time::timeout(REFRESH_TIMEOUT, Snapshot::of(client)).await {
        Ok(outcome) => Ok(outcome?),
        Err(_) => {
            let reason = format!("no answer within {} s", REFRESH_TIMEOUT.as_secs());
            Err(ClientError::Broken { address: client.address().to_string(), reason }.into())
        }
    }
}

/// Prints the view `count` times, one below the other.
async fn plain(
    client: &Client,
    first: Snapshot,
    every: Duration,
    count: u64,
    output: &Output,
) -> Result<u8, Error> {
    let mut snapshot = first;
    for number in 1..=count {
        output.item(&snapshot, || screen(&snapshot, None, None))?;
        if output.is_closed() {
            break;
        }
        if number < count {
            tokio::time::sleep(every).await;
            snapshot = look(client).await?;
        }
    }
    Ok(0)
}

/// Refreshes the view on the screen, until a key or a signal ends it.
async fn live(client: &Client, first: Snapshot, every: Duration, count: Option<u64>) -> Result<u8, Error> {
    let mut end = End::new()?;
    let terminal = Terminal::enter().map_err(|error| Error::io("use", "the terminal", &error))?;
    let mut keys = terminal.keys();
    let mut ticks = interval(every);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // The first tick completes at once, and `first` is there already.
    ticks.tick().await;
    let (mut snapshot, mut seen_at, mut shown) = (first, Instant::now(), 0);
    let mut trouble: Option<String> = None;
    loop {
        let note = trouble.as_ref().map(|why| format!("{} s old: {why}", seen_at.elapsed().as_secs()));
        if terminal.show(&screen(&snapshot, Some(terminal.size()), note.as_deref())).is_err() {
            // The terminal is gone.
            return Ok(0);
        }
        shown += 1;
        if count.is_some_and(|count| shown >= count) {
            return Ok(0);
        }
        let looked = async {
            ticks.tick().await;
            look(client).await
        };
        let looked = tokio::select! {
            looked = looked => looked,
            () = end.wait(&mut keys) => return Ok(0),
        };
        match looked {
            Ok(found) => (snapshot, seen_at, trouble) = (found, Instant::now(), None),
            Err(error) => trouble = Some(error.message),
        }
    }
}

/// Signals that end a live view.
struct End {
    interrupts: Interrupts,
    terminations: Terminations,
}

impl End {
    fn new() -> Result<End, Error> {
        let terminations = Terminations::watch();
        let terminations = terminations.map_err(|error| Error::io("watch", "for signals", &error))?;
        Ok(End { interrupts: interrupts()?, terminations })
    }

    /// Returns when a key or a signal ends the view.
    async fn wait(&mut self, keys: &mut Keys) {
        tokio::select! {
            () = keys.end() => {}
            _ = self.interrupts.recv() => {}
            () = self.terminations.recv() => {}
        }
    }
}
