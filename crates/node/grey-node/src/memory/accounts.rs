//! The budgets of this process, and the account of the request on which a task or a thread works.

use std::net::IpAddr;
use std::path::Path;
use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use grey_api::Problem;
use grey_core::TenantId;
use grey_request::memory::{Account, Budget};
use rustix::process::{Resource, getrlimit};
use tokio::sync::{Semaphore, SemaphorePermit};

/// The memory that is assumed if the machine does not tell it.
const ASSUMED_BYTES: u64 = 1 << 30;
/// The memory for each of the large decoders that run at once outside of requests.
const DECODER_BYTES: usize = 512 << 20;
/// Senders beside the tenants.
const CLUSTER_ROLES: u128 = u128::MAX;
const BACKGROUND: u128 = u128::MAX - 1;

/// The memory that this process may use.
static PROCESS_BYTES: LazyLock<usize> = LazyLock::new(|| {
    let machine = grey_machine::resources::machine_resources(Path::new("/"))
        .map_or(ASSUMED_BYTES, |all| all.memory_bytes);
    let limits =
        [Resource::As, Resource::Data].into_iter().filter_map(|resource| getrlimit(resource).current);
    usize::try_from(limits.fold(machine, u64::min)).unwrap_or(usize::MAX)
});
static TENANTS: LazyLock<Arc<Budget>> = LazyLock::new(|| Budget::new(*PROCESS_BYTES / 2));
static CONNECTIONS: LazyLock<Arc<Budget>> = LazyLock::new(|| Budget::new(*PROCESS_BYTES / 8));
static STRANGERS: LazyLock<Arc<Budget>> = LazyLock::new(|| Budget::new(*PROCESS_BYTES / 16));
static DECODERS: LazyLock<Semaphore> =
    LazyLock::new(|| Semaphore::new((*PROCESS_BYTES / DECODER_BYTES).max(1)));

tokio::task_local! {
    static CURRENT: Account;
}

/// A new account for a request of a tenant, or of a role of the cluster.
pub fn of_tenant(tenant: Option<TenantId>) -> Account {
    TENANTS.open(tenant.map_or(CLUSTER_ROLES, |tenant| tenant.0.into()))
}

/// The same for the buffers of a connection. Idle ones keep them, so they must not take the memory of requests.
pub(super) fn of_connection(tenant: Option<TenantId>) -> Account {
    CONNECTIONS.open(tenant.map_or(CLUSTER_ROLES, |tenant| tenant.0.into()))
}

/// A new account for work that the node begins by itself.
pub fn of_background() -> Account {
    TENANTS.open(BACKGROUND)
}

/// A new account for a sender without a valid token.
pub fn of_stranger(address: Option<IpAddr>) -> Account {
    STRANGERS.open(match address.map(|address| address.to_canonical()) {
        Some(IpAddr::V4(address)) => address.to_bits().into(),
        // One machine can use all addresses of its network.
        Some(IpAddr::V6(address)) => address.to_bits() & (u128::MAX << 64),
        None => 0,
    })
}

/// Does work that takes its memory from an account.
pub fn within<F: Future>(account: Account, work: F) -> impl Future<Output = F::Output> {
    CURRENT.scope(account, work)
}

/// Whether there is a current account. Without one, [`take`] and [`hold`] always succeed.
pub(crate) fn is_metered() -> bool {
    CURRENT.try_with(|_| ()).is_ok()
}

/// The sender of the current request; `None` for work that the node begins by itself.
pub(super) fn current_sender() -> Option<u128> {
    CURRENT.try_with(Account::sender).ok().filter(|sender| *sender != BACKGROUND)
}

/// Takes memory for as long as the current account lasts.
pub fn take(bytes: usize) -> Result<(), Problem> {
    CURRENT.try_with(|account| account.take(bytes)).unwrap_or(Ok(()))
}

/// Takes memory until the result is dropped.
pub fn hold(bytes: usize) -> Result<Option<Account>, Problem> {
    CURRENT.try_with(Account::part).ok().map(|part| part.take(bytes).map(|()| part)).transpose()
}

fn charged_to<T>(account: Option<Account>, work: impl FnOnce() -> T) -> T {
    match account {
        Some(account) => CURRENT.sync_scope(account, work),
        None => work(),
    }
}

/// Does work whose memory is free when it returns.
pub fn briefly<T>(work: impl FnOnce() -> T) -> T {
    charged_to(CURRENT.try_with(Account::part).ok(), work)
}

/// Work for another thread. It keeps the current account, also if the client leaves meanwhile.
pub fn carried<T>(work: impl FnOnce() -> T) -> impl FnOnce() -> T {
    let account = CURRENT.try_with(Account::clone).ok();
    move || charged_to(account, work)
}

/// Bytes that keep an account for as long as they exist.
pub fn held_by(account: Option<Account>, bytes: Bytes) -> Bytes {
    struct Owner {
        bytes: Bytes,
        _account: Option<Account>,
    }
    impl AsRef<[u8]> for Owner {
        fn as_ref(&self) -> &[u8] {
            &self.bytes
        }
    }
    Bytes::from_owner(Owner { bytes, _account: account })
}

/// Waits for a turn to decode a large input of an attempt, which has no client that could retry. The holder of a turn
/// must not wait for another one.
pub async fn decoder_turn() -> Option<SemaphorePermit<'static>> {
    DECODERS.acquire().await.ok()
}
