//! Waiting for room in the outgoing buffer: what the futures of `emit`, `send`, `request` and `open` share.

use crate::node_core::Core;
use crate::node_core::turn;
use crate::queues::outbox::{Caller, Refused};
use std::task::{Context, Poll};

/// A caller that may have to wait for room. Dropping it gives up its place among the others.
#[derive(Debug)]
pub(crate) struct WaitingCaller<'a> {
    core: &'a Core,
    key: Option<u64>,
}

impl<'a> WaitingCaller<'a> {
    pub(crate) fn new(core: &'a Core) -> WaitingCaller<'a> {
        WaitingCaller { core, key: None }
    }

    /// Whether the future is polled in a turn, or by a caller that may wait.
    #[inline]
    pub(crate) fn caller<'b>(&'b mut self, cx: &'b Context<'_>) -> Caller<'b> {
        let (key, waker) = (&mut self.key, cx.waker());
        match turn::on_thread(self.core) {
            Some(mark) if mark.task.is_some() => Caller::Task { key, waker },
            Some(_) => Caller::Turn,
            None => Caller::Outside { key, waker },
        }
    }

    /// Apart from `drop`, which the compiler then puts into the loop of a caller that never waits.
    #[cold]
    fn give_up(&self, key: u64) {
        self.core.outbox().forget(key);
    }
}

impl Drop for WaitingCaller<'_> {
    #[inline]
    fn drop(&mut self) {
        if let Some(key) = self.key {
            self.give_up(key);
        }
    }
}

/// An event that is not accepted yet.
#[derive(Debug)]
pub(crate) struct Unaccepted<'a, E> {
    event: Option<E>,
    caller: WaitingCaller<'a>,
}

/// The event is moved out and never pinned.
impl<E> Unpin for Unaccepted<'_, E> {}

impl<'a, E> Unaccepted<'a, E> {
    pub(crate) fn new(core: &'a Core, event: E) -> Unaccepted<'a, E> {
        Unaccepted { event: Some(event), caller: WaitingCaller::new(core) }
    }

    pub(crate) fn core(&self) -> &'a Core {
        self.caller.core
    }

    /// Passes the event to `accept`, and waits while that returns [`Refused::Wait`]. Afterwards the event must be [taken](Unaccepted::take).
    #[inline]
    pub(crate) fn poll(
        &mut self,
        cx: &Context<'_>,
        accept: impl FnOnce(&Core, &E, Caller<'_>) -> Result<(), Refused>,
    ) -> Poll<Result<(), Refused>> {
        let event = self.event.as_ref().expect("not polled after its end");
        match accept(self.caller.core, event, self.caller.caller(cx)) {
            Err(Refused::Wait) => {
                self.caller.core.driver.release(); // the caller may block its thread until there is room
                Poll::Pending
            }
            result => Poll::Ready(result),
        }
    }

    /// Takes the event out, once.
    #[inline]
    pub(crate) fn take(&mut self) -> E {
        self.event.take().expect("not polled after its end")
    }
}
