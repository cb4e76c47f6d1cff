//! Admission control: decides whether this node accepts a command, and gives it an id and a timestamp.

use crate::store::error::StoreError;
use crate::store::machine::callers::Ending;
use crate::store::machine::check::Verifier;
use crate::store::machine::erased::AnyReply;
use crate::store::machine::format::{Sent, encode};
use crate::store::server::Server;
use crate::store::server::context::Cx;
use crate::store::storage::map::Map;
use bytes::Bytes;
use devts::NodeId;
use std::sync::Arc;
use std::time::Duration;

/// The command of a caller.
#[derive(Clone)]
pub(crate) struct Call {
    pub(crate) command: Bytes,
    pub(crate) makes_room: bool,
    /// Whether the caller has found that all members know it.
    pub(crate) is_known: bool,
    /// When its time is up.
    pub(crate) end: Duration,
}

/// The decision of a node about a call.
pub(crate) enum Admission {
    Taken {
        id: u64,
        ending: Ending<Box<dyn AnyReply>>,
        check: Option<Arc<dyn Verifier>>,
    },
    /// It may take it soon. Else this is the error.
    Later(StoreError),
    /// A majority is missing, or members may not know the command.
    Unsure,
}

impl Server {
    pub(crate) fn begin_call(&mut self, call: Call, cx: &mut Cx) -> Result<Admission, StoreError> {
        if self.journal.is_full() {
            return Err(StoreError::StorageFull); // this node could not tell what becomes of the command
        }
        if let Some(Map { machine, .. }) = self.map_at(0).filter(|_| !call.makes_room)
            && let Some(refusal) = self.machine.compaction().refusal(machine)
        {
            // The last commands may have made room.
            return if self.machine.compaction().is_current(machine) {
                Err(refusal)
            } else {
                Ok(Admission::Later(refusal))
            };
        }
        if !self.machine.callers().has_room() {
            return Ok(Admission::Later(StoreError::Busy));
        }
        if !(call.is_known || self.sees_majority() && self.members.unverified().is_empty()) {
            return Ok(Admission::Unsure);
        }
        let clocks = &self.clocks;
        let has_clock = |disk| disk == self.me || clocks.has_heard(disk);
        if !self.replica.as_ref().is_some_and(|replica| replica.is_majority(has_clock)) {
            return Ok(Admission::Later(StoreError::NoMajority));
        }
        let time = clocks.median(cx.wall(), cx.now(), self.machine.time());
        let id = cx.random();
        let check = self.machine.verifier().cloned();
        check.iter().for_each(|check| check.begins(id));
        let sent = Sent::Command { id, time, command: call.command };
        let ending = self.machine.callers().add(
            id,
            encode(&sent).expect("numbers and bytes can be encoded"),
            call.end,
        );
        self.advance(cx);
        Ok(Admission::Taken { id, ending, check })
    }

    /// The error of a call that has waited in vain for these nodes to say whether they know its command.
    pub(crate) fn blame_silence(&self, silent: &[NodeId]) -> StoreError {
        let responds =
            |disk| disk == self.me || self.members.node(disk).is_some_and(|node| !silent.contains(&node));
        match silent.first() {
            Some(node) if self.replica.as_ref().is_some_and(|replica| replica.is_majority(responds)) => {
                StoreError::Unresponsive { node: *node }
            }
            _ => StoreError::NoMajority,
        }
    }
}
