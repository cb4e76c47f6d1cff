//! Which instance leads each of the three stores, and which ones vote.

use super::instance::Instance;
use super::store::with_store;
use devts::sim::World;
use devts_fixtures::SECOND;
use devts_store::{Machine, StoreHandle};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::rc::Rc;

pub(super) struct Duties {
    /// The kind of the store's nodes.
    pub(super) store: String,
    pub(super) leader: usize,
    pub(super) term: u64,
    pub(super) voters: BTreeSet<usize>,
}

/// Makes an instance the leader of all stores.
pub(super) async fn take_leadership(instance: &Instance) -> devts::Result {
    instance.web.services.store().take_leadership().await?;
    instance.web.streams.store().take_leadership().await?;
    Ok(with_store!(&instance.store, |store| store.take_leadership().await)?)
}

/// Waits until each store has a leader.
pub(super) async fn of_all_stores(world: &World, instances: &[Rc<Instance>]) -> Vec<Duties> {
    loop {
        let mut duties = Vec::new();
        for Instance { web, store, .. } in
            instances.iter().map(Rc::as_ref).filter(|it| it.hardware.is_running())
        {
            duties.extend(if_leader(web.services.store(), instances).await);
            duties.extend(if_leader(web.streams.store(), instances).await);
            duties.extend(with_store!(store, |store| if_leader(store, instances).await));
        }
        duties.sort_by(|a, b| a.store.cmp(&b.store));
        if duties.len() == 3 && duties.is_sorted_by(|a, b| a.store < b.store) {
            return duties;
        }
        world.sleep(SECOND / 10).await;
    }
}

async fn if_leader<M: Machine>(store: &StoreHandle<M>, instances: &[Rc<Instance>]) -> Option<Duties> {
    let index_of = |address: SocketAddr| {
        instances.iter().position(|instance| instance.hardware.host.ip() == address.ip())
    };
    let term = store.leader().filter(|leader| leader.is_local)?.term;
    let voters = store.voters().await.ok()?.iter().filter_map(|voter| index_of(voter.address?)).collect();
    Some(Duties {
        store: store.node().kind().into(),
        leader: index_of(store.node().address())?,
        term,
        voters,
    })
}
