//! The token of a client, and its successor when the cluster refuses it.

use std::fmt;

use parking_lot::Mutex;

/// The variable of a task with `api_access` that names a JSON file with `addresses`, `ca` and `token`.
pub const TASK_CONTEXT: &str = grey_variables::TASK_CONTEXT;
/// The header by which a member of several tenants chooses the tenant of a request that names none, such as an upload.
pub const TENANT_HEADER: &str = "grey-tenant";

/// Returns the token that the user has now.
pub(crate) type TokenSource = Box<dyn Fn() -> Option<String> + Send + Sync>;

pub(crate) struct Token {
    first: Option<String>,
    successor: Mutex<Option<String>>,
    pub(crate) source: Option<TokenSource>,
}

impl fmt::Debug for Token {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Debug output must not contain the token.
        formatter.debug_struct("Token").finish_non_exhaustive()
    }
}

impl Token {
    pub(crate) fn new(first: Option<String>) -> Token {
        Token { first, successor: Mutex::default(), source: None }
    }

    pub(crate) fn current(&self) -> Option<String> {
        let successor = self.successor.lock();
        successor.clone().or_else(|| self.first.clone())
    }

    /// Reads the source again. Returns whether it has another token than the first one. A concurrent request may
    /// already have taken that token, so the current one is no measure.
    pub(crate) fn renew(&self) -> bool {
        let read = self.source.as_ref().and_then(|source| source());
        let Some(read) = read.filter(|read| Some(read) != self.first.as_ref()) else { return false };
        *self.successor.lock() = Some(read);
        true
    }
}
