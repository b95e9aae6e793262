//! The user with whose rights a worker confirms a cache hit.

use std::convert::Infallible;

use grey_core::{RunAs, UnixUser};
use postcard::{DeserializerError, SerializerError, UnexpectedEnd};

/// The user as whom a task would read the machine's files.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reader {
    Worker,
    Mapped(RunAs),
    /// The user of a separated task's tenant.
    Tenant(UnixUser),
}

/// Precedes the user of a tenant. A mapped user begins with the length of its name, which is never 0.
const TENANT_MARK: u8 = 0;

impl Reader {
    /// Its form between nodes.
    pub fn encode(&self) -> Result<Vec<u8>, SerializerError<Infallible, Infallible>> {
        match self {
            Reader::Worker => Ok(Vec::new()),
            Reader::Mapped(user) => postcard::to_vec(user),
            Reader::Tenant(user) => postcard::to_vec(&(TENANT_MARK, user)),
        }
    }

    pub fn decode(bytes: &[u8]) -> Result<Reader, DeserializerError<UnexpectedEnd, Infallible>> {
        match bytes {
            [] => Ok(Reader::Worker),
            [TENANT_MARK, user @ ..] => postcard::from_bytes(user).map(Reader::Tenant),
            user => postcard::from_bytes(user).map(Reader::Mapped),
        }
    }
}
