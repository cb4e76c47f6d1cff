//! Marks a thread while it polls a turn, catches the turn's panics, and measures how long it blocks the thread.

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

/// The turn that runs on this thread.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Mark {
    /// The address of the node's core, which is unique while the node exists.
    core: usize,
    /// Whether other turns run at the same time.
    pub(crate) concurrent: bool,
    /// The number of the task, if it is no turn, but a task that one has started.
    pub(crate) task: Option<u64>,
}

thread_local! {
    static TURN: Cell<Option<Mark>> = const { Cell::new(None) };
}

impl Mark {
    pub(crate) fn new(core: &Core) -> Mark {
        Mark { core: std::ptr::from_ref(core).addr(), concurrent: false, task: None }
    }

    /// For concurrent turns. Such a turn must not wait for room, but its requests to this node are answered.
    pub(crate) fn concurrent(core: &Core) -> Mark {
        Mark { concurrent: true, ..Mark::new(core) }
    }
}

/// The turn of this node that runs on this thread.
#[inline]
pub(crate) fn current(core: &Core) -> Option<Mark> {
    on_thread(core).filter(|mark| mark.task.is_none())
}

/// The turn of this node, or the task that one has started, that runs on this thread.
#[inline]
pub(crate) fn on_thread(core: &Core) -> Option<Mark> {
    TURN.get().filter(|mark| mark.core == std::ptr::from_ref(core).addr())
}

/// A future that runs as the node's task with this number, in the current span.
pub(crate) fn as_task(
    core: Arc<Core>,
    task: u64,
    future: BoxFuture<()>,
) -> impl Future<Output = ()> + Send + 'static {
    let mark = Mark { task: Some(task), ..Mark::new(&core) };
    let mut future = Scope::current().instrument(future);
    async move {
        // No other node gets the address of `core` while the task runs.
        let marked = poll_fn(|cx| {
            let _before = Enter(TURN.replace(Some(mark)));
            future.as_mut().poll(cx)
        });
        core.driver.hold(marked).await;
    }
}

/// Restores the earlier mark, also after a panic: a turn can be polled inside another node's.
struct Enter(Option<Mark>);

impl Drop for Enter {
    fn drop(&mut self) {
        TURN.set(self.0);
    }
}

/// Runs a part of a turn with its mark. Returns a panic as text.
pub(crate) fn guard<T>(mark: Mark, part: impl FnOnce() -> T) -> Result<T, String> {
    let _before = Enter(TURN.replace(Some(mark)));
    catch_unwind(AssertUnwindSafe(part)).map_err(|panic| text(&*panic))
}

pub(crate) fn text(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().map(ToString::to_string);
    text.or_else(|| panic.downcast_ref::<String>().cloned())
        .unwrap_or_else(|| "a panic without a text".into())
}

/// Lets other tasks run once, and if turns have taken `long`, also timers and sockets. Otherwise consecutive turns would block a runtime with one thread.
pub(crate) async fn pause(core: &Core, long: bool) {
    let mut paused = false;
    poll_fn(|cx| {
        if std::mem::replace(&mut paused, true) {
            return Poll::Ready(());
        }
        core.driver.release(); // it runs first
        if long {
            core.runtime.wake_later(cx.waker())
        } else {
            cx.waker().wake_by_ref()
        }
        Poll::Pending
    })
    .await;
}

/// A turn that blocks its thread for this long is logged. Other members suspect a silent node after 2 s.
const BLOCKED: Duration = Duration::from_secs(1);

/// Runs a part of the turn `name`, and logs a warning if it blocked the thread and the driver has not warned of that. The driver may share the thread, and
/// then cannot notice. `now` is the time before, and then the time after it.
#[inline]
pub(crate) fn timed<T>(core: &Core, now: &mut Duration, name: &str, part: impl FnOnce() -> T) -> T {
    let warnings = core.pulse.warnings();
    let result = part();
    let start = std::mem::replace(now, core.runtime.now());
    let long = now.saturating_sub(start);
    if long >= BLOCKED && core.pulse.warnings() == warnings {
        core.counted().slow_turns += 1;
        let text = format!(
            "slow turn: `{name}` blocked its thread for {long:.1?}; run such work with `Context::unblock`"
        );
        core.log_problem(log::Level::Warn, "devts::node", &format!("slow {name}"), text);
    }
    result
}

/// The future of a turn, marked and guarded at each poll.
pub(crate) struct Guarded<'a, T> {
    core: &'a Core,
    /// The time before and after each poll.
    now: &'a mut Duration,
    name: &'a str,
    mark: Mark,
    future: Pin<Box<dyn Future<Output = T> + Send + 'a>>,
    /// Whether it has waited, so that `now` is out of date.
    has_waited: bool,
}

impl<'a, T> Guarded<'a, T> {
    pub(crate) fn new(
        core: &'a Core,
        now: &'a mut Duration,
        (name, mark): (&'a str, Mark),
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
                core.log.iter().for_each(|log| log.release());
                Poll::Pending
            }
            Err(text) => Poll::Ready(Err(text)),
        }
    }
}
