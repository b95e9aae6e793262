//! W3C Trace Context, in `traceparent` and `tracestate`: continues traces that clients have started.

use axum::http::{HeaderMap, HeaderName, HeaderValue};
use opentelemetry::Context;
use opentelemetry::propagation::{Extractor, Injector, TextMapPropagator};
use opentelemetry::trace::{SpanContext, TraceContextExt};
use opentelemetry_sdk::propagation::TraceContextPropagator;

const PARENT: &str = "traceparent";
const STATE: &str = "tracestate";
/// The longest `tracestate` that is forwarded, in bytes: the minimum that the W3C recommends.
const STATE_BYTES: usize = 512;

/// The trace context of a request.
struct Read<'a> {
    parent: Option<&'a str>,
    state: String,
}

impl<'a> Read<'a> {
    fn of(headers: &'a HeaderMap) -> Read<'a> {
        let mut state = String::new();
        let lines = headers.get_all(STATE).iter().filter_map(|line| line.to_str().ok());
        for member in
            lines.flat_map(|line| line.split(',')).map(str::trim).filter(|member| !member.is_empty())
        {
            if state.len() + member.len() >= STATE_BYTES {
                break;
            }
            if !state.is_empty() {
                state.push(',');
            }
            state.push_str(member);
        }
        Read { parent: headers.get(PARENT).and_then(|parent| parent.to_str().ok()), state }
    }
}

impl Extractor for Read<'_> {
    fn get(&self, key: &str) -> Option<&str> {
        match key {
            PARENT => self.parent,
            STATE => Some(self.state.as_str()).filter(|state| !state.is_empty()),
            _ => None,
        }
    }

    fn keys(&self) -> Vec<&str> {
        vec![PARENT, STATE]
    }
}

struct Write<'a>(&'a mut HeaderMap);

impl Injector for Write<'_> {
    fn set(&mut self, key: &str, value: String) {
        let name = HeaderName::try_from(key);
        let value = HeaderValue::try_from(value);
        if let (Ok(name), Ok(value)) = (name, value)
            && !value.is_empty()
        {
            self.0.insert(name, value);
        }
    }
}

/// The context of the span that the headers name, or an empty one.
pub(super) fn parent(headers: &HeaderMap) -> Context {
    TraceContextPropagator::new().extract_with_context(&Context::new(), &Read::of(headers))
}

/// Replaces the trace context in the headers with that of a span.
pub(super) fn put(span: &SpanContext, headers: &mut HeaderMap) {
    for name in [PARENT, STATE] {
        headers.remove(name);
    }
    let context = Context::new().with_remote_span_context(span.clone());
    TraceContextPropagator::new().inject_context(&context, &mut Write(headers));
}
