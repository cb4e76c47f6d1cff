//! The part of a [`Channel`](super::Channel) that does not depend on its message types.

use super::ChannelError;
use crate::node_core::{Core, turn};
use crate::queues::command::Command;
use crate::queues::endpoint::Endpoint;
use bytes::Bytes;
use devts_proto::engine::ChannelEnd;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::task::{Context, Poll, Waker};

/// One end of a channel. Dropping it notifies the other end.
///
/// The turn that handles the opening event shares it with the user. A handler that fails drops its `Channel`
/// before it returns the error, and the notification has to wait for that error.
pub(crate) struct End {
    pub(super) core: Arc<Core>,
    pub(super) endpoint: Arc<Endpoint>,
    is_accepted: AtomicBool,
}

impl End {
    pub(crate) fn new(core: Arc<Core>, endpoint: Arc<Endpoint>) -> Arc<End> {
        Arc::new(End { core, is_accepted: AtomicBool::new(endpoint.is_opener), endpoint })
    }

    /// Returns `false` if the channel has already been accepted.
    pub(super) fn accept(&self) -> bool {
        !self.is_accepted.swap(true, Relaxed)
    }

    /// Records the error of the handler, for when this end is dropped.
    pub(crate) fn fail(&self, text: String) {
        _ = self.endpoint.own_failure.set(text);
    }

    pub(super) fn poll_capacity(&self, wait: (&mut Option<u64>, &Waker)) -> Poll<Result<(), ChannelError>> {
        match self.endpoint.poll_capacity(self.core.config.engine.initial_channel_window(), Some(wait)) {
            Ok(()) => Poll::Ready(Ok(())),
            Err(Some(end)) => Poll::Ready(Err(self.error(end))),
            Err(None) if turn::blocks_node(&self.core) => {
                self.core.counted().channels_full += 1;
                Poll::Ready(Err(ChannelError::Full))
            }
            Err(None) => {
                self.core.driver.release(); // flush now: the caller may block its thread while it waits
                Poll::Pending
            }
        }
    }

    /// Takes the next encoded message, and returns its credit.
    pub(super) fn poll_next(&self, cx: &mut Context<'_>) -> Poll<Result<Option<Bytes>, ChannelError>> {
        if self.endpoint.is_to_itself() && self.endpoint.is_opener && turn::blocks_node(&self.core) {
            return Poll::Ready(Err(ChannelError::Oneself));
        }
        let Poll::Ready(next) = self.endpoint.poll_next(cx) else {
            self.core.driver.release(); // flush now: the caller may block its thread until it gets a response
            return Poll::Pending;
        };
        Poll::Ready(match next {
            Ok(body) => {
                self.core
                    .command(Command::ChannelConsumed { endpoint: self.endpoint.clone(), bytes: body.len() });
                Ok(Some(body))
            }
            Err(ChannelEnd::Closed) => Ok(None),
            Err(end) => Err(self.error(end)),
        })
    }

    /// Closes the sending half. Fails if the other end is gone without having closed its own.
    pub(super) fn close(&self) -> Result<(), ChannelError> {
        let mut outbox = self.core.outbox(); // so that another task cannot queue a message after the close
        let close = Command::ChannelClose { endpoint: self.endpoint.clone(), why: ChannelEnd::Closed };
        let shut = self.endpoint.shut();
        let is_first = shut.is_ok() && outbox.push(close);
        drop(outbox);
        self.core.driver.queued(is_first);
        match shut {
            Err(end) if end != ChannelEnd::Closed && !self.endpoint.is_closed_by_peer() => {
                Err(self.error(end))
            }
            _ => Ok(()),
        }
    }

    pub(super) fn error(&self, end: ChannelEnd) -> ChannelError {
        let peer = self.endpoint.peer;
        match self.endpoint.peer_failure.get() {
            _ if self.core.is_stopping() => ChannelError::Stopped,
            Some(text) => ChannelError::Remote { peer, text: text.clone() },
            None => ChannelError::ended(end, peer),
        }
    }
}

impl Drop for End {
    fn drop(&mut self) {
        if !self.endpoint.is_over() {
            _ = self.endpoint.shut();
            let why = if *self.is_accepted.get_mut() { ChannelEnd::PeerGone } else { ChannelEnd::NoHandler };
            self.core.command(Command::ChannelClose { endpoint: self.endpoint.clone(), why });
        }
    }
}
