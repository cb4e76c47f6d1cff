//! Integration with the `tracing` crate, including distributed traces.
//!
//! With the `tracing` feature, handlers and requests run in spans. To continue a trace on the receiving node,
//! install a propagator with `propagate_trace_context`. To keep background work out of the current trace, use
//! [`untraced`]. To keep heartbeats and polling from starting traces, mark their events as
//! [background traffic](crate::Event::BACKGROUND). To continue a trace in work that is stored and runs later,
//! use [`current_context`] and [`SpanKind`].

// Wire format: in a process that has installed a propagator, each message is preceded by a
// `devts.traceparent` event. That event is sent even if the context is empty, for two reasons. It replaces
// any context left over from a previous message that was refused or had no handler. And it keeps the message
// from being handled in one batch with the previous message, which would put both in the same span.
//
// A `tracestate` is sent in an additional event of the same type, ahead of the `traceparent`. A node that
// does not support `tracestate` cannot decode that event and uses the last one before the message, so it
// still continues the trace and reports no unknown event.

#[cfg(feature = "tracing")]
mod callsite;
#[cfg(feature = "tracing")]
mod propagator;
#[cfg(feature = "tracing")]
mod spans;
mod work;

pub use crate::sync::scope::untraced;
#[cfg(feature = "tracing")]
pub use propagator::{propagate_trace_context, propagate_traces};
pub use work::{SpanKind, WorkSpan, current_context};
#[cfg(feature = "tracing")]
pub(crate) use {
    propagator::outgoing,
    spans::{request_scope, turn_scope},
};

#[cfg(not(feature = "tracing"))]
pub(crate) use disabled::{outgoing, request_scope, turn_scope};

use devts_codec::encode::{self, Codec, WithCodec};
use devts_codec::schema::{AnyValue, ValueToSend};

/// The name of the events that carry the trace context of the next message.
pub(crate) const TRACEPARENT: &str = "devts.traceparent";
/// The longest `traceparent` that is accepted, in bytes. A version 0 header is 55 bytes long.
const MAX_TRACEPARENT: usize = 127;
/// The longest `tracestate` that is propagated, in bytes. W3C requires support for at least 512.
const MAX_TRACESTATE: usize = 2048;

/// The W3C trace context of a message. Both fields are empty for a message outside of any trace.
#[derive(Debug, Default)]
pub(crate) struct TraceContext {
    traceparent: String,
    tracestate: String,
}

impl TraceContext {
    /// Encodes the bodies of the events that precede the message.
    ///
    /// Context that does not fit into `max_message` is left out, so that tracing cannot make a message fail.
    pub(crate) fn encode(
        &self,
        max_message: usize,
    ) -> impl Iterator<Item = ValueToSend<'static, dyn AnyValue>> {
        let state = (!self.tracestate.is_empty())
            .then(|| WithCodec(Codec::Postcard, &(&self.traceparent, &self.tracestate)).to_vec());
        let parent = WithCodec(Codec::Postcard, &self.traceparent).to_vec();
        let bodies = state.into_iter().chain([parent]).map(|body| body.expect("strings can be encoded"));
        bodies.filter(move |body| body.len() <= max_message).map(ValueToSend::Encoded)
    }

    /// Returns the text that [`current_context`] describes.
    fn into_text(self) -> String {
        match self {
            TraceContext { traceparent, .. } if traceparent.len() > MAX_TRACEPARENT => String::new(),
            TraceContext { traceparent, tracestate } if tracestate.is_empty() => traceparent,
            TraceContext { traceparent, tracestate } => format!("{traceparent} {tracestate}"),
        }
    }

    /// Reverses [`TraceContext::into_text`]. Returns `None` if the text describes no trace.
    #[cfg(feature = "tracing")]
    fn from_text(text: &str) -> Option<TraceContext> {
        let (traceparent, tracestate) = text.split_once(' ').unwrap_or((text, ""));
        let is_valid =
            (1..=MAX_TRACEPARENT).contains(&traceparent.len()) && tracestate.len() <= MAX_TRACESTATE;
        is_valid.then(|| TraceContext { traceparent: traceparent.into(), tracestate: tracestate.into() })
    }

    /// Updates the context from the body of a received event. Invalid context starts a new trace, as W3C
    /// specifies.
    pub(crate) fn receive(&mut self, body: &[u8]) {
        if let Ok((traceparent, tracestate)) = encode::decode(body) {
            *self = TraceContext { traceparent, tracestate };
        } else {
            // The `tracestate` is kept only if it belongs to this `traceparent`, and not to a refused
            // message.
            let traceparent: String = encode::decode(body).unwrap_or_default();
            if traceparent != self.traceparent {
                *self = TraceContext { traceparent, tracestate: String::new() };
            }
        }
        if self.traceparent.len() > MAX_TRACEPARENT || self.tracestate.len() > MAX_TRACESTATE {
            *self = TraceContext::default();
        }
    }
}

/// Stubs for builds without the `tracing` feature, in which a node sends no context and creates no spans.
#[cfg(not(feature = "tracing"))]
mod disabled {
    use super::TraceContext;
    use crate::sync::scope::Scope;
    use devts_proto::NodeId;

    #[inline]
    pub(crate) fn outgoing() -> Option<Box<TraceContext>> {
        None
    }

    #[inline]
    pub(crate) fn request_scope(_: &str, _: bool, _: NodeId, _: NodeId) -> Scope {
        Scope::default()
    }

    #[inline]
    pub(crate) fn turn_scope(_: &str, _: bool, _: NodeId, _: NodeId, _: Option<TraceContext>) -> Scope {
        Scope::default()
    }
}
