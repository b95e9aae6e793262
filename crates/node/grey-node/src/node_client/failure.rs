//! The reasons why servers did not do a transfer, and whether another try can help.

use std::collections::BTreeMap;
use std::fmt;

use tonic::{Code, Status};

use crate::membership::ServerPlace;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    /// The connection broke, or the server is silent.
    Link,
    /// The server waits for another one, or for the bucket.
    Unavailable,
    Full,
    Refused,
    /// This node cannot read its own copy.
    Local,
}

/// The failure of one call.
#[derive(Debug, Clone)]
pub(super) struct Failure {
    pub(super) fault: Fault,
    pub(super) reason: String,
}

/// Whether a status concerns the connection, so that a new one can help. A broken connection has a source error or the
/// code `Unknown`. `Unauthenticated` and `PermissionDenied` refuse the certificate of the connection, which another
/// certificate may change. Any other status is the server's answer, and a new connection would get the same.
pub(super) fn is_of_the_connection(status: &Status) -> bool {
    let is_broken = core::error::Error::source(status).is_some();
    is_broken || matches!(status.code(), Code::Unknown | Code::Unauthenticated | Code::PermissionDenied)
}

impl Fault {
    pub(super) fn because(self, reason: impl ToString) -> Failure {
        Failure { fault: self, reason: reason.to_string() }
    }
}

impl From<Status> for Failure {
    fn from(status: Status) -> Failure {
        let fault = match status.code() {
            _ if is_of_the_connection(&status) => Fault::Link,
            // A stream that ends within a message is `Internal`.
            Code::Cancelled | Code::DeadlineExceeded | Code::Internal => Fault::Link,
            Code::Unavailable => Fault::Unavailable,
            Code::ResourceExhausted => Fault::Full,
            _ => Fault::Refused,
        };
        fault.because(status.message())
    }
}

impl Failure {
    /// The reason with the server that it concerns.
    pub(super) fn at(&self, place: &ServerPlace) -> String {
        match self.fault {
            Fault::Local => self.reason.clone(),
            _ => format!("server {} at {}: {}", place.number, place.address, self.reason),
        }
    }
}

/// The last failure of each server that was tried.
#[derive(Debug, Clone, Default)]
pub(crate) struct Failures(BTreeMap<u64, (ServerPlace, Failure)>);

impl Failures {
    pub(super) fn add(&mut self, place: &ServerPlace, failure: Failure) {
        self.0.insert(place.number, (place.clone(), failure));
    }

    pub(super) fn has(&self, place: &ServerPlace) -> bool {
        self.0.contains_key(&place.number)
    }

    /// Whether a server gave no final answer, so that a later try can succeed.
    pub(crate) fn is_interrupted(&self) -> bool {
        self.0.values().any(|(_, failure)| matches!(failure.fault, Fault::Link | Fault::Unavailable))
    }

    /// The addresses of the servers that lack disk space.
    pub(crate) fn full(&self) -> Vec<&str> {
        let full = self.0.values().filter(|(_, failure)| failure.fault == Fault::Full);
        full.map(|(place, _)| place.address.as_str()).collect()
    }
}

impl fmt::Display for Failures {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() {
            return formatter.write_str("no other server is known");
        }
        let reasons: Vec<String> = self.0.values().map(|(place, failure)| failure.at(place)).collect();
        formatter.write_str(&reasons.join("; "))
    }
}
