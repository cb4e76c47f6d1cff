//! `Polled`: a future that the node polls in its own turns, for the disk operations that a commit waits for.
//!
//! With `Cx::then`, such an operation would start only once a new task has been polled, and its result would
//! return through that task. Here it starts in the current turn, and its thread queues the next turn
//! directly.

use crate::server::Server;
use crate::server::context::{Cx, Handle};
use crate::support::sync::lock;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, ready};
use std::fmt;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake};
use std::time::Duration;

/// At most one running future. Dropping it discards the result.
pub(in crate::server) struct Polled<T>(Option<(BoxFuture<'static, T>, Arc<TurnWaker>)>);

struct TurnWaker {
    node: Handle,
    turn: fn(&mut Server, &mut Cx),
    woken_at: Mutex<Option<Duration>>,
}

impl Wake for TurnWaker {
    fn wake(self: Arc<Self>) {
        *lock(&self.woken_at) = Some(self.node.now());
        self.node.post(self.turn);
    }
}

impl<T: Send + 'static> Polled<T> {
    /// Polls `future` for the first time. `turn` runs whenever it may have completed, and must call
    /// [`take_output`](Polled::take_output).
    pub(in crate::server) fn start(
        cx: &Cx,
        future: impl Future<Output = T> + Send + 'static,
        turn: fn(&mut Server, &mut Cx),
    ) -> Polled<T> {
        let waker = Arc::new(TurnWaker { node: cx.handle(), turn, woken_at: Mutex::default() });
        let mut future = future.boxed();
        if let Poll::Ready(output) = future.poll_unpin(&mut Context::from_waker(&waker.clone().into())) {
            future = ready(output).boxed();
            waker.wake_by_ref();
        }
        Polled(Some((future, waker)))
    }

    pub(super) fn is_running(&self) -> bool {
        self.0.is_some()
    }

    /// Returns when the future last queued a turn. A busy node runs that turn much later.
    pub(super) fn woken_at(&self) -> Option<Duration> {
        *lock(&self.0.as_ref()?.1.woken_at)
    }

    /// Returns the output once, if the future has completed.
    pub(in crate::server) fn take_output(&mut self) -> Option<T> {
        let (mut future, waker) = self.0.take()?;
        match future.poll_unpin(&mut Context::from_waker(&waker.clone().into())) {
            Poll::Ready(output) => Some(output),
            Poll::Pending => {
                self.0 = Some((future, waker));
                None
            }
        }
    }
}

impl<T> Default for Polled<T> {
    fn default() -> Polled<T> {
        Polled(None)
    }
}

impl<T> fmt::Debug for Polled<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Polled").field("is_running", &self.0.is_some()).finish()
    }
}
