//! Support for running a *turn*: one execution of a handler, hook or closure. Records in a thread-local that
//! a turn is being polled, catches its panics, and measures how long it blocks the thread.

use crate::node_core::Core;
use crate::sync::scope::Scope;
use devts_rt::BoxFuture;
use std::any::Any;
use std::cell::Cell;
use std::future::{Future, poll_fn};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

/// Identifies the turn or task that is running on the current thread.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TurnMarker {
    /// The address of the node's core, which is unique while the node exists.
    core: usize,
    /// Whether a turn is polling a future that it will not wait for.
    is_detached: bool,
    /// The task id if a spawned task is running, or `None` if a handler, hook or closure is.
    pub(crate) task: Option<u64>,
}

thread_local! {
    static TURN: Cell<Option<TurnMarker>> = const { Cell::new(None) };
}

impl TurnMarker {
    pub(crate) fn new(core: &Core) -> TurnMarker {
        TurnMarker { core: std::ptr::from_ref(core).addr(), is_detached: false, task: None }
    }

    /// Returns the mark for a future that a turn polls once, and then leaves to a task. Like the turn, it
    /// must not wait for capacity, but its requests cannot deadlock the node.
    pub(crate) fn detached(core: &Core) -> TurnMarker {
        TurnMarker { is_detached: true, ..TurnMarker::new(core) }
    }
}

/// Returns the mark of the current thread, if it is running a handler, hook or closure of this node.
#[inline]
pub(crate) fn current(core: &Core) -> Option<TurnMarker> {
    on_thread(core).filter(|mark| mark.task.is_none())
}

/// Returns whether the node's other turns have to wait while the caller waits.
#[inline]
pub(crate) fn blocks_node(core: &Core) -> bool {
    current(core).is_some_and(|mark| !mark.is_detached)
}

/// Returns the mark of the current thread, if it is running a handler, hook, closure or spawned task of this
/// node.
#[inline]
pub(crate) fn on_thread(core: &Core) -> Option<TurnMarker> {
    TURN.get().filter(|mark| mark.core == std::ptr::from_ref(core).addr())
}

/// Wraps a future so that it runs as the node's task `task`, in the current tracing span.
pub(crate) fn as_task(
    core: Arc<Core>,
    task: u64,
    future: BoxFuture<()>,
) -> impl Future<Output = ()> + Send + 'static {
    let mark = TurnMarker { task: Some(task), ..TurnMarker::new(&core) };
    let mut future = Scope::current().instrument(future);
    async move {
        // The task keeps `core` alive, so no other node can reuse the address in `mark`.
        let marked = poll_fn(|cx| {
            let _before = Enter(TURN.replace(Some(mark)));
            future.as_mut().poll(cx)
        });
        core.driver.hold(marked).await;
    }
}

/// Restores the thread's previous mark on drop, even after a panic. There can be a previous mark because one
/// node's handler can be polled inside another's.
struct Enter(Option<TurnMarker>);

impl Drop for Enter {
    fn drop(&mut self) {
        TURN.set(self.0);
    }
}

/// Runs a closure with `mark` set on the current thread.
#[inline]
pub(crate) fn marked<T>(mark: TurnMarker, part: impl FnOnce() -> T) -> T {
    let _before = Enter(TURN.replace(Some(mark)));
    part()
}

/// Like [`marked`], but catches a panic and returns its message.
pub(crate) fn guard<T>(mark: TurnMarker, part: impl FnOnce() -> T) -> Result<T, String> {
    marked(mark, || catch_unwind(AssertUnwindSafe(part)).map_err(|panic| text(&*panic)))
}

pub(crate) fn text(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().map(ToString::to_string);
    text.or_else(|| panic.downcast_ref::<String>().cloned())
        .unwrap_or_else(|| "a panic without a message".into())
}

/// Yields once to other tasks. With `long`, also lets the runtime poll timers and sockets, which back-to-back
/// handlers would otherwise starve on a single-threaded runtime.
pub(crate) async fn yield_now(core: &Core, long: bool) {
    let mut has_yielded = false;
    poll_fn(|cx| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        core.driver.release(); // so that the driver runs before us
        if long {
            core.runtime.wake_later(cx.waker())
        } else {
            cx.waker().wake_by_ref()
        }
        Poll::Pending
    })
    .await;
}

/// A handler that blocks its thread for this long is logged. For comparison, other members suspect a silent
/// node after 2 s.
const BLOCKED: Duration = Duration::from_secs(1);

/// Runs one poll of the handler, hook or closure called `name`, and warns if it blocked the thread. `now`
/// must hold the start time, and is updated to the end time.
///
/// The driver's watchdog normally logs this warning, but cannot if it shares the blocked thread.
#[inline]
pub(crate) fn timed<T>(core: &Core, now: &mut Duration, name: &str, part: impl FnOnce() -> T) -> T {
    timed_with_advice(core, now, name, "run such work with `Context::unblock`", part)
}

/// Like [`timed`], with another end of the warning. If calls are nested, only the innermost one warns.
#[inline]
pub(crate) fn timed_with_advice<T>(
    core: &Core,
    now: &mut Duration,
    name: &str,
    advice: &str,
    part: impl FnOnce() -> T,
) -> T {
    let warnings = core.turn_counter.warnings();
    let result = part();
    let start = std::mem::replace(now, core.runtime.now());
    let long = now.saturating_sub(start);
    if long >= BLOCKED && core.turn_counter.warnings() == warnings {
        core.turn_counter.warn();
        core.counted().slow_turns += 1;
        let text = format!("slow turn: `{name}` blocked its thread for {long:.1?}; {advice}");
        core.log_problem(log::Level::Warn, "devts::node", &format!("slow {name}"), text);
    }
    result
}

/// Wraps the future of a handler, hook or closure. Each poll marks the thread, catches panics and is timed.
pub(crate) struct Guarded<'a, T> {
    core: &'a Core,
    /// The cached clock, updated around each poll.
    now: &'a mut Duration,
    name: &'a str,
    mark: TurnMarker,
    future: Pin<Box<dyn Future<Output = T> + Send + 'a>>,
    /// Whether the future has been suspended, which makes `now` stale.
    has_waited: bool,
}

impl<'a, T> Guarded<'a, T> {
    pub(crate) fn new(
        core: &'a Core,
        now: &'a mut Duration,
        (name, mark): (&'a str, TurnMarker),
        future: Pin<Box<dyn Future<Output = T> + Send + 'a>>,
    ) -> Guarded<'a, T> {
        Guarded { core, now, name, mark, future, has_waited: false }
    }
}

impl<T> Future for Guarded<'_, T> {
    type Output = Result<T, String>;

    #[inline]
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<T, String>> {
        let Guarded { core, now, name, mark, future, has_waited } = &mut *self;
        if *has_waited {
            **now = core.runtime.now();
        }
        match timed(core, now, name, || guard(*mark, || future.as_mut().poll(cx))) {
            Ok(Poll::Ready(value)) => Poll::Ready(Ok(value)),
            Ok(Poll::Pending) => {
                *has_waited = true;
                // The handler may be waiting for a peer to respond to an event that it has emitted. Events
                // are sent only once they are durable, so let the journal writer persist them now.
                core.log.iter().for_each(|log| log.release());
                Poll::Pending
            }
            Err(text) => Poll::Ready(Err(text)),
        }
    }
}
