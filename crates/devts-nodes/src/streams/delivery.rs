//! The task that keeps a process's [`Mirror`] up to date with its replica of the store, and wakes its
//! readers.

use super::backfill;
use super::machine::History;
use super::mirror::Mirror;
use devts_store::__private::attempt::first;
use devts_store::__private::{applied_index, urgent};
use devts_store::{StoreError, StoreHandle};
use futures_util::FutureExt;
use std::sync::Arc;
use std::time::Duration;

/// How often the replica is checked without a new message. That finds expired messages and a restore.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Ends the subscriptions when the task ends, even if it is aborted.
struct CloseOnDrop(Arc<Mirror>);

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        self.0.close();
    }
}

/// Starts the task. It runs until the process no longer serves requests.
pub(super) fn start(store: StoreHandle<History>, mirror: Arc<Mirror>) {
    let store = urgent(&store); // all subscribers of this node wait for its reads
    let node = store.node().clone();
    let mirror = CloseOnDrop(mirror);
    let task = async move {
        let mirror = mirror; // moves the whole guard into the task, and not only its field
        let shutdown = first(store.node().server_signalled(), store.node().stop_requested());
        first(shutdown, first(run(&store, &mirror.0), mirror.0.wake_readers())).await;
    };
    devts::traces::untraced(|| node.spawn(task));
}

async fn run(store: &StoreHandle<History>, mirror: &Arc<Mirror>) {
    loop {
        // An error means that the node has no replica at the moment. The store logs why.
        _ = follow(store, mirror).await;
        store.node().sleep(POLL_INTERVAL / 10).await;
    }
}

async fn follow(store: &StoreHandle<History>, mirror: &Arc<Mirror>) -> Result<(), StoreError> {
    let node = store.node();
    let mut appends = store.observe(|history| history.log.last()).await?;
    while !matches!(node.with_timeout(POLL_INTERVAL, appends.next()).await, Ok(None)) {
        // One update covers all appends so far.
        while let Some(Some(_)) = appends.next().now_or_never() {}
        update(store, mirror).await?;
        node.set_gauge("devts_stream_subscribers", "subscriptions to streams on this node", mirror.readers());
    }
    Ok(())
}

async fn update(store: &StoreHandle<History>, mirror: &Arc<Mirror>) -> Result<(), StoreError> {
    let id = store.id().await?;
    let copied =
        mirror.position().filter(|position| position.store == id).map_or(0, |position| position.index);
    let read = move |history: &History| (history.log.changes_since(copied), history.removals().clone());
    let (changes, removals) = store.read_local(read).await?;
    let applied = applied_index(store).await?;
    // Otherwise the store was replaced in between, and the changes could be from either.
    if store.id().await? == id {
        let needs_backfill = !mirror.uses(&removals) && removals.awaits_backfill();
        mirror.update(id, applied, changes, removals.clone());
        if needs_backfill {
            backfill::start(store, id, mirror.clone(), removals);
        }
    }
    Ok(())
}
