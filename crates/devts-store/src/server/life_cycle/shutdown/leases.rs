//! A graceful shutdown releases the node's leases, so that other nodes need not wait for them to expire.

use crate::raft::message::ClientRequest;
use crate::server::Server;
use crate::server::context::Cx;
use crate::server::member::Member;
use crate::storage::journal::write;
use crate::storage::map::Write;
use devts::Cluster;
use devts::toolkit::unblock_disk;
use std::time::Duration;

/// How long the shutdown waits for lease work to be dropped, and for a journal write in progress.
const TIMEOUT: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

impl Server {
    /// Stops the work of all leases, then releases them.
    pub(super) async fn release_leases(&mut self, cx: &mut Cx) {
        let ownerships = std::mem::take(&mut self.common.ownerships);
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
        if let Some(member) = self.phase.member_mut().filter(|member| member.replica.is_leader()) {
            return member.append_last_writes(releases, deadline, cx).await;
        }
        let leader = self.leader(cx.id());
        // Without a known leader, send the releases to all peers. They forward them to the next leader.
        let to = leader.map_or_else(|| self.phase.known().members.nodes().collect(), |leader| vec![leader]);
        for (to, release) in to.iter().flat_map(|to| releases.iter().map(move |release| (*to, release))) {
            _ = cx.send(to, ClientRequest::Write(release.clone()));
        }
    }
}

impl Member {
    /// The `stopping` hook is the last turn, so the normal write path will not run again. This persists the
    /// writes, and sends each follower the entries that it is missing, so that the next leader commits them.
    async fn append_last_writes(&mut self, writes: Vec<Write>, deadline: Duration, cx: &mut Cx) {
        for write in writes {
            self.replica.propose(write.into());
        }
        let node = Cluster::clone(cx);
        let earlier_write = self.persistence.finish_write_in_turn(&node);
        let Ok(Ok(())) = node.with_timeout(deadline.saturating_sub(node.now()), earlier_write).await else {
            return;
        };
        let journal = self.persistence.journal().clone();
        // No turn will end this write or the one before it, so the replica counts neither as durable.
        let records = self.replica.begin_write();
        if unblock_disk(cx, move || write(&journal, records, None)).await.is_ok() {
            for (to, packet) in self.replica.final_appends() {
                if let Some(node) = self.known.members.node(to) {
                    _ = cx.send(node, packet);
                }
            }
        }
    }
}
