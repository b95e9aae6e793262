//! A request to an endpoint, with the type of its response and the rule for repeating it.

use std::borrow::Cow;
use std::fmt::{self, Display};
use std::marker::PhantomData;

use bytes::Bytes;
use hyper::Method;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::form::percent_encoded;

pub(crate) const JSON: &str = "application/json";
pub(crate) const JSON_LINES: &str = "application/x-ndjson";
pub(crate) const OCTETS: &str = "application/octet-stream";

/// The header of [`Call::refuse_unplaceable`].
pub const UNPLACEABLE_HEADER: &str = "grey-unplaceable";
/// The header with the text that stands for the body of a submission under an idempotency key.
pub const FINGERPRINT_HEADER: &str = "idempotency-fingerprint";

/// The failures after which a client may repeat a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Repeat {
    /// Only refusals: the request certainly had no effect.
    Refused,
    /// Also broken connections and unknown outcomes: for reads, and for writes that are idempotent or have a key.
    Always,
    /// Also unreachable nodes: for a request that continues an earlier one, whose node was reachable a moment ago.
    Resumed,
}

/// A request without types, so that the code that sends it is compiled once.
#[derive(Clone)]
pub(crate) struct Request {
    pub(crate) method: Method,
    /// The path with its query.
    pub(crate) target: String,
    pub(crate) headers: Vec<(Cow<'static, str>, String)>,
    pub(crate) body: Bytes,
    pub(crate) repeat: Repeat,
}

impl Request {
    pub(crate) fn get(target: String) -> Request {
        let (headers, body) = (Vec::new(), Bytes::new());
        Request { method: Method::GET, target, headers, body, repeat: Repeat::Always }
    }

    pub(crate) fn delete(target: String) -> Request {
        Request { method: Method::DELETE, ..Request::get(target) }
    }

    pub(crate) fn post(target: String) -> Request {
        let request = Request { method: Method::POST, repeat: Repeat::Refused, ..Request::get(target) };
        request.with_body(JSON, Bytes::from_static(b"{}"))
    }

    pub(crate) fn with_body(self, media_type: &str, body: Bytes) -> Request {
        Request { body, ..self }.with_header("content-type", Some(media_type))
    }

    /// Only for the types of this crate, which cannot fail to serialise.
    pub(crate) fn with_document<T: Serialize>(self, document: &T) -> Request {
        Request { body: serde_json::to_vec(document).unwrap_or_default().into(), ..self }
    }

    pub(crate) fn with_key(self, key: Option<&str>) -> Request {
        let repeat = if key.is_some() { Repeat::Always } else { self.repeat };
        self.with_header("idempotency-key", key).with_repeat(repeat)
    }

    pub(crate) fn with_repeat(self, repeat: Repeat) -> Request {
        Request { repeat, ..self }
    }

    pub(crate) fn after_event(self, id: Option<&str>) -> Request {
        self.with_header("last-event-id", id)
    }

    pub(crate) fn refuse_unplaceable(self, refuses: bool) -> Request {
        self.with_header(UNPLACEABLE_HEADER, refuses.then_some("refuse"))
    }

    fn with_header(mut self, name: &'static str, value: Option<&str>) -> Request {
        self.headers.retain(|(other, _)| *other != name);
        self.headers.extend(value.map(|value| (name.into(), value.to_owned())));
        self
    }

    pub(crate) fn add_parameter(&mut self, name: &str, value: &dyn Display) {
        let separator = if self.target.contains('?') { '&' } else { '?' };
        // A query may have commas, and a long list of tasks has to fit into one.
        let value = percent_encoded(&value.to_string()).replace("%2C", ",");
        self.target.push_str(&format!("{separator}{name}={value}"));
    }
}

/// Reads the body of a response.
pub(crate) type Decoder<T> = fn(Bytes) -> serde_json::Result<T>;

pub(crate) fn from_json<T: DeserializeOwned>(body: Bytes) -> serde_json::Result<T> {
    serde_json::from_slice(&body)
}

/// A request whose response is a `T`, from a function of [`calls`](crate::calls). `Q` is one of
/// [`queries`](crate::queries), and decides which query parameters the call has as methods.
pub struct Call<T, Q = ()> {
    pub(crate) request: Request,
    // The table of endpoints chooses it, so each type's decoder is compiled once, in this crate.
    pub(crate) decoder: Decoder<T>,
    query: PhantomData<fn() -> Q>,
}

impl<T, Q> Clone for Call<T, Q> {
    fn clone(&self) -> Self {
        Call::new(self.request.clone(), self.decoder)
    }
}

impl<T, Q> fmt::Debug for Call<T, Q> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The body can have a secret.
        write!(formatter, "{} {}", self.request.method, self.request.target)
    }
}

impl<T, Q> Call<T, Q> {
    pub(crate) fn new(request: Request, decoder: Decoder<T>) -> Self {
        Call { request, decoder, query: PhantomData }
    }

    pub(crate) fn with(mut self, name: &str, value: Option<impl Display>) -> Self {
        if let Some(value) = value {
            self.request.add_parameter(name, &value);
        }
        self
    }

    /// The path with its query.
    pub fn target(&self) -> &str {
        &self.request.target
    }

    /// Sends these bytes, to an endpoint that takes `application/octet-stream`.
    #[must_use]
    pub fn with_bytes(self, bytes: Bytes) -> Self {
        Call::new(self.request.with_body(OCTETS, bytes), self.decoder)
    }

    /// Sends these lines of JSON, to an endpoint that takes `application/x-ndjson`.
    #[must_use]
    pub fn with_lines(self, lines: Bytes) -> Self {
        Call::new(self.request.with_body(JSON_LINES, lines), self.decoder)
    }

    /// Continues a stream of events after the one with this id.
    #[must_use]
    pub fn after_event(self, id: Option<&str>) -> Self {
        Call::new(self.request.after_event(id), self.decoder)
    }

    /// For a submission whose sender will wait for the job. A local cluster then refuses a task that its worker cannot
    /// run, instead of accepting it with a note.
    #[must_use]
    pub fn refuse_unplaceable(self, refuses: bool) -> Self {
        Call::new(self.request.refuse_unplaceable(refuses), self.decoder)
    }

    /// For a submission whose body may differ between repetitions. The cluster compares this text instead.
    #[must_use]
    pub fn with_fingerprint(self, fingerprint: Option<&str>) -> Self {
        Call::new(self.request.with_header(FINGERPRINT_HEADER, fingerprint), self.decoder)
    }

    /// Fails once the outcome is unknown, for a caller that has to know whether a write took effect twice.
    #[must_use]
    pub fn at_most_once(self) -> Self {
        Call::new(self.request.with_repeat(Repeat::Refused), self.decoder)
    }

    /// Reads the response as another type, such as one with fewer fields.
    pub fn read_as<U: DeserializeOwned>(self) -> Call<U, Q> {
        Call::new(self.request, from_json)
    }
}
