//! The connection to a cluster.

use futures_util::FutureExt;
use grey_api::{Address, Call, Capacity, Client, ClientError, ErrorCode, PartitionTerms, Patience, calls};

use tokio::runtime::Runtime;

use crate::error::{Result, SlurmError};

/// The partition of all workers, which stands in while the operator has chosen no default one.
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

    /// The workers and partitions of an account. One of the partitions is the default.
    pub(crate) fn capacity(&self, account: Option<&str>) -> Result<Capacity> {
        self.call(calls::get_capacity().tenant(account.or(self.tenant.as_deref()))).map(with_partitions)
    }

    /// The name of the Unix user as whom the caller's jobs run, if an operator has mapped the caller to one.
    pub(crate) fn mapped_user(&self) -> Result<Option<String>> {
        let without_tenant = [ErrorCode::Forbidden, ErrorCode::UnknownTenant];
        match self.capacity(None) {
            Err(SlurmError::Cluster(error))
                if error.problem().is_some_and(|problem| without_tenant.contains(&problem.code)) =>
            {
                Ok(None)
            }
            capacity => Ok(capacity?.user.map(|user| user.name)),
        }
    }
}

/// The terms of [`DEFAULT_PARTITION`], which the cluster does not know.
pub(crate) fn implicit_partition() -> PartitionTerms {
    PartitionTerms { name: DEFAULT_PARTITION.to_owned(), default: true, ..PartitionTerms::default() }
}

pub(crate) fn with_partitions(mut capacity: Capacity) -> Capacity {
    let (partitions, all) = (&mut capacity.partitions, DEFAULT_PARTITION.to_owned());
    if partitions.iter().all(|terms| !terms.default) {
        match partitions.iter_mut().find(|terms| terms.name == all) {
            Some(terms) => terms.default = true,
            None => partitions.insert(0, implicit_partition()),
        }
        if partitions.contains(&implicit_partition()) {
            let others = capacity.workers.iter_mut().filter(|workers| !workers.partitions.contains(&all));
            others.for_each(|workers| workers.partitions.insert(0, all.clone()));
        }
    }
    capacity
}
