//! Creates the spans of turns, requests and other work, and chooses their level and parent.

use super::TraceContext;
use super::propagator::PROPAGATOR;
use crate::sync::scope::{Scope, current_span};
use devts_proto::NodeId;
use std::fmt::Display;
use tracing::callsite::{DefaultCallsite, Identifier};
use tracing::field::{Field, FieldSet, Value, display};
use tracing::metadata::{Kind, LevelFilter};
use tracing::{Level, Metadata, Span, debug_span, info_span};

const TARGET: &str = "devts::node";

/// Returns whether an event is marked as background traffic, or belongs to one of devts' own protocols.
///
/// Outside of a trace, the spans of such events are at `DEBUG` level. Otherwise an idle cluster would export
/// a constant stream of root spans.
fn is_quiet(event: &str, is_background: bool) -> bool {
    is_background || event.starts_with("devts.")
}

/// Returns whether no subscriber is interested in any span.
///
/// The span macros must not run in that case. If any crate of the program enables the `log` feature of
/// `tracing`, as `tower-sessions` does, they would write a log line for every turn and request.
#[inline]
fn is_tracing_off() -> bool {
    LevelFilter::current() == LevelFilter::OFF
}

/// Creates the span of a request, as a child of the current span.
#[inline]
pub(crate) fn request_scope(event: &str, is_background: bool, to: NodeId, node: NodeId) -> Scope {
    if is_tracing_off() {
        return Scope::default();
    }
    let span = if is_quiet(event, is_background) && current_span().is_none() {
        debug_span!(target: TARGET, "request", event, %to, %node)
    } else {
        info_span!(target: TARGET, "request", event, %to, %node)
    };
    // The request's trace context is read from the innermost span. If a filter hides the new span from the
    // propagator, skip the span, so that the caller's trace is still propagated.
    if let Some(propagator) = PROPAGATOR.get()
        && !span.is_disabled()
        && !propagator.knows(&span)
        && current_span().is_some_and(|caller| propagator.knows(&caller))
    {
        return Scope::default();
    }
    span.into()
}

/// Creates the span of a handler. `parent` is the context that arrived with the event.
#[inline]
pub(crate) fn turn_scope(
    event: &str,
    is_background: bool,
    from: NodeId,
    node: NodeId,
    parent: Option<TraceContext>,
) -> Scope {
    let parent = parent.filter(|parent| !parent.traceparent.is_empty());
    if let Some((parent, propagator)) = parent.zip(PROPAGATOR.get()) {
        let span = unfiltered_turn(event, from, node);
        propagator.set_parent(&span, parent);
        span.into()
    } else if is_tracing_off() {
        Scope::default()
    } else if is_quiet(event, is_background) {
        debug_span!(target: TARGET, "turn", event, %from, %node).into()
    } else {
        info_span!(target: TARGET, "turn", event, %from, %node).into()
    }
}

/// Creates the span of [`SpanKind::resume`](super::SpanKind::resume).
pub(super) fn work_scope<const N: usize>(
    metadata: impl FnOnce() -> &'static Metadata<'static>,
    context: &str,
    values: [&dyn Display; N],
) -> Scope {
    let parent =
        PROPAGATOR.get().and_then(|propagator| Some((propagator, TraceContext::from_text(context)?)));
    if parent.is_none() && LevelFilter::current() < LevelFilter::INFO {
        return Scope::default();
    }
    let metadata = metadata();
    if parent.is_none() && !tracing::dispatcher::get_default(|subscriber| subscriber.enabled(metadata)) {
        return Scope::default();
    }
    let mut fields = metadata.fields().iter();
    let keys: [Field; N] = std::array::from_fn(|_| fields.next().expect("a span kind has `N` fields"));
    let values = values.map(display);
    let values: [(_, Option<&dyn Value>); N] = std::array::from_fn(|at| (&keys[at], Some(&values[at] as _)));
    let span = Span::new_root(metadata, &metadata.fields().value_set(&values));
    if let Some((propagator, parent)) = parent {
        propagator.set_parent(&span, parent);
    }
    span.into()
}

/// Creates a handler's span (named `turn`) without consulting the subscriber's filter. The macros of
/// `tracing` cannot do that.
///
/// This span is the only link between the remote parent and the spans of the handler. If a filter such as
/// `warn,myapp=info` disabled it, each handler would start a new trace.
#[cold]
fn unfiltered_turn(event: &str, from: NodeId, node: NodeId) -> Span {
    static CALLSITE: DefaultCallsite = DefaultCallsite::new(&METADATA);
    static METADATA: Metadata<'static> = Metadata::new(
        "turn",
        TARGET,
        Level::INFO,
        Some(file!()),
        Some(line!()),
        Some(module_path!()),
        FieldSet::new(&["event", "from", "node"], Identifier(&CALLSITE)),
        Kind::SPAN,
    );
    CALLSITE.interest(); // registers the callsite with the subscribers
    let fields = METADATA.fields();
    let keys = ["event", "from", "node"]
        .map(|name| fields.field(name).expect("the field is declared in `METADATA`"));
    let from = display(from);
    let node = display(node);
    let values: [(_, Option<&dyn Value>); 3] =
        [(&keys[0], Some(&event)), (&keys[1], Some(&from)), (&keys[2], Some(&node))];
    Span::new_root(&METADATA, &fields.value_set(&values))
}
