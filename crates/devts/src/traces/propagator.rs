//! Bridges to the application's tracing library, which converts between spans and W3C trace context.

#![allow(
    clippy::disallowed_types,
    reason = "OpenTelemetry's propagators use a `HashMap` for headers, and we never iterate over it"
)]

use super::{MAX_TRACESTATE, TraceContext};
use crate::sync::scope::current_span;
use std::collections::HashMap;
use std::sync::OnceLock;
use tracing::Span;

type Headers = HashMap<String, String>;
type Inject = Box<dyn Fn(&Span, &mut Headers) + Send + Sync>;
type Extract = Box<dyn Fn(&Span, &Headers) + Send + Sync>;

pub(super) struct Propagator {
    inject: Inject,
    extract: Extract,
}

pub(super) static PROPAGATOR: OnceLock<Propagator> = OnceLock::new();

/// Propagates [W3C trace context](https://www.w3.org/TR/trace-context/) between nodes.
///
/// `inject` writes the headers `traceparent` and `tracestate` of a span; other headers are not sent.
/// `extract` makes the remote span that the headers describe the parent of a new span.
///
/// Each event, `send`, `request` and `open` then carries the context of the span in which it was sent, and
/// its handler continues that trace. The propagator applies to all nodes of the process. Only the first call
/// of this function or of [`propagate_traces`] has an effect.
///
/// With [OpenTelemetry](https://docs.rs/tracing-opentelemetry):
///
/// ```
/// use opentelemetry::propagation::TextMapPropagator;
/// use opentelemetry_sdk::propagation::TraceContextPropagator;
/// use tracing_opentelemetry::OpenTelemetrySpanExt;
///
/// devts::traces::propagate_trace_context(
///     |span, headers| TraceContextPropagator::new().inject_context(&span.context(), headers),
///     |span, headers| _ = span.set_parent(TraceContextPropagator::new().extract(headers)),
/// );
/// ```
pub fn propagate_trace_context(
    inject: impl Fn(&Span, &mut HashMap<String, String>) + Send + Sync + 'static,
    extract: impl Fn(&Span, &HashMap<String, String>) + Send + Sync + 'static,
) {
    _ = PROPAGATOR.set(Propagator { inject: Box::new(inject), extract: Box::new(extract) });
}

/// Propagates only the W3C `traceparent` between nodes. Prefer [`propagate_trace_context`], which also passes
/// on `tracestate`.
///
/// `read` returns the `traceparent` of a span, and `continue_from` makes the remote span that a `traceparent`
/// describes the parent of a new span.
///
/// ```
/// use opentelemetry::propagation::TextMapPropagator;
/// use opentelemetry_sdk::propagation::TraceContextPropagator;
/// use std::collections::HashMap;
/// use tracing_opentelemetry::OpenTelemetrySpanExt;
///
/// devts::traces::propagate_traces(
///     |span| {
///         let mut headers = HashMap::new();
///         TraceContextPropagator::new().inject_context(&span.context(), &mut headers);
///         headers.remove("traceparent")
///     },
///     |span, traceparent| {
///         let headers = HashMap::from([("traceparent".to_owned(), traceparent.to_owned())]);
///         _ = span.set_parent(TraceContextPropagator::new().extract(&headers));
///     },
/// );
/// ```
pub fn propagate_traces(
    read: impl Fn(&Span) -> Option<String> + Send + Sync + 'static,
    continue_from: impl Fn(&Span, &str) + Send + Sync + 'static,
) {
    propagate_trace_context(
        move |span, headers| headers.extend(read(span).map(|value| ("traceparent".into(), value))),
        move |span, headers| continue_from(span, &headers["traceparent"]),
    );
}

/// Returns the context to send with a message, or `None` if no propagator is installed.
#[inline]
pub(crate) fn outgoing() -> Option<Box<TraceContext>> {
    PROPAGATOR.get().map(Propagator::current)
}

impl Propagator {
    /// Returns the context of the current span. It is boxed to keep the result a single word on the untraced
    /// fast path.
    #[cold]
    fn current(&self) -> Box<TraceContext> {
        Box::new(current_span().map(|span| self.context_of(&span)).unwrap_or_default())
    }

    /// Returns whether the tracing library can see this span. A per-layer filter can hide an enabled span
    /// from it.
    pub(super) fn knows(&self, span: &Span) -> bool {
        !self.context_of(span).traceparent.is_empty()
    }

    fn context_of(&self, span: &Span) -> TraceContext {
        let mut headers = Headers::new();
        (self.inject)(span, &mut headers);
        let Some(traceparent) = headers.remove("traceparent") else { return TraceContext::default() };
        TraceContext { traceparent, tracestate: truncated(headers.remove("tracestate").unwrap_or_default()) }
    }

    pub(super) fn set_parent(&self, span: &Span, parent: TraceContext) {
        let mut headers = Headers::from([("traceparent".into(), parent.traceparent)]);
        if !parent.tracestate.is_empty() {
            headers.insert("tracestate".into(), parent.tracestate);
        }
        (self.extract)(span, &headers);
    }
}

/// Shortens an oversized `tracestate` by whole entries, starting with the oldest ones at its end.
fn truncated(mut tracestate: String) -> String {
    while tracestate.len() > MAX_TRACESTATE {
        tracestate.truncate(tracestate.rfind(',').unwrap_or(0));
    }
    tracestate
}
