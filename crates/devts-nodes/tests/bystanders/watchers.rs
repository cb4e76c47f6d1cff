//! The watches of the process without a replica. After an error, each watches and reads again, as the
//! documentation says.

use super::board::{Board, Effect};
use devts::{Cluster, FeedItem, NodeId};
use devts_nodes::RemoteKv;
use devts_store::{RemoteChanges, RemoteStore};
use std::time::Duration;

/// The prefix of the watched keys, which end with a number.
pub(super) const WATCHED: &str = "watched/";
const RETRY_DELAY: Duration = Duration::from_millis(100);

pub(super) async fn watch_store(store: RemoteStore, board: Board) {
    loop {
        if let Ok(changes) = store.watch(WATCHED).await
            && let Ok(entries) = store.scan(WATCHED).await
        {
            post_keys(entries, changes, &board).await;
        }
        store.cluster().sleep(RETRY_DELAY).await;
    }
}

/// A `RemoteKv` has a fixed node, so this moves to the next replica after each error.
pub(super) async fn watch_map(guest: Cluster, mut replica: NodeId, board: Board) {
    loop {
        let map = RemoteKv::new(&guest, replica);
        if let Ok(changes) = map.watch(WATCHED).await
            && let Ok(entries) = map.scan(WATCHED).await
        {
            post_keys(entries, changes, &board).await;
        }
        guest.sleep(RETRY_DELAY).await;
        let view = guest.view();
        let ready = view.iter().filter(|member| member.kind == "kv" && member.ready).map(|member| member.id);
        replica = ready.min_by_key(|id| (*id <= replica, *id)).unwrap_or(replica);
    }
}

async fn post_keys<T>(entries: Vec<(String, T)>, mut changes: RemoteChanges, board: &Board) {
    let post = |key: &str| board.post(Effect::Watched(key[WATCHED.len()..].parse().unwrap()));
    entries.iter().for_each(|(key, _)| post(key));
    while let Ok(Some(FeedItem::Item(change))) = changes.next().await {
        post(&change.key);
    }
}
