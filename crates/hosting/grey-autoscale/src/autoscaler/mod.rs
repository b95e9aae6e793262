//! The rounds of an autoscaler. Each finds out the phases of its machines, and then follows the demand.

mod scaling;
mod watching;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::{Duration, Instant};

use grey_api::{Client, MachinePools, calls};
use grey_client::error::Error;

use crate::config::Config;
use crate::machines::Machines;
use crate::record::Record;
use crate::slurm::Polls;

/// The least time from the start of a round to that of the next one.
const MIN_ROUND_INTERVAL: Duration = Duration::from_secs(1);
/// The longest wait while something can happen without an entry in the cluster's log.
const SHORT_WAIT: Duration = Duration::from_secs(2);
/// The longest wait for a change of the cluster.
const LONG_WAIT: Duration = Duration::from_secs(60);

pub struct Autoscaler<'a> {
    config: &'a Config,
    client: Client,
    log: &'a dyn Fn(&str),
    machines: Machines,
    records: BTreeMap<String, Record>,
    polls: Polls,
    has_reported: bool,
    /// Whether the next round has to come soon.
    is_in_a_hurry: bool,
}

impl<'a> Autoscaler<'a> {
    pub fn new(
        config: &'a Config,
        machines: Machines,
        client: Client,
        log: &'a dyn Fn(&str),
    ) -> Autoscaler<'a> {
        Autoscaler {
            config,
            client,
            log,
            machines,
            records: BTreeMap::new(),
            polls: Polls::default(),
            has_reported: false,
            is_in_a_hurry: false,
        }
    }

    fn record(&mut self, pool: &str) -> &mut Record {
        self.records.entry(pool.to_owned()).or_default()
    }

    /// Returns the pools as they are afterwards.
    async fn round(&mut self) -> Result<MachinePools, Error> {
        let (mut censuses, servers) = self.watch().await?;
        self.follow_demand(&mut censuses, &servers).await?;
        Ok(self.report(&censuses))
    }

    /// Reports the pools, and waits until the cluster changes or something else is due.
    async fn wait(&mut self, pools: &MachinePools) -> Result<(), Error> {
        let now = Instant::now();
        let longest = if core::mem::take(&mut self.is_in_a_hurry) { SHORT_WAIT } else { LONG_WAIT };
        let pause_ends = self.records.values().filter_map(|record| record.pause_end(now));
        let wait = pause_ends
            .chain(self.polls.next())
            .fold(now + longest, Instant::min)
            .saturating_duration_since(now);
        let wait_ms = u64::try_from(wait.as_millis()).unwrap_or(u64::MAX);
        self.client.call(calls::report_pools(pools).wait_ms(wait_ms)).await?;
        // A cache hit finds out that it needs a worker a moment after its submission.
        self.is_in_a_hurry = now.elapsed() + Duration::from_millis(100) < wait;
        Ok(())
    }

    pub async fn run(mut self) -> Result<Infallible, Error> {
        // A wrong token or tenant ends the command at its start. Later errors pass.
        self.round().await?;
        let mut last_error = None;
        loop {
            let next_round = tokio::time::sleep(MIN_ROUND_INTERVAL);
            let outcome = match self.round().await {
                Ok(pools) => self.wait(&pools).await,
                Err(error) => Err(error),
            };
            let error = outcome.err().map(|error| error.message);
            if let Some(message) = &error
                && error != last_error
            {
                (self.log)(&format!("{message}; trying again"));
            }
            last_error = error;
            next_round.await;
        }
    }
}
