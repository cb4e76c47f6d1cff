//! Collects the statistics of the driver, the queues and the engine.

use super::Driver;
use super::links::MAX_WRITE;
use crate::diagnostics::stats::{NodeCounters, Queue, Stats, Unit};
use crate::sync::lock;
use devts_proto::Instant;

impl Driver {
    /// Returns statistics for this node's peers and queues. The queues are listed in the order in which
    /// messages pass through them.
    pub(super) fn stats(&self, now: Instant) -> Stats {
        let core = &self.core;
        let engine = &self.engine;
        let counted = NodeCounters { engine: engine.counters(), ..*core.counted() };
        let channel = core.config.engine.initial_channel_window();
        let connections = self.links.connections(core);
        let [batch, calls, itself] = core.outbox().queues();
        let mut queues = vec![
            batch,
            calls,
            Queue::new("channels", Unit::Bytes, Some(channel), self.calls.channels.queued())
                .refused(counted.channels_full),
        ];
        queues.extend(engine.queues());
        queues.extend([
            itself,
            Queue::new("mailbox", Unit::Bytes, None, [core.mailbox.bytes()]),
            Queue::new("held", Unit::Bytes, Some(core.config.held()), [core.mailbox.held()]),
            core.views.queue(),
            core.subscribers.queue(),
            Queue::new("streams", Unit::Bytes, Some(MAX_WRITE), self.links.unwritten()),
            Queue::new("connections", Unit::Items, Some(core.config.connections), [connections])
                .refused(counted.connections_refused),
            core.lines.queue(),
        ]);
        let paths = (engine.feeds().collect(), engine.tree());
        let mut stats = Stats::new(core.node, queues, engine.peers(now).collect(), paths, counted);
        stats.snapshot = core.awaited.get();
        stats.gauges = lock(&core.metrics.gauges).values().copied().collect();
        stats.labeled_gauges = lock(&core.metrics.labeled_gauges).values().cloned().collect();
        stats.labeled_gauges.push(lock(&core.metrics.bounds).clone());
        stats.custom_counters = lock(&core.metrics.custom_counters).values().copied().collect();
        let guests = engine.known().map(|known| &known.claim).filter(|claim| claim.is_guest());
        stats.guests = guests.map(|claim| claim.life.node).collect();
        stats
    }
}
