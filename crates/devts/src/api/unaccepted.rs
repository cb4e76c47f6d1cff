//! Waiting for capacity in the outgoing buffer, shared by the futures of `emit`, `send`, `request` and
//! `open`.

use crate::node_core::Core;
use crate::node_core::turn;
use crate::queues::outbox::{Caller, Refused};
use std::task::{Context, Poll};

/// A caller that may have to wait for capacity. Dropping it removes it from the wait queue.
#[derive(Debug)]
pub(crate) struct WaitingCaller<'a> {
    core: &'a Core,
    key: Option<u64>,
}

impl<'a> WaitingCaller<'a> {
    pub(crate) fn new(core: &'a Core) -> WaitingCaller<'a> {
        WaitingCaller { core, key: None }
    }

    /// Classifies the caller by where the future is being polled: in a handler, hook or closure (which must
    /// not wait), in one of the node's tasks, or outside of the node.
    #[inline]
    pub(crate) fn caller<'b>(&'b mut self, cx: &'b Context<'_>) -> Caller<'b> {
        let key = &mut self.key;
        let waker = cx.waker();
        match turn::on_thread(self.core) {
            Some(mark) if mark.task.is_some() => Caller::Task { key, waker },
            Some(_) => Caller::Turn,
            None => Caller::Outside { key, waker },
        }
    }

    /// Kept out of line, so that `drop` is small enough to be inlined on the fast path, where the caller
    /// never waits.
    #[cold]
    fn leave_wait_queue(&self, key: u64) {
        self.core.outbox().forget(key);
    }
}

impl Drop for WaitingCaller<'_> {
    #[inline]
    fn drop(&mut self) {
        if let Some(key) = self.key {
            self.leave_wait_queue(key);
        }
    }
}

/// An event that the outbox has not accepted yet.
#[derive(Debug)]
pub(crate) struct Unaccepted<'a, E> {
    event: Option<E>,
    caller: WaitingCaller<'a>,
}

/// The event is never pinned; it is moved out on completion.
impl<E> Unpin for Unaccepted<'_, E> {}

impl<'a, E> Unaccepted<'a, E> {
    pub(crate) fn new(core: &'a Core, event: E) -> Unaccepted<'a, E> {
        Unaccepted { event: Some(event), caller: WaitingCaller::new(core) }
    }

    pub(crate) fn core(&self) -> &'a Core {
        self.caller.core
    }

    /// Passes the event to `accept`, and returns `Pending` while that returns [`Refused::Wait`]. Once this is
    /// ready, the caller must [take](Unaccepted::take) the event.
    #[inline]
    pub(crate) fn poll(
        &mut self,
        cx: &Context<'_>,
        accept: impl FnOnce(&Core, &E, Caller<'_>) -> Result<(), Refused>,
    ) -> Poll<Result<(), Refused>> {
        let event = self.event.as_ref().expect("future polled after completion");
        match accept(self.caller.core, event, self.caller.caller(cx)) {
            Err(Refused::Wait) => {
                self.caller.core.driver.release(); // flush now: the caller may block its thread while it waits
                Poll::Pending
            }
            result => Poll::Ready(result),
        }
    }

    /// Moves the event out. Panics if called twice.
    #[inline]
    pub(crate) fn take(&mut self) -> E {
        self.event.take().expect("future polled after completion")
    }
}
