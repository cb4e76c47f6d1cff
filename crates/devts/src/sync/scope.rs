//! Carries the current `tracing` span to work that runs later, in another task or on another thread.
//!
//! Without the feature `tracing`, a [`Scope`] is empty and its methods compile to nothing.

use std::cell::Cell;
#[cfg(feature = "tracing")]
use tracing::Span;

thread_local! {
    /// Whether this thread is inside [`untraced`]. `tracing` has no way to leave the current span
    /// temporarily.
    static UNTRACED: Cell<bool> = const { Cell::new(false) };
}

/// Runs a closure so that the tasks it spawns and the messages it sends are not part of the current trace.
///
/// A task normally runs in the span in which it was spawned, and keeps that span open until it completes. Use
/// this function for background tasks that outlive the request that starts them, and for work that serves
/// many requests at once. It has no effect without the feature `tracing`.
///
/// ```
/// # struct Quiet;
/// # #[devts::node("quiet")] impl devts::Node for Quiet {}
/// # async fn refresh_cache_forever() {}
/// # fn main() -> devts::Result { devts::block_on(async {
/// # let process = devts::Process::new(());
/// let node = process.join(Quiet).await?;
/// devts::traces::untraced(|| node.spawn(refresh_cache_forever()));
/// # Ok(node.stop().await?) }) }
/// ```
pub fn untraced<T>(work: impl FnOnce() -> T) -> T {
    let _restore = Restore(UNTRACED.replace(true));
    work()
}

/// Restores the previous value of [`UNTRACED`], even during a panic.
struct Restore(bool);

impl Drop for Restore {
    fn drop(&mut self) {
        UNTRACED.set(self.0);
    }
}

/// Returns the span that new work belongs to, if any.
#[cfg(feature = "tracing")]
pub(crate) fn current_span() -> Option<Span> {
    Some(Span::current()).filter(|span| !span.is_disabled() && !UNTRACED.get())
}

/// The span in which work was requested. It stays open at least as long as this value exists.
#[derive(Debug, Default)]
pub struct Scope {
    #[cfg(feature = "tracing")]
    span: Option<Span>,
}

impl Scope {
    /// Captures the current span.
    #[inline]
    pub fn current() -> Scope {
        Scope {
            #[cfg(feature = "tracing")]
            span: current_span(),
        }
    }

    /// Returns whether there is no span to enter.
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        cfg_select! {
            feature = "tracing" => self.span.is_none(),
            _ => true,
        }
    }

    /// Runs `work` in the span. Without a span it runs [`untraced`], because the current span, if any,
    /// belongs to unrelated work.
    #[inline]
    pub(crate) fn resume<T>(&self, work: impl FnOnce() -> T) -> T {
        let _restore = Restore(UNTRACED.replace(self.is_empty()));
        self.enter(work)
    }

    /// Runs `work` in the span, if there is one.
    #[inline]
    pub fn enter<T>(&self, work: impl FnOnce() -> T) -> T {
        #[cfg(feature = "tracing")]
        let _entered = self.span.as_ref().map(Span::enter);
        work()
    }

    /// Enters the span whenever `future` is polled. Allocates only if there is a span.
    #[inline]
    pub(crate) fn instrument<'a>(self, future: Boxed<'a>) -> Boxed<'a> {
        #[cfg(feature = "tracing")]
        if let Some(span) = self.span {
            return Box::pin(tracing::Instrument::instrument(future, span));
        }
        future
    }
}

type Boxed<'a> = std::pin::Pin<Box<dyn Future<Output = ()> + Send + 'a>>;

#[cfg(feature = "tracing")]
impl From<Span> for Scope {
    #[inline]
    fn from(span: Span) -> Scope {
        Scope { span: Some(span).filter(|span| !span.is_disabled()) }
    }
}

#[cfg(feature = "tracing")]
impl From<Scope> for Span {
    fn from(scope: Scope) -> Span {
        scope.span.unwrap_or_else(Span::none)
    }
}
