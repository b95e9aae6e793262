//! The connection to a cluster.

use futures_util::FutureExt;
use grey_api::{Address, Call, Capacity, Client, ClientError, EqualWorkers, ErrorCode, Patience, calls};

use tokio::runtime::Runtime;

use crate::error::{Result, SlurmError};

/// The label of workers that names their partition.
pub(crate) const PARTITION_LABEL: &str = "partition";
/// The partition of all workers.
pub(crate) const DEFAULT_PARTITION: &str = "all";

/// A cluster, as the command line of Grey has found it.
pub struct Cluster {
    pub runtime: Runtime,
    pub client: Client,
    /// The tenant of jobs that name no account.
    pub tenant: Option<String>,
    /// The token in use, which no job may get.
    pub token: Option<String>,
}

/// Connects to the cluster. Commands that stay inside of a job never call it.
pub type Connect<'a> = &'a dyn Fn() -> Result<Cluster>;

impl Cluster {
    /// Runs work to its end. The box lets all work with one type of result share the runtime's code.
    pub(crate) fn block_on<T>(&self, work: impl Future<Output = T>) -> T {
        self.runtime.block_on(work.boxed_local())
    }

    /// Sends a call, and waits for its response.
    pub(crate) fn call<T, Q>(&self, call: Call<T, Q>) -> Result<T> {
        Ok(self.block_on(self.client.call(call))?)
    }

    /// The response to a call; `None` for something that never existed, or is not kept.
    pub(crate) async fn find<T, Q>(&self, call: Call<T, Q>) -> Result<Option<T>> {
        let absent = [ErrorCode::NotFound, ErrorCode::NotRetained];
        match self.client.call(call).await {
            Err(error) if error.problem().is_some_and(|problem| absent.contains(&problem.code)) => Ok(None),
            found => Ok(Some(found?)),
        }
    }

    /// Pauses after an error of an outage, during which jobs go on. Returns any other error.
    pub(crate) async fn outlast(&self, error: SlurmError) -> Result<()> {
        let is_local = matches!(self.client.address(), Address::Unix(_));
        let pause = match &error {
            // A local cluster does not start again by itself.
            SlurmError::Cluster(ClientError::Unreachable { .. }) if is_local => None,
            SlurmError::Cluster(error) => error.pause(Patience::Wait),
            _ => None,
        };
        tokio::time::sleep(pause.ok_or(error)?).await;
        Ok(())
    }

    pub(crate) fn capacity(&self, account: Option<&str>) -> Result<Capacity> {
        self.call(calls::get_capacity().tenant(account.or(self.tenant.as_deref())))
    }
}

/// The partitions to which workers belong.
pub(crate) fn partitions_of(workers: &EqualWorkers) -> impl Iterator<Item = &str> {
    let own =
        workers.labels.get(PARTITION_LABEL).map(String::as_str).filter(|name| *name != DEFAULT_PARTITION);
    [DEFAULT_PARTITION].into_iter().chain(own)
}
