//! The transport over few connections: HTTP/1.1 on a unix socket, on the loopback interface, or over TLS.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use std::{fmt, io};

use bytes::Bytes;
use http_body_util::Full;
use hyper::client::conn::http1::SendRequest;
use hyper::header::{HOST, HeaderValue};
use hyper::{Method, Request, Response};
use tokio::sync::Mutex;
use tokio::task::JoinSet;

use super::ClientError;
use super::address::Address;
use super::body::{HttpBody, boxed};
use super::connect::{self, Backlog, TlsFault};
use super::early_answer::ReadsOn;
use super::failover::{Alternatives, Watched};
use super::retry::Retries;
use super::trust::Trust;
use crate::tcp::MAX_IDLE_TIME;

/// Timeouts of a connection attempt: to the only node, and to one of several nodes.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const CONNECT_TIMEOUT_OF_SEVERAL: Duration = Duration::from_secs(3);
/// How long one of several nodes may take to accept a connection before another one is tried as well (RFC 8305, section
/// 5).
const ANOTHER_AFTER: Duration = Duration::from_millis(250);

/// A connection, and the address it leads to.
#[derive(Debug)]
struct Open {
    sender: SendRequest<HttpBody>,
    /// Its position among the client's addresses.
    number: usize,
    last_used: Instant,
}

async fn handshake(to: Alternatives, backlog: Backlog) -> io::Result<SendRequest<HttpBody>> {
    let mut stream = connect::connect(&to.connected, to.trust.as_ref(), backlog).await?;
    if !to.others.is_empty() {
        stream = Box::new(Watched::new(stream, to));
    }
    let opened = hyper::client::conn::http1::handshake(ReadsOn(stream)).await;
    let (sender, connection) = opened.map_err(io::Error::other)?;
    // The connection ends when the sender is dropped. The sender reports its errors.
    tokio::spawn(async move { drop(connection.await) });
    Ok(sender)
}

/// Mends the way to a cluster, such as a tunnel. It blocks, and returns whether another try is of use, or why it has failed.
pub(super) struct Repair(pub(super) Arc<dyn Fn() -> Result<bool, String> + Send + Sync>);

impl fmt::Debug for Repair {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Repair")
    }
}

/// The nodes of a cluster, and the connections to them.
#[derive(Debug)]
pub(super) struct Network {
    address: Address,
    pub(super) others: Vec<Address>,
    pub(super) trust: Option<Trust>,
    pub(super) repair: Option<Repair>,
    /// The position of the address that is tried first; the others follow it in their order.
    current: AtomicUsize,
    /// The position of the address that accepted the last connection.
    asked: AtomicUsize,
    /// Connections without a request, the last one used last.
    idle: Mutex<Vec<Open>>,
}

impl Network {
    pub(super) fn new(address: Address) -> Network {
        Network {
            address,
            others: Vec::new(),
            trust: None,
            repair: None,
            current: AtomicUsize::new(0),
            asked: AtomicUsize::new(0),
            idle: Mutex::new(Vec::new()),
        }
    }

    /// The address of the node that accepted the last connection.
    pub(super) fn asked(&self) -> &Address {
        self.at(self.asked.load(Ordering::Relaxed))
    }

    /// The address of the current node, or of the first one to try.
    pub(super) fn address(&self) -> &Address {
        self.at(self.current.load(Ordering::Relaxed))
    }

    fn at(&self, number: usize) -> &Address {
        number.checked_sub(1).and_then(|other| self.others.get(other)).unwrap_or(&self.address)
    }

    fn count(&self) -> usize {
        self.others.len().saturating_add(1)
    }

    fn broken(&self, reason: impl ToString) -> ClientError {
        ClientError::Broken { address: self.address().to_string(), reason: reason.to_string() }
    }

    /// Opens a connection, if need be after a repair of the way to the nodes.
    async fn connect(&self, backlog: Backlog) -> Result<Open, ClientError> {
        let opened = self.connect_to_first(backlog).await;
        let (Err(ClientError::Unreachable { address, tls, .. }), Some(Repair(repair))) =
            (&opened, &self.repair)
        else {
            return opened;
        };
        let repair = repair.clone();
        match tokio::task::spawn_blocking(move || repair()).await {
            Ok(Ok(true)) => self.connect_to_first(backlog).await,
            Ok(Err(reason)) => Err(ClientError::Unreachable { address: address.clone(), reason, tls: *tls }),
            Ok(Ok(false)) | Err(_) => opened,
        }
    }

