//! A clean stop gives the leases back, so that other nodes take them at once.

use crate::store::api::node::Store;
use crate::store::client::{StoreHandle, TIMEOUT};
use crate::store::machine::Machine;
use crate::store::raft::message::Ask;
use crate::store::raft::replica::Replica;
use crate::store::server::disk::write;
use crate::store::storage::map::{Only, Write};
use devts::__private::on_disk;
use devts::Context;
use std::sync::Arc;
use std::time::Duration;

/// The work of a lease, and what is being written, get this time.
const PATIENCE: Duration = Duration::from_secs(1);
const PAUSE: Duration = Duration::from_millis(5);

impl<M: Machine> Store<M> {
    /// A node has stopped while no node led, and has given its lease back here. It can no longer tell the next leader.
    pub(crate) fn pass_on(&self, release: Write, cx: &mut Context<Store<M>>) {
        if matches!(release.only, Only::Begins(_)) {
            let store = StoreHandle::from(cx.handle());
            cx.spawn(async move { _ = store.write(release, TIMEOUT).await });
        }
    }

    /// Ends the work of all leases, then gives them back.
    pub(crate) async fn hand_over(&mut self, cx: &mut Context<Store<M>>) {
        let holdings = std::mem::take(&mut self.holdings);
        holdings.iter().for_each(|holding| holding.stop());
        let end = cx.now() + PATIENCE;
        while cx.now() < end && !holdings.iter().all(|holding| holding.has_ended()) {
            cx.sleep(PAUSE).await;
        }
        // Work that blocks its thread keeps its lease until that ends by itself.
        let ended = holdings.iter().filter(|holding| holding.has_ended());
        let releases = ended.filter_map(|holding| {
            if let Some(found) = self.map_at(0).and_then(|map| map.get(&holding.key)) {
                holding.sees(found);
            }
            holding.release().map(|(release, _)| release)
        });
        let releases: Vec<_> = releases.collect();
        if releases.is_empty() {
            return;
        }
        if !self.replica.as_ref().is_some_and(Replica::is_leader) {
            let leader = self.leader(cx.id());
            // Without one the others tell the next leader.
            let to = leader.map_or_else(|| self.members.nodes().collect(), |leader| vec![leader]);
            for (to, release) in to.iter().flat_map(|to| releases.iter().map(move |release| (*to, release))) {
                _ = cx.send(to, Ask::Write(release.clone()));
            }
            return;
        }
        let (Some(replica), Some(journal)) = (&mut self.replica, self.journal.get()) else { return };
        for release in releases {
            replica.propose(release);
        }
        // No turn follows that could send what the disk has. So this leader stores all that it has, and sends each follower what it lacks: the
        // next leader then has it too.
        let is_writing = || Arc::strong_count(journal) > 1;
        while is_writing() && cx.now() < end {
            cx.sleep(PAUSE).await;
        }
        if is_writing() {
            return;
        }
        let (journal, records) = (journal.clone(), replica.take_output().take_records());
        if on_disk(cx, move || write(&journal, &records(), None)).await.is_ok() {
            for (to, packet) in replica.farewell() {
                if let Some(node) = self.members.node(to) {
                    _ = cx.send(node, packet);
                }
            }
        }
    }
}
