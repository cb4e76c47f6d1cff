//! Reports the usage of the bounds that every node has.

use super::Driver;
use crate::diagnostics::stats::LabeledGauge;
use crate::sync::lock;
use log::Level;

/// The engine's limit on the channels that one peer has opened.
const MAX_PEER_CHANNELS: u64 = 1024;

impl Driver {
    /// With quick handlers, a peer reaches its limit of open requests long before any of them is late. Long
    /// polls reach it on an idle node.
    pub(super) fn report_excess_requests(&mut self) {
        let count = self.engine.counters().requests_busy;
        let has_other_cause = self.stopping.is_some() || self.core.condition.objection().is_some();
        if std::mem::replace(&mut self.requests_busy, count) != count && !has_other_cause {
            let text = format!(
                "this node is overloaded by the open requests of a peer, and refuses those beyond {} with `Busy`. \
                 Send fewer at a time, or raise `engine.requests`. If a handler keeps `Reply` tokens, drop those \
                 for which `is_awaited` is false",
                self.core.config.engine.requests
            );
            self.core.log_problem(Level::Warn, "devts::node", "open requests", text);
        }
    }

    pub(super) fn report_usage(&self) {
        let core = &self.core;
        let connections = self.links.connections(core);
        core.report_usage("connections", connections as u64, core.config.connections as u64, || {
            "At the limit, new connections are closed. Raise `connections`, and `ulimit -n` with it".into()
        });

        let members = core.views.view().len() as u64;
        core.report_usage("members", members, core.config.engine.max_members as u64, || {
            "At the limit, no node or guest can join. Raise `engine.max_members`, or run fewer nodes".into()
        });

        let busiest = self.calls.channels.peer_with_most_channels();
        core.report_usage("channels", busiest.map_or(0, |(_, count)| count), MAX_PEER_CHANNELS, || {
            let peer = busiest.map(|(peer, _)| peer.to_string()).unwrap_or_default();
            format!("At the limit, further channels from node {peer} are closed. Drop those that are unused")
        });

        let gauges = lock(&core.metrics.labeled_gauges);
        let largest = gauges.values().map(|gauge| (gauge.series.len(), gauge.name)).max();
        drop(gauges);
        let (series, name) = largest.unwrap_or_default();
        core.report_usage("gauge_series", series as u64, LabeledGauge::MAX_SERIES as u64, || {
            format!("At the limit, `{name}` omits new values of its label until the node restarts")
        });
    }
}
