//! A graceful shutdown releases the node's leases, so that other nodes need not wait for them to expire.

use crate::raft::message::ClientRequest;
use crate::raft::replica::Replica;
use crate::server::Server;
use crate::server::context::{Cx, Outgoing};
use crate::storage::journal::write;
use devts::toolkit::unblock_disk;
use futures_util::future::BoxFuture;
use std::sync::Arc;
use std::time::Duration;

/// How long the shutdown waits for lease work to be dropped, and for a journal write in progress.
const TIMEOUT: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

impl Server {
    /// Stops the work of all leases, then releases them.
    pub(crate) fn release_leases<'a>(&'a mut self, cx: &'a mut Cx) -> BoxFuture<'a, ()> {
        Box::pin(self.stop_and_release(cx))
    }

    async fn stop_and_release(&mut self, cx: &mut Cx) {
        let ownerships = std::mem::take(&mut self.ownerships);
        ownerships.iter().for_each(|ownership| ownership.stop());
        let deadline = cx.now() + TIMEOUT;
        while cx.now() < deadline && !ownerships.iter().all(|ownership| ownership.has_ended()) {
            cx.sleep(POLL_INTERVAL).await;
        }
        // Work that is still blocking its thread must keep its lease, which then expires normally.
        let ended = ownerships.iter().filter(|ownership| ownership.has_ended());
        let releases = ended.filter_map(|ownership| {
            if let Some(found) = self.map_at(0).and_then(|map| map.get(&ownership.key)) {
                ownership.adopt_if_ours(found);
            }
            ownership.release().map(|(release, _)| release)
        });
        let releases: Vec<_> = releases.collect();
        if releases.is_empty() {
            return;
        }
        if !self.replica.as_ref().is_some_and(Replica::is_leader) {
            let leader = self.leader(cx.id());
            // Without a known leader, send the releases to all peers. They forward them to the next leader.
            let to = leader.map_or_else(|| self.members.nodes().collect(), |leader| vec![leader]);
            for (to, release) in to.iter().flat_map(|to| releases.iter().map(move |release| (*to, release))) {
                cx.send(to, Outgoing::ClientRequest(ClientRequest::Write(release.clone())));
            }
            return;
        }
        let (Some(replica), Some(journal)) = (&mut self.replica, self.journal.get()) else { return };
        for release in releases {
            replica.propose(release.into());
        }
        // This hook is the last turn, so the normal write path will not run again. Persist the releases here,
        // and send each follower the entries that it is missing, so that the next leader commits them.
        let is_writing = || Arc::strong_count(journal) > 1;
        while is_writing() && cx.now() < deadline {
            cx.sleep(POLL_INTERVAL).await;
        }
        if is_writing() {
            return;
        }
        let journal = journal.clone();
        let records = replica.take_output().records;
        if unblock_disk(cx, move || write(&journal, records, None)).await.is_ok() {
            for (to, packet) in replica.final_appends() {
                if let Some(node) = self.members.node(to) {
                    _ = cx.send_packet(node, packet);
                }
            }
        }
    }
}
