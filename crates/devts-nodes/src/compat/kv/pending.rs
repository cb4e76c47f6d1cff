//! The [`ConfirmWrites`] requests of the last release, which a node holds until their writes have arrived.

use super::confirm::ConfirmWrites;
use crate::kv::confirm::WriteId;
use crate::kv::map::KvMap;
use devts::NodeId;
use devts::handlers::Reply;
use std::collections::{BTreeMap, VecDeque};

/// The held requests of each writer, in arrival order. `Config::engine.requests` bounds their number per
/// writer.
#[derive(Debug, Default)]
pub(crate) struct PendingConfirmations(BTreeMap<NodeId, VecDeque<Pending>>);

#[derive(Debug)]
struct Pending {
    missing: VecDeque<WriteId>,
    reply: Reply<bool>,
}

impl Pending {
    /// Returns whether all writes have been applied. They arrive roughly in order, so this looks no further
    /// than the first one that is missing.
    fn is_satisfied(&mut self, map: &KvMap) -> bool {
        while self.missing.front().is_some_and(|(key, version)| map.has_applied(key, *version)) {
            self.missing.pop_front();
        }
        self.missing.is_empty()
    }
}

impl PendingConfirmations {
    /// Responds to a request, or holds it if one of its writes is missing.
    pub(crate) fn add(&mut self, writer: NodeId, request: ConfirmWrites, reply: Reply<bool>, map: &KvMap) {
        let mut pending = Pending { missing: request.writes.into(), reply };
        match pending.is_satisfied(map) {
            true => pending.reply.send(true),
            false => self.0.entry(writer).or_default().push_back(pending),
        }
    }

    /// Responds to the oldest requests of a writer whose event has just been applied.
    ///
    /// Checking all of them after every event would slow down a node that is already behind.
    pub(crate) fn applied(&mut self, writer: NodeId, map: &KvMap) {
        let Some(requests) = self.0.get_mut(&writer) else { return };
        while requests.front_mut().is_some_and(|oldest| oldest.is_satisfied(map))
            && let Some(oldest) = requests.pop_front()
        {
            oldest.reply.send(true);
        }
    }

    /// Responds to all requests. A writer that gets `false` retries.
    ///
    /// This covers writes that arrive in a snapshot or never, and keeps a held request from delaying the
    /// shutdown of this node.
    pub(crate) fn flush(&mut self, map: &KvMap) {
        for mut pending in std::mem::take(&mut self.0).into_values().flatten() {
            let is_satisfied = pending.is_satisfied(map);
            pending.reply.send(is_satisfied);
        }
    }
}
