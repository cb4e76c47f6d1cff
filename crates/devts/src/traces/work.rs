//! Spans for work that runs apart from its cause, such as a queued job: [`SpanKind`] and [`WorkSpan`].

#[cfg(feature = "tracing")]
use super::callsite::RuntimeCallsite;
use crate::sync::scope::Scope;
use std::fmt::{self, Display};
use std::future::poll_fn;
use std::pin::pin;

/// Returns the trace context of the current span as text, which [`SpanKind::resume`] continues later or in
/// another process.
///
/// The text is the W3C `traceparent`, followed by a space and the `tracestate` if there is one, so it has at
/// most 2 176 bytes. It is empty outside of a trace, without a propagator, and without the feature `tracing`.
/// See [`SpanKind`] for an example.
#[inline]
#[must_use]
pub fn current_context() -> String {
    super::outgoing().map(|context| context.into_text()).unwrap_or_default()
}

/// The name, the target and the `N` field names of the spans for one kind of work. Declare it as a `static`.
///
/// With it, a library can trace its work without depending on `tracing`. Without the feature `tracing` of
/// devts, it creates no spans and costs nothing.
///
/// # Examples
///
/// ```
/// use devts::traces::{SpanKind, current_context};
///
/// static SHIPMENT: SpanKind<1> = SpanKind::new("shop", "shipment", ["order"]);
///
/// struct Order { id: u64, trace: String }
///
/// fn place(id: u64) -> Order {
///     Order { id, trace: current_context() }
/// }
///
/// async fn ship(order: Order) {
///     let span = SHIPMENT.resume(&order.trace, [&order.id]);
///     span.instrument(async { println!("shipping {}", order.id) }).await;
/// }
/// # devts::block_on(async { Ok(ship(place(7)).await) }).unwrap();
/// ```
pub struct SpanKind<const N: usize> {
    target: &'static str,
    name: &'static str,
    fields: [&'static str; N],
    #[cfg(feature = "tracing")]
    callsite: RuntimeCallsite,
}

impl<const N: usize> SpanKind<N> {
    /// Describes spans of the level `INFO`.
    pub const fn new(target: &'static str, name: &'static str, fields: [&'static str; N]) -> SpanKind<N> {
        SpanKind {
            target,
            name,
            fields,
            #[cfg(feature = "tracing")]
            callsite: RuntimeCallsite::new(),
        }
    }

    /// Creates a span that continues the trace of `context`, a text from [`current_context`]. If the text is
    /// empty or invalid, the span starts a new trace. It is never a child of the current span.
    ///
    /// A span that continues a trace is created regardless of the subscriber's filter, because it is the only
    /// link between that trace and the spans of the work.
    #[inline]
    pub fn resume(&'static self, context: &str, values: [&dyn Display; N]) -> WorkSpan {
        #[cfg(feature = "tracing")]
        {
            let metadata = || self.callsite.metadata_for(self.target, self.name, &self.fields);
            WorkSpan(super::spans::work_scope(metadata, context, values))
        }
        #[cfg(not(feature = "tracing"))]
        {
            _ = (context, values);
            WorkSpan(Scope::default())
        }
    }

    /// Creates a span that starts a new trace, for work without a cause, such as a periodic job.
    #[inline]
    pub fn root(&'static self, values: [&dyn Display; N]) -> WorkSpan {
        self.resume("", values)
    }
}

impl<const N: usize> fmt::Debug for SpanKind<N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "span `{}` of `{}` with {:?}", self.name, self.target, self.fields)
    }
}

/// The span of one piece of work. Created by a [`SpanKind`], and closed when it is dropped.
///
/// With the feature `tracing`, it converts into a `tracing::Span`.
#[derive(Debug)]
#[must_use = "work is in the span only inside `instrument` or `in_scope`"]
pub struct WorkSpan(Scope);

impl WorkSpan {
    /// Runs a closure in the span. See [`WorkSpan::instrument`] for asynchronous work.
    #[inline]
    pub fn in_scope<T>(&self, work: impl FnOnce() -> T) -> T {
        self.0.enter(work)
    }

    /// Runs a future in the span. See [`SpanKind`] for an example.
    ///
    /// # Cancel safety
    ///
    /// The same as that of `future`.
    pub async fn instrument<F: IntoFuture>(self, future: F) -> F::Output {
        let mut future = pin!(self.in_scope(|| future.into_future()));
        poll_fn(|cx| self.in_scope(|| future.as_mut().poll(cx))).await
    }
}

#[cfg(feature = "tracing")]
impl From<WorkSpan> for tracing::Span {
    fn from(span: WorkSpan) -> tracing::Span {
        span.0.into()
    }
}
