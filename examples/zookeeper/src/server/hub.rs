//! `Hub`: one subscription to the changes, which serves all connections of an instance.
//!
//! The store queues the events of a command before any read can see it. So a connection that empties the feed
//! before it responds has all notifications for that response, however late the dispatching task is. And in
//! the closure of a read, an empty feed means that a new watch can fire only for later commands.

use super::Store;
use super::watches::{Client, Target, Watches};
use crate::tree::Change;
use crate::tree::sessions::TICK;
use crate::wire::response::Notification;
use anyhow::{Result, ensure};
use devts::{Feed, FeedItem};
use devts_store::{Announced, StoreError};
use futures_channel::{mpsc, oneshot};
use futures_util::StreamExt;
use log::warn;
use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, Waker};

/// A watch fires once, so this holds no more than the watches of its connection.
pub(super) type Notifications = mpsc::UnboundedReceiver<Notification>;
/// Completes when the hub has removed a connection.
pub(super) type Removal = oneshot::Receiver<()>;

#[derive(Clone, Default)]
pub(super) struct Hub(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    /// Without a subscription, there are no connections.
    subscription: Option<Subscription>,
    watches: Watches,
}

struct Subscription {
    feed: Feed<Announced<Change>>,
    /// A feed wakes the task that has polled it last, so every poll uses the waker of the dispatching task.
    waker: Waker,
}

impl State {
    /// Passes on the changes that are queued, without waiting.
    fn dispatch(&mut self) {
        while let Some(Subscription { feed, waker }) = &mut self.subscription
            && let Poll::Ready(item) = feed.poll_next_unpin(&mut Context::from_waker(waker))
        {
            if let Some(FeedItem::Item(announced)) = item {
                announced.events.iter().for_each(|change| self.watches.dispatch(change, announced.index));
            } else {
                // The clients reconnect, here or elsewhere, and `set_watches` finds what they have missed.
                waker.wake_by_ref();
                *self = State::default();
            }
        }
    }
}

impl Hub {
    /// Returns when the store has stopped.
    pub(super) async fn keep_dispatching(&self, store: &Store) {
        loop {
            match store.subscribe("", |_| ()).await {
                Ok(((), feed)) => {
                    self.dispatch_until_lagged(feed).await;
                    warn!(
                        "closed all connections, because the subscription to the changes has lagged or ended"
                    );
                }
                Err(StoreError::Stopped) => return,
                Err(error) => {
                    warn!("cannot serve clients: {error}");
                    tokio::time::sleep(TICK).await;
                }
            }
        }
    }

    async fn dispatch_until_lagged(&self, feed: Feed<Announced<Change>>) {
        self.lock().subscription = Some(Subscription { feed, waker: Waker::noop().clone() });
        poll_fn(|cx| {
            let mut state = self.lock();
            if let Some(subscription) = &mut state.subscription {
                subscription.waker.clone_from(cx.waker());
            }
            state.dispatch();
            if state.subscription.is_some() { Poll::Pending } else { Poll::Ready(()) }
        })
        .await;
    }

    pub(super) fn is_subscribed(&self) -> bool {
        self.lock().subscription.is_some()
    }

    pub(super) fn connect(&self, connection: u64) -> Result<(Watcher, Notifications, Removal)> {
        let (sender, notifications) = mpsc::unbounded();
        let (alive, removal) = oneshot::channel();
        let mut state = self.lock();
        ensure!(state.subscription.is_some(), "this instance is not ready");
        state.watches.connect(connection, Client::new(sender, alive));
        Ok((
            Watcher { hub: self.clone(), connection, has_watched: AtomicBool::new(false) },
            notifications,
            removal,
        ))
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("no task has panicked with the hub")
    }
}

/// A connection's access to the hub. Dropping it removes the connection's watches.
pub(super) struct Watcher {
    hub: Hub,
    connection: u64,
    /// Most connections set no watch, and need not contend for the hub.
    has_watched: AtomicBool,
}

impl Watcher {
    pub(super) fn id(&self) -> u64 {
        self.connection
    }

    /// Sets a watch. This must run in the closure of the read.
    pub(super) fn watch(&self, target: Target, path: &str) -> Result<()> {
        self.has_watched.store(true, Relaxed);
        self.lock_and_dispatch()?.watches.add(self.connection, target, path)
    }

    pub(super) fn notify(&self, notification: Notification) -> Result<()> {
        self.lock_and_dispatch().map(|state| state.watches.notify(self.connection, notification))
    }

    /// Queues the notifications for all commands that this instance has applied.
    pub(super) fn dispatch(&self) -> Result<()> {
        if self.has_watched.load(Relaxed) { self.lock_and_dispatch().map(drop) } else { Ok(()) }
    }

    /// Fails if the connection has been removed. A further response could make its client skip a change.
    fn lock_and_dispatch(&self) -> Result<MutexGuard<'_, State>> {
        let mut state = self.hub.lock();
        state.dispatch();
        ensure!(state.watches.is_connected(self.connection), "its watches have ended");
        Ok(state)
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        self.hub.lock().watches.disconnect(self.connection);
    }
}
