//! Webhooks: the hosts to which they may go, their signature, and their delivery.

mod signature;

use std::net::IpAddr;

use axum::http::{Request, StatusCode};
use grey_core::WebhookUrl;
use grey_machine::addresses::is_machine_local;
use grey_node::config::WebhookHosts;
use grey_node::outbound::Outbound;
pub(crate) use signature::{SigningKey, form_of_secrets};

/// Bytes of an answer that are read, so that the receiver sees no broken connection.
const ANSWER_BYTES: usize = 64 * 1024;

/// An event for a receiver.
pub(crate) struct Event {
    /// The same for each delivery of the event.
    pub(crate) id: String,
    pub(crate) timestamp_s: u64,
    pub(crate) body: Vec<u8>,
}

/// The reason why a delivery failed.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Undelivered {
    pub(crate) reason: String,
    /// Whether another request would fail as well.
    pub(crate) is_final: bool,
}

/// Sends webhooks.
pub struct Webhooks {
    pub(crate) hosts: WebhookHosts,
    outbound: Outbound,
}

impl Webhooks {
    pub fn new(hosts: WebhookHosts) -> Webhooks {
        Webhooks { hosts, outbound: Outbound::default() }
    }

    /// Checks that the operator allows a URL.
    ///
    /// # Errors
    /// The reason for the submitter.
    pub fn check(&self, url: &str) -> Result<WebhookUrl, String> {
        let url = WebhookUrl::parse(url).map_err(|problem| format!("the URL {problem}"))?;
        if self.hosts.allow(&url) {
            return Ok(url);
        }
        let scheme = if url.is_https { "" } else { " without TLS" };
        Err(format!("the operator allows no webhooks to {} at port {}{scheme}", url.host, url.port))
    }

    /// Delivers an event once.
    pub(crate) async fn deliver(
        &self,
        url: &str,
        key: Option<&SigningKey>,
        event: Event,
    ) -> Result<(), Undelivered> {
        let failed = |reason: String| Undelivered { reason, is_final: false };
        let url = self.check(url).map_err(failed)?;
        let mut request = Request::post("/");
        if let Some(key) = key {
            request =
                request.header("webhook-signature", key.sign(&event.id, event.timestamp_s, &event.body));
        }
        let request = request
            .header("content-type", "application/json")
            .header("webhook-id", event.id)
            .header("webhook-timestamp", event.timestamp_s)
            .body(event.body)
            .map_err(|error| failed(error.to_string()))?;
        let may_reach = |address: IpAddr| !is_machine_local(address) || self.hosts.name_address(address);
        let (status, _) =
            self.outbound.send(&url, request, ANSWER_BYTES, &may_reach).await.map_err(failed)?;
        match status {
            status if status.is_success() => Ok(()),
            status if status.is_redirection() => {
                Err(failed(format!("the receiver answered {status}, and redirects are not followed")))
            }
            // The receiver wants no further requests, after the specification.
            StatusCode::GONE => {
                Err(Undelivered { reason: "the receiver answered 410 Gone".to_owned(), is_final: true })
            }
            status => Err(failed(format!("the receiver answered {status}"))),
        }
    }
}
