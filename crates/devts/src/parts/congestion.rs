//! Keeps a busy topic from crowding out the others while a peer is behind.
//!
//! All topics share the [backlog](super::pacing) for a peer. It may exceed its capacity by 1 MiB, and the
//! second half of this allowance is reserved for quiet topics and heartbeats. Only the events of busy topics
//! are then lost, unless the quiet ones fill the reserve too.

use super::handle::{LOG_TARGET, PartHandle};
use super::pacing::EVENT_OVERHEAD;
use crate::toolkit::warn_throttled;
use devts_proto::NodeId;
use std::collections::BTreeMap;

/// The excess of a peer's backlog from which it is reserved. With one more value of the maximum size, a
/// quarter of the allowance remains.
const RESERVED_FROM: usize = 512 << 10;
/// The recent bytes from which a topic is busy. That is a steady rate of 64 to 128 KiB per second.
const BUSY_BYTES: usize = 128 << 10;

/// The recent traffic of each topic. It is recorded only while a peer is behind.
#[derive(Debug, Default)]
pub(super) struct Congestion {
    recent_bytes: BTreeMap<String, usize>,
}

impl Congestion {
    /// Records an event of `topic`, and returns the peers to which it must not be sent.
    pub(super) fn peers_to_skip<P: 'static>(
        &mut self,
        handle: &PartHandle<P>,
        topic: &str,
        bytes: usize,
    ) -> Vec<NodeId> {
        let behind = handle.peers_behind();
        if behind.is_empty() {
            return Vec::new();
        }
        let recent = self.recent_bytes.entry(topic.to_owned()).or_default();
        let is_busy = *recent >= BUSY_BYTES;
        *recent = recent.saturating_add(topic.len() + bytes + EVENT_OVERHEAD);
        let skipped = behind.into_iter().filter(|(_, excess)| is_busy && *excess >= RESERVED_FROM);
        let skipped: Vec<NodeId> = skipped.map(|(peer, _)| peer).collect();
        if let Some(peer) = skipped.first() {
            let part = handle.name();
            let text = format!(
                "part `{part}` cannot send everything in the busy topic {topic:?} to node {peer}, which is \
                 behind and will miss it: send less in that topic, or look for a slow link or node"
            );
            warn_throttled(handle, LOG_TARGET, &format!("{part} busy topic"), text);
        }
        skipped
    }

    /// Halves the recent traffic, and forgets the topics that have little. Called once per second.
    pub(super) fn decay(&mut self) {
        self.recent_bytes.retain(|_, bytes| {
            *bytes /= 2;
            *bytes >= BUSY_BYTES / 32
        });
    }
}