    /// Opens a connection to the first node that accepts one. If a node is slow, the client tries the next one in
    /// parallel, as RFC 8305 does with the addresses of one host: a dead machine does not refuse connections.
    async fn connect_to_first(&self, backlog: Backlog) -> Result<Open, ClientError> {
        let (count, first) = (self.count(), self.current.load(Ordering::Relaxed));
        let within = if count == 1 { CONNECT_TIMEOUT } else { CONNECT_TIMEOUT_OF_SEVERAL };
        let order: Vec<usize> = (first..count).chain(0..first.min(count)).collect();
        let mut waiting = order.into_iter();
        let (mut trying, mut reasons) = (JoinSet::new(), Vec::new());
        loop {
            let next = waiting.next();
            if let Some(number) = next {
                let others = (0..count).filter(|other| *other != number).map(|other| self.at(other).clone());
                let (connected, trust) = (self.at(number).clone(), self.trust.clone());
                let to = Alternatives { connected, others: others.collect(), trust };
                trying.spawn(async move {
                    let opened = tokio::time::timeout(within, handshake(to, backlog)).await;
                    let late = || Err(io::Error::other(format!("no answer within {} s", within.as_secs())));
                    (number, opened.unwrap_or_else(|_| late()))
                });
            }
            let ended = match next {
                // Only if there is another address to try next.
                Some(_) if waiting.len() > 0 => tokio::time::timeout(ANOTHER_AFTER, trying.join_next()).await,
                _ => Ok(trying.join_next().await),
            };
            match ended {
                Ok(Some(Ok((number, Ok(sender))))) => {
                    self.current.store(number, Ordering::Relaxed);
                    self.asked.store(number, Ordering::Relaxed);
                    return Ok(Open { sender, number, last_used: Instant::now() });
                }
                Ok(Some(Ok((number, Err(reason))))) => reasons.push((number, reason)),
                Ok(Some(Err(error))) => reasons.push((first, io::Error::other(error))),
                Ok(None) => break,
                // The node is slow: try the next one in parallel.
                Err(_) => {}
            }
        }
        reasons.sort_by_key(|(number, _)| *number);
        let address: Vec<String> = reasons.iter().map(|(number, _)| self.at(*number).to_string()).collect();
        let reason = match reasons.as_slice() {
            [(_, reason)] => reason.to_string(),
            several => {
                let told = several.iter().map(|(number, why)| format!("{}: {why}", self.at(*number)));
                told.collect::<Vec<_>>().join("; ")
            }
        };
        let tls = reasons.iter().find_map(|(_, reason)| TlsFault::of(reason));
        Err(ClientError::Unreachable { address: address.join(", "), reason, tls })
    }

    /// Switches to the next node, if there are several.
    pub(super) async fn leave(&self) {
        if self.others.is_empty() {
            return;
        }
        let left = core::mem::take(&mut *self.idle.lock().await);
        let number = left.last().map_or_else(|| self.current.load(Ordering::Relaxed), |open| open.number);
        let next = number.saturating_add(1) % self.count();
        self.current.store(next, Ordering::Relaxed);
    }

    /// Addresses a request to the node of a connection.
    fn addressed(&self, open: &Open, head: Request<()>, body: HttpBody) -> Request<HttpBody> {
        let mut request = head.map(|()| body);
        let host = HeaderValue::try_from(self.at(open.number).authority());
        request.headers_mut().extend(host.map(|host| (HOST, host)));
        request
    }

    /// Sends a request on a connection that is used again. Returns the response with its body unread.
    pub(super) async fn send(
        &self,
        head: Request<()>,
        body: Bytes,
        retries: &Retries,
    ) -> Result<Response<HttpBody>, ClientError> {
        let open = {
            let mut idle = self.idle.lock().await;
            idle.retain(|open| open.last_used.elapsed() < MAX_IDLE_TIME);
            idle.pop()
        };
        let open = match open {
            Some(mut open) if !open.sender.is_closed() => open.sender.ready().await.is_ok().then_some(open),
            _ => None,
        };
        let reused = open.is_some();
        let mut open = match open {
            Some(open) => open,
            None => self.connect(Backlog::Limited).await?,
        };
        let request = self.addressed(&open, head.clone(), boxed(Full::new(body.clone())));
        let is_read = head.method() == Method::GET;
        let response = match open.sender.send_request(request).await {
            Ok(response) => response,
            // An idle connection that the node closed reports it only on the next use. A closed or cancelled request
            // was never written, so sending it again is safe.
            Err(error) if reused && (error.is_closed() || error.is_canceled() || is_read) => {
                retries.note_reconnection();
                open = self.connect(Backlog::Limited).await?;
                let again = self.addressed(&open, head, boxed(Full::new(body)));
                open.sender.send_request(again).await.map_err(|error| self.broken(error))?
            }
            Err(error) if error.is_parse() => return Err(self.not_http(open.number)),
            Err(error) => return Err(self.broken(error)),
        };
        self.idle.lock().await.push(Open { last_used: Instant::now(), ..open });
        Ok(response.map(boxed))
    }

    /// Sends a request on a connection of its own, because one of its bodies may take long.
    pub(super) async fn send_alone(
        &self,
        head: Request<()>,
        body: HttpBody,
        backlog: Backlog,
    ) -> Result<Response<HttpBody>, ClientError> {
        let mut open = self.connect(backlog).await?;
        let request = self.addressed(&open, head, body);
        Ok(open.sender.send_request(request).await.map_err(|error| self.broken(error))?.map(boxed))
    }

    /// The error for an answer that is not HTTP, such as the alert of a server that expects TLS.
    fn not_http(&self, number: usize) -> ClientError {
        let address = self.at(number);
        let advice = match address {
            Address::Http { .. } => {
                format!("; a server with a certificate has the address https://{}", address.authority())
            }
            Address::Https { .. } | Address::Unix(_) => String::new(),
        };
        ClientError::Unreadable {
            address: address.to_string(),
            reason: format!("it is not HTTP{advice}"),
            status: None,
        }
    }
}
