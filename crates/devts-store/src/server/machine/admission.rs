//! Admission control: decides whether this node accepts a command, and gives it an id and a timestamp.

use crate::error::StoreError;
use crate::machine::callers::ReplyReceiver;
use crate::machine::check::Verifier;
use crate::machine::erased::AnyReply;
use crate::machine::format::{CommandEnvelope, encode};
use crate::server::Server;
use crate::server::context::Cx;
use crate::storage::map::Map;
use bytes::Bytes;
use devts::NodeId;
use std::sync::Arc;
use std::time::Duration;

/// A command that a local caller wants to submit.
#[derive(Clone)]
pub(crate) struct Call {
    pub(crate) command: Bytes,
    pub(crate) makes_room: bool,
    /// Whether every peer has confirmed that it can decode this command.
    pub(crate) is_known: bool,
    /// The deadline of the call.
    pub(crate) deadline: Duration,
}

/// The result of admission control.
pub(crate) enum Admission {
    Accepted {
        id: u64,
        receiver: ReplyReceiver<Box<dyn AnyReply>>,
        check: Option<Arc<dyn Verifier>>,
    },
    /// Retry shortly, or return this error if the deadline has passed.
    Retry(StoreError),
    /// No quorum is present, or some peers may not be able to decode the command.
    Unconfirmed,
}

impl Server {
    pub(crate) fn begin_call(&mut self, call: Call, cx: &mut Cx) -> Result<Admission, StoreError> {
        if self.is_disk_full() {
            return Err(StoreError::StorageFull); // this node could not apply the command to get its reply
        }
        if let Some(error) = self.machine_delay(cx.now()) {
            return Ok(Admission::Retry(error));
        }
        if let Some(Map { machine, .. }) =
            self.map_at(0).filter(|_| !call.makes_room && !self.machine_type.is_on_disk())
            && let Some(refusal) = self.machine.compaction().refusal(machine)
        {
            // The refusal is final only if the size is up to date. Recent commands may have freed up space.
            return if self.machine.compaction().is_current(machine) {
                Err(refusal)
            } else {
                Ok(Admission::Retry(refusal))
            };
        }
        if !self.machine.callers().has_capacity() {
            return Ok(Admission::Retry(StoreError::Busy));
        }
        if !(call.is_known || self.sees_quorum() && self.members.unverified().is_empty()) {
            return Ok(Admission::Unconfirmed);
        }
        if !self.has_quorum_of_clocks() {
            return Ok(Admission::Retry(StoreError::NoMajority));
        }
        let time = self.clocks.median(cx.wall(), cx.now(), self.machine.time());
        let id = cx.random();
        let check = self.machine.verifier().cloned();
        check.iter().for_each(|check| check.call_started(id));
        let sent = CommandEnvelope::Command { id, time, command: call.command };
        let receiver = self.machine.callers().add(
            id,
            encode(&sent).expect("numbers and bytes always encode"),
            call.deadline,
        );
        self.advance(cx);
        Ok(Admission::Accepted { id, receiver, check })
    }

    /// Returns whether this node has read enough clocks that one wrong clock cannot move their median.
    pub(super) fn has_quorum_of_clocks(&self) -> bool {
        let has_clock = |disk| disk == self.me || self.clocks.has_reading(disk);
        self.replica.as_ref().is_some_and(|replica| replica.is_quorum(has_clock))
    }

    /// Returns the error for a call that timed out waiting for these nodes to confirm that they can decode
    /// its command.
    pub(crate) fn unresponsive_error(&self, unresponsive: &[NodeId]) -> StoreError {
        let responds = |disk| {
            disk == self.me || self.members.node(disk).is_some_and(|node| !unresponsive.contains(&node))
        };
        match unresponsive.first() {
            Some(node) if self.replica.as_ref().is_some_and(|replica| replica.is_quorum(responds)) => {
                StoreError::Unresponsive { node: *node }
            }
            _ => StoreError::NoMajority,
        }
    }
}
