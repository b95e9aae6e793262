//! The connection to a cluster.

use std::time::Duration;

use grey_api::{Address, Capacity, Client, ClientError, EqualWorkers, ErrorCode, percent_encoded};
use serde::de::{DeserializeOwned, IgnoredAny};
use tokio::runtime::Runtime;

use crate::error::{Result, SlurmError};

const RETRY_INTERVAL: Duration = Duration::from_secs(1);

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
    pub(crate) fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T> {
        Ok(self.runtime.block_on(self.client.get(path))?)
    }

    /// Like [`Cluster::get`]; `None` for something that never existed, or is not kept.
    pub(crate) async fn find<T: DeserializeOwned>(&self, path: String) -> Result<Option<T>> {
        let absent = [ErrorCode::NotFound, ErrorCode::NotRetained];
        match self.client.get(&path).await {
            Err(error) if error.problem().is_some_and(|problem| absent.contains(&problem.code)) => Ok(None),
            found => Ok(Some(found?)),
        }
    }

    /// Cancels the job or the task with this path.
    pub(crate) async fn cancel(&self, path: String) -> Result<()> {
        self.client.post_repeatable::<_, IgnoredAny>(&format!("{path}/cancel"), &()).await?;
        Ok(())
    }

    /// Pauses after an error of an outage, during which jobs go on. Returns any other error.
    pub(crate) async fn outlast(&self, error: SlurmError) -> Result<()> {
        let is_outage = match &error {
            SlurmError::Cluster(ClientError::Refused(problem)) => problem.retry_after_ms.is_some(),
            // A local cluster does not start again by itself.
            SlurmError::Cluster(ClientError::Unreachable { .. }) => {
                !matches!(self.client.address(), Address::Unix(_))
            }
            other => matches!(other, SlurmError::Cluster(ClientError::Broken { .. })),
        };
        is_outage.then_some(()).ok_or(error)?;
        tokio::time::sleep(RETRY_INTERVAL).await;
        Ok(())
    }

    pub(crate) fn capacity(&self, account: Option<&str>) -> Result<Capacity> {
        let tenant =
            account.or(self.tenant.as_deref()).map(|name| format!("?tenant={}", percent_encoded(name)));
        self.get(&format!("/v1/capacity{}", tenant.unwrap_or_default()))
    }
}

/// The partitions to which workers belong.
pub(crate) fn partitions_of(workers: &EqualWorkers) -> impl Iterator<Item = &str> {
    let own =
        workers.labels.get(PARTITION_LABEL).map(String::as_str).filter(|name| *name != DEFAULT_PARTITION);
    [DEFAULT_PARTITION].into_iter().chain(own)
}
