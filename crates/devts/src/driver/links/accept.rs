//! Accepts connections and limits pending handshakes, so that a connection flood cannot lock out members.

use super::Links;
use super::port::Registration;
use crate::driver::budget::Budget;
use crate::driver::descriptors;
use crate::node_core::Core;
use crate::queues::report::Report;
use crate::text::address::canonical;
use devts_proto::engine::Engine;
use devts_proto::sorted::SortedSet;
use devts_proto::{Instant, LinkId};
use devts_rt::Listener;
use log::Level;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

/// The delay after a failed accept, which usually means that the process is out of file descriptors.
const BACK_OFF: Duration = Duration::from_millis(50);

/// The maximum number of TLS handshakes per second with non-member addresses. Each costs up to 0.2 ms.
const RATE: u32 = 500;

/// Accepts connections until the node stops.
pub(crate) async fn accept(core: Arc<Core>, listener: Arc<dyn Listener>) {
    loop {
        match listener.accept().await {
            Ok((stream, from)) => {
                if !core.report(Report::Accepted(stream, canonical(from))) {
                    core.counted().connections_refused += 1;
                }
            }
            Err(error) => {
                descriptors::failed(&core, &error);
                core.log_line(
                    Level::Debug,
                    "devts::transport",
                    format_args!("cannot accept a connection: {error}"),
                );
                core.runtime.sleep(BACK_OFF).await;
            }
        }
    }
}

/// The rate limiter for handshakes with non-member addresses.
pub(super) type HandshakeBudget = Budget<IpAddr, RATE>;

impl Links {
    /// Returns whether to accept a connection, and evicts a pending handshake if necessary.
    ///
    /// If the source address has too many pending handshakes, its oldest one is closed. At the total
    /// connection limit, the oldest pending handshake of a non-member is closed. A connection from a member's
    /// address may evict any pending handshake, since members complete theirs quickly.
    pub(super) fn may_accept(
        &mut self,
        core: &Core,
        engine: &mut Engine,
        now: Instant,
        source: IpAddr,
    ) -> bool {
        // The other nodes of this process connect over loopback, whatever address they advertise.
        let is_sibling = source.is_loopback() && core.addresses.shared_port.get().is_some();
        let is_member = is_sibling || engine.view().any(|claim| claim.address.ip() == source);
        if self.secure.is_some() && !is_member && !self.handshakes.take(now, source) {
            over_limit(core, &format!("{RATE} handshakes per second with non-member addresses"));
            return false;
        }
        let full = self.connections(core) >= core.config.connections;
        let pending = self.streams.iter().filter(|(id, link)| link.accepted && !engine.is_greeted(**id));
        let pending: Vec<(LinkId, IpAddr)> = pending.map(|(id, link)| (*id, link.peer.ip())).collect();
        let of_source = pending.iter().filter(|(_, ip)| *ip == source).count();
        let beyond_limit = of_source.checked_sub(core.config.ungreeted);
        if !full && beyond_limit.is_none_or(|excess| excess < self.handshakes_of_members(engine, source)) {
            return true;
        }
        let members: SortedSet<IpAddr> = engine.view().map(|claim| claim.address.ip()).collect();
        let may_close = |ip: &IpAddr| *ip == source || (full && (is_member || !members.contains(ip)));
        let pending = pending.iter().filter(|(_, ip)| may_close(ip));
        let oldest = pending.min_by_key(|(id, ip)| (members.contains(ip), *id)).map(|(id, _)| *id);
        let config = &core.config;
        let limit = match full {
            true => format!("{} connections in total (`connections`)", config.connections),
            false => {
                format!("{} connections from {source} without a handshake (`ungreeted`)", config.ungreeted)
            }
        };
        over_limit(core, &limit);
        oldest.inspect(|oldest| self.drop_link(core, engine, now, *oldest)).is_some()
    }

    /// Returns how many handshakes the members at an address can need at once. When an instance leaves, each
    /// node of the others may dial each node on this port.
    fn handshakes_of_members(&self, engine: &Engine, source: IpAddr) -> usize {
        let me = engine.me().life.node;
        let members = engine.view().filter(|claim| claim.address.ip() == source && claim.life.node != me);
        members.count() * self.port.as_ref().map_or(1, Registration::nodes_on_port)
    }
}

/// Counts a connection that was closed because of a limit, and logs which limit it was.
fn over_limit(core: &Core, limit: &str) {
    core.counted().connections_refused += 1;
    let text = format!("closed a connection after reaching the limit of {limit}");
    core.log_problem(Level::Warn, "devts::transport", limit, text);
}
