//! A budget of memory that requests share. A decoder takes from it before it allocates.
//!
//! A sender may hold a multiple of the bytes that it leaves free, so no number of senders takes everything (Choudhury
//! and Hahne: "Dynamic queue length thresholds for shared-memory packet switches", 1998). Nothing here waits, so a
//! request that calls the API while it holds memory cannot deadlock.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};

use grey_api::{ErrorCode, Problem};
use parking_lot::Mutex;

/// The bytes that a sender may hold for each free byte.
const RATIO: usize = 2;
/// The same for its small requests. Large ones need them to finish.
const SMALL_RATIO: usize = 4;
/// The most memory of a small request. It is enough for an upload.
const SMALL_BYTES: usize = 10 << 20;
const CLIENT_RETRY_MS: u64 = 250;

#[derive(Default)]
struct Usage {
    all_bytes: usize,
    by_sender: BTreeMap<u128, usize>,
}

/// The memory of all requests of some senders.
pub struct Budget {
    limit_bytes: usize,
    usage: Mutex<Usage>,
}

struct Request {
    budget: Arc<Budget>,
    sender: u128,
    is_bulk: bool,
    /// The bytes of all its accounts. They change under the budget's lock.
    bytes: AtomicUsize,
    refusal: OnceLock<Problem>,
}

struct Held {
    request: Arc<Request>,
    bytes: AtomicUsize,
}

/// Memory of one request. It returns to the budget when the last clone is dropped.
#[derive(Clone)]
pub struct Account(Arc<Held>);

impl Budget {
    pub fn new(limit_bytes: usize) -> Arc<Budget> {
        Arc::new(Budget { limit_bytes, usage: Mutex::default() })
    }

    /// The account of a new request. Requests with the same `sender` have one share.
    pub fn open(self: &Arc<Self>, sender: u128) -> Account {
        self.open_as(sender, false)
    }

    fn open_as(self: &Arc<Self>, sender: u128, is_bulk: bool) -> Account {
        let (budget, bytes, refusal) = (self.clone(), AtomicUsize::new(0), OnceLock::new());
        Account::of(Arc::new(Request { budget, sender, is_bulk, bytes, refusal }))
    }
}

impl Account {
    fn of(request: Arc<Request>) -> Account {
        Account(Arc::new(Held { request, bytes: AtomicUsize::new(0) }))
    }

    /// Another account of this request, for memory that is free before the request ends.
    #[must_use]
    pub fn part(&self) -> Account {
        Account::of(self.0.request.clone())
    }

    /// The account of a new request of the same sender that never counts as small, because it makes small requests.
    #[must_use]
    pub fn bulk(&self) -> Account {
        self.0.request.budget.open_as(self.0.request.sender, true)
    }

    /// The sender whose share it uses.
    pub fn sender(&self) -> u128 {
        self.0.request.sender
    }

    /// Takes more memory.
    ///
    /// # Errors
    /// `too_large` if the request would not fit into an unused budget, and `overloaded` if it does not fit now.
    pub fn take(&self, bytes: usize) -> Result<(), Problem> {
        let request = &self.0.request;
        let Budget { limit_bytes, usage } = &*request.budget;
        let mut usage = usage.lock();
        let of_request = request.bytes.load(Relaxed).saturating_add(bytes);
        let most_bytes = limit_bytes / (RATIO + 1) * RATIO;
        if of_request > most_bytes {
            return Err(self.refuse(too_large(most_bytes)));
        }
        let of_sender = usage.by_sender.get(&request.sender).copied().unwrap_or(0);
        let ratio = if request.is_bulk || of_request > SMALL_BYTES { RATIO } else { SMALL_RATIO };
        let share_bytes = limit_bytes.saturating_sub(usage.all_bytes - of_sender) / (ratio + 1) * ratio;
        if bytes > share_bytes.saturating_sub(of_sender) {
            return Err(self.refuse(overloaded(of_sender + bytes, share_bytes)));
        }
        if bytes > 0 {
            usage.all_bytes += bytes;
            usage.by_sender.insert(request.sender, of_sender + bytes);
            request.bytes.store(of_request, Relaxed);
            self.0.bytes.fetch_add(bytes, Relaxed);
        }
        Ok(())
    }

