//! Admission control: decides whether this node accepts a command, and gives it an id and a timestamp.

use super::upgrades::Obstacle;
use crate::error::StoreError;
use crate::machine::callers::ReplyReceiver;
use crate::machine::check::Verifier;
use crate::machine::clock::Clocks;
use crate::machine::erased::AnyReply;
use crate::machine::format::{CommandEnvelope, encode};
use crate::server::Server;
use crate::server::common::Common;
use crate::server::context::Cx;
use crate::server::host::condition::Hold;
use crate::server::member::Member;
use crate::support::logging::warn_throttled;
use bytes::Bytes;
use devts::NodeId;
use devts::membership::Life;
use std::sync::Arc;
use std::time::Duration;

const LOG_TARGET: &str = "devts_nodes::store::server::machine::admission";

/// A command that a local caller wants to submit.
#[derive(Clone)]
pub(crate) struct Call {
    pub(crate) command: Bytes,
    pub(crate) makes_room: bool,
    /// The processes that have confirmed that they can decode this command.
    pub(crate) confirmed: Vec<Life>,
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
    /// These processes may not be able to decode the command. The permit is for the queries to them.
    Unconfirmed {
        peers: Vec<Life>,
        permit: Arc<()>,
    },
}

impl Server {
    pub(crate) fn begin_call(&mut self, call: Call, cx: &mut Cx) -> Result<Admission, StoreError> {
        if self.is_disk_full() {
            return Err(StoreError::StorageFull); // this node could not apply the command to get its reply
        }
        let common = &mut self.common;
        match common.host.hold(self.phase.member(), &common.machine, call.makes_room, cx.now()) {
            Some(Hold::Retry(error)) => return Ok(Admission::Retry(error)),
            Some(Hold::Refuse(error)) => return Err(error),
            None if !common.machine.callers().has_capacity() => {
                return Ok(Admission::Retry(StoreError::Busy));
            }
            None => {}
        }
        // The clock readings arrive together with what the peers know about new commands.
        let is_ready =
            |member: &&Member| member.is_quorum_present() && member.has_quorum_of_clocks(&common.clocks);
        let Some(member) = self.phase.member().filter(is_ready) else {
            return Ok(Admission::Retry(StoreError::NoMajority));
        };
        if let Some(obstacle) = member.obstacle(std::slice::from_ref(&call.command), &call.confirmed, cx) {
            return Ok(member.hold_call(obstacle, common, cx));
        }
        let time = common.clocks.median(cx.wall(), cx.now(), common.machine.time());
        let id = cx.random();
        let check = common.machine.verifier().cloned();
        check.iter().for_each(|check| check.call_started(id));
        let sent = CommandEnvelope::Command { id, time, command: call.command };
        let payload = encode(&sent).expect("numbers and bytes always encode");
        let receiver = common.machine.callers().add(id, payload, call.deadline);
        self.advance(cx);
        Ok(Admission::Accepted { id, receiver, check })
    }

    /// Returns the error for a call that timed out waiting for these nodes to confirm that they can decode
    /// its command.
    pub(crate) fn unresponsive_error(&self, unresponsive: &[NodeId]) -> StoreError {
        let known = self.phase.known();
        let responds = |disk| {
            disk == known.me || known.members.node(disk).is_some_and(|node| !unresponsive.contains(&node))
        };
        match unresponsive.first() {
            Some(node) if self.phase.replica().is_some_and(|replica| replica.is_quorum(responds)) => {
                StoreError::Unresponsive { node: *node }
            }
            _ => StoreError::NoMajority,
        }
    }
}

impl Member {
    fn hold_call(&self, obstacle: Obstacle, common: &Common, cx: &Cx) -> Admission {
        match obstacle {
            Obstacle::Unconfirmed(peers) => match common.permit() {
                Some(permit) => Admission::Unconfirmed { peers, permit },
                None => Admission::Retry(StoreError::Busy),
            },
            Obstacle::Absent(disk) => {
                let text = format!("a command is held back: {}", self.describe_absence(disk));
                warn_throttled(cx, LOG_TARGET, "held command", text);
                let node = self.known.members.last_node(disk).or(NodeId::new(disk));
                Admission::Retry(
                    node.map_or(StoreError::NoMajority, |node| StoreError::Unresponsive { node }),
                )
            }
        }
    }

    /// Returns whether this node has read enough clocks that one wrong clock cannot move their median.
    pub(super) fn has_quorum_of_clocks(&self, clocks: &Clocks) -> bool {
        self.replica.is_quorum(|disk| disk == self.known.me || clocks.has_reading(disk))
    }
}
