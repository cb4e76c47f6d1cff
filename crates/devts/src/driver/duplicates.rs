//! Reports other processes that have this node's id.

use super::Driver;
use crate::api::handle::StopError;
use crate::members::member::PeerEvent;
use crate::node_core::Cause;
use crate::node_core::join_error::JoinError;
use crate::queues::mailbox::Item;
use crate::sync::lock;
use devts_proto::Life;
use devts_proto::engine::Refusal;
use log::Level;
use std::net::SocketAddr;
use std::time::Duration;

const TARGET: &str = "devts::membership";

impl Driver {
    /// Stops this node because a newer process has the same node id.
    pub(super) fn superseded(&self, address: SocketAddr) {
        if address == self.core.address() {
            self.core.log_line(Level::Warn, TARGET, StopError::ClockSetBack);
            return self.core.stop(Cause::ClockSetBack);
        }
        let hint = self.copy_hint();
        self.core.log_line(Level::Warn, TARGET, format_args!("{}{hint}", StopError::DuplicateId { address }));
        let text = format!("it is at {address}{hint}");
        self.core.joined(Err(JoinError::Refused { refusal: Refusal::Superseded, text }));
        self.core.stop(Cause::DuplicateId(address));
    }

    /// Logs that the join is waiting for another process with the same node id to stop, or fails the join if
    /// the id is from the data directory.
    pub(super) fn id_in_use(&self, address: SocketAddr) {
        if self.core.joining.is_id_stored {
            // A node holds the lock of its directory until it has left, so the other process has another copy
            // of the directory. If this node waited, it would replace that process with outdated data.
            self.core.joined(Err(JoinError::IdInUse { id: self.core.node, address, after: Duration::ZERO }));
            return self.core.stop(Cause::Requested);
        }
        if lock(&self.core.joining.duplicate).replace(address) != Some(address) {
            let hint = self.copy_hint();
            let text =
                format!("its node id is in use at {address}: joining once that node has stopped{hint}");
            self.core.log_line(Level::Warn, TARGET, text);
        }
    }

    /// Reports that an older process with the same node id is being stopped. If `older.boot` is 0, the other
    /// process is instead a new one that is waiting for this process to stop.
    pub(super) fn supersedes(&mut self, older: Life, address: SocketAddr) {
        let hint = self.copy_hint();
        if older.boot == 0 {
            let text = format!(
                "a new process has the same node id, at {address}: it cannot join while this one runs{hint}"
            );
            return self.core.log_problem(Level::Warn, TARGET, &text, &text);
        }
        let text = format!(
            "an older process at {address} has the same node id and will stop: give each node its own \
             id{hint}"
        );
        self.core.log_line(Level::Warn, TARGET, text);
        let event = PeerEvent::DuplicateId { older, address };
        if self.joined {
            self.items.push_back(Item::Peer(event));
        } else {
            self.duplicate_id = Some(event);
        }
    }

    /// Returns the likely cause of a duplicate id on a node with a data directory, as a suffix for messages.
    fn copy_hint(&self) -> &'static str {
        match self.core.log {
            Some(_) => {
                ". The id is stored in the data directory: if one directory is a copy of the other, keep the \
                 original, and start the node of the copy with an empty directory"
            }
            None => "",
        }
    }
}