    /// Takes memory until this account has `bytes`, for a buffer that is reused.
    ///
    /// # Errors
    /// Those of [`Account::take`].
    pub fn raise_to(&self, bytes: usize) -> Result<(), Problem> {
        match bytes.saturating_sub(self.0.bytes.load(Relaxed)) {
            0 => Ok(()),
            more => self.take(more),
        }
    }

    /// Notes that the request has not got the memory that it needs.
    pub fn refuse(&self, problem: Problem) -> Problem {
        self.0.request.refusal.get_or_init(|| problem.clone());
        problem
    }

    /// The first refusal for any account of this request.
    pub fn refusal(&self) -> Option<&Problem> {
        self.0.request.refusal.get()
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        let (request, bytes @ 1..) = (&self.request, *self.bytes.get_mut()) else { return };
        let mut usage = request.budget.usage.lock();
        request.bytes.fetch_sub(bytes, Relaxed);
        usage.all_bytes -= bytes;
        if let Some(held) = usage.by_sender.remove(&request.sender).filter(|held| *held > bytes) {
            usage.by_sender.insert(request.sender, held - bytes);
        }
    }
}

fn too_large(most_bytes: usize) -> Problem {
    let most_mib = most_bytes >> 20;
    let detail =
        format!("the request needs more than the {most_mib} MiB of memory that this server has for one");
    Problem::new(ErrorCode::TooLarge, detail)
        .limit(most_bytes as u64)
        .hint("use fewer files, items or tasks at once, or give the server more memory")
}

fn overloaded(needed_bytes: usize, share_bytes: usize) -> Problem {
    let share_mib = share_bytes >> 20;
    let detail =
        format!("memory_full: the sender's requests in flight need more than its share of {share_mib} MiB");
    Problem::new(ErrorCode::Overloaded, detail)
        .limit(share_bytes as u64)
        .usage(needed_bytes as u64)
        .hint("send fewer large requests at once")
        .retry_after_ms(CLIENT_RETRY_MS)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    /// Accounts of 1 MiB, until one is refused.
    fn fill(open: impl Fn() -> Account) -> Vec<Account> {
        core::iter::repeat_with(open).take_while(|account| account.take(MIB).is_ok()).collect()
    }

    #[test]
    fn each_sender_leaves_memory_to_its_small_requests_and_to_the_next_sender() {
        let budget = Budget::new(600 * MIB);
        let held = [
            fill(|| budget.open(1).bulk()),
            fill(|| budget.open(1)),
            fill(|| budget.open(2)),
            fill(|| budget.open(3)),
        ];
        assert_eq!(held.each_ref().map(Vec::len), [400, 80, 96, 19]);
        drop(held);
        let usage = budget.usage.lock();
        assert_eq!((usage.all_bytes, usage.by_sender.len()), (0, 0));
    }

    #[test]
    fn refusal_says_whether_a_retry_can_succeed() {
        let budget = Budget::new(600 * MIB);
        let (first, second) = (budget.open(1), budget.open(1));
        let part = first.part();
        [200, 300, 100].into_iter().for_each(|mib| part.raise_to(mib * MIB).unwrap());
        assert_eq!(first.take(101 * MIB).unwrap_err().code, ErrorCode::TooLarge);
        assert_eq!(first.take(usize::MAX).unwrap_err().code, ErrorCode::TooLarge);
        assert_eq!(second.part().take(101 * MIB).unwrap_err().code, ErrorCode::Overloaded);
        assert_eq!(second.refusal().unwrap().usage, Some(401 << 20));
        drop(part);
        first.take(400 * MIB).unwrap();
    }
}
