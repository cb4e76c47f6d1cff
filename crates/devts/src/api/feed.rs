//! [`Feed`], a stream from a node to a subscriber, and its use by
//! [`Cluster::follow`](crate::Cluster::follow).

use crate::api::cluster::Cluster;
use crate::encode::DecodeError;
use crate::event::{Event, Older};
use crate::message::bytes::sharing;
use crate::node_core::Core;
use crate::queues::subscribers::Encoded;
use crate::sync::feed::{FeedItem, FeedQueue};
use futures_util::Stream;
use std::fmt;
use std::pin::Pin;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::task::{Context, Poll, ready};

/// A stream of events or changes from a node, such as the one returned by [`Cluster::follow`]. It ends when
/// the node has stopped.
///
/// A feed applies no backpressure to the node. A slow subscriber loses the oldest items, and
/// [`FeedItem::Lagged`] reports how many.
///
/// With [`Builder::data`](crate::Builder::data), an item is yielded only after the node's preceding writes
/// have been persisted. If the disk fails, the feed ends without yielding the items that were still held
/// back.
pub struct Feed<T> {
    source: Source<T>,
    /// The node that produces the items. Once this is set, each item is held back until the node has
    /// persisted the writes that preceded it.
    cluster: Arc<OnceLock<Cluster>>,
    /// The number of the last item that is known to be durable.
    synced: u64,
    /// The pending wait for an fsync, and the last item that it covers. The mutex is never locked; it only
    /// makes the feed `Sync`.
    syncing: Mutex<Option<(u64, Synced)>>,
}

type Synced = Pin<Box<dyn Future<Output = bool> + Send>>;

/// Polls for the next item. See [`FeedQueue::poll_next`].
type Source<T> = Box<dyn Fn(u64, &Context<'_>) -> Poll<Result<Option<FeedItem<T>>, u64>> + Send + Sync>;

impl<T> Feed<T> {
    /// Creates a feed that reads from `queue`. Once `cluster` is set, each item is held back until that node
    /// has persisted its preceding writes.
    pub(crate) fn of_queue(queue: Arc<FeedQueue<T>>, cluster: Arc<OnceLock<Cluster>>) -> Feed<T>
    where
        T: Send + 'static,
    {
        Feed::new(Box::new(move |last, cx| queue.poll_next(last, cx)), cluster)
    }

    fn new(source: Source<T>, cluster: Arc<OnceLock<Cluster>>) -> Feed<T> {
        Feed { source, cluster, synced: 0, syncing: Mutex::default() }
    }

    /// Waits for the next item.
    ///
    /// Returns `None` once the node has stopped and all items have been read, or if the node's disk has
    /// failed.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe. No item is lost if the future is dropped.
    pub async fn next(&mut self) -> Option<FeedItem<T>> {
        std::future::poll_fn(|cx| self.poll(cx)).await
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Option<FeedItem<T>>> {
        loop {
            match ready!((self.source)(self.synced, cx)) {
                Ok(next) => return Poll::Ready(next),
                Err(last) if ready!(self.poll_synced(last, cx)) => {}
                Err(_) => return Poll::Ready(None), // the disk has failed, and the node stops
            }
        }
    }

    /// Waits until the writes that precede item `last` are persisted. Returns `false` if the disk has failed.
    fn poll_synced(&mut self, last: u64, cx: &mut Context<'_>) -> Poll<bool> {
        let syncing = self.syncing.get_mut().unwrap_or_else(PoisonError::into_inner);
        if syncing.is_none() {
            *syncing = self.cluster.get().and_then(synced).map(|synced| (last, synced));
        }
        let (last, is_synced) = match syncing {
            Some((last, synced)) => (*last, ready!(synced.as_mut().poll(cx))),
            None => (last, true),
        };
        *syncing = None;
        if is_synced {
            self.synced = last;
        }
        Poll::Ready(is_synced)
    }
}

/// Returns a future that resolves to `true` once everything this node has emitted is persisted, or to `false`
/// if that fails. Returns `None` if the node has no journal.
fn synced(cluster: &Cluster) -> Option<Synced> {
    cluster.core.log.as_ref()?;
    let core = cluster.core.clone();
    Some(Box::pin(async move { core.synced().await }))
}

impl<T> Stream for Feed<T> {
    type Item = FeedItem<T>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<FeedItem<T>>> {
        self.poll(cx)
    }
}

impl<T> fmt::Debug for Feed<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Feed")
    }
}

/// Subscribes to events of type `E`. The subscriber decodes them as it reads, so that decoding does not delay
/// the node's handlers.
pub(crate) fn follow<E: Event>(cluster: &Cluster) -> Feed<E> {
    let core = cluster.core.clone();
    let (queue, is_new) = core.subscribers.add::<E>();
    if is_new {
        core.declare::<E>();
        E::older(&mut Declare(&core));
    }
    let decoded = move |next| match next {
        FeedItem::Item(event) => decode(&core, &event),
        FeedItem::Lagged(count) => FeedItem::Lagged(count),
    };
    let source = move |last, cx: &Context<'_>| queue.poll_next(last, cx).map_ok(|next| next.map(&decoded));
    Feed::new(Box::new(source), Arc::new(cluster.clone().into()))
}

/// Announces the older versions that a subscriber accepts, so that peers can compare their schemas.
struct Declare<'a>(&'a Core);

impl<E: Event> Older<E> for Declare<'_> {
    fn version<O: Event<Reply = E::Reply>>(&mut self)
    where
        E: From<O>,
    {
        self.0.declare::<O>();
    }
}

fn decode<E: Event>(core: &Core, event: &Encoded) -> FeedItem<E> {
    let mut decoding = Decoding { event, decoded: None };
    Older::<E>::version::<E>(&mut decoding);
    E::older(&mut decoding);
    match decoding.decoded.expect("only supported versions are queued") {
        Ok(event) => FeedItem::Item(event),
        Err(error) => {
            core.counted().undecodable += 1;
            let text = format!("cannot decode event `{}` for a subscriber: {error}", E::NAME);
            core.log_problem(log::Level::Warn, "devts::node", &format!("undecodable {}", E::NAME), text);
            FeedItem::Lagged(1)
        }
    }
}

/// Decodes an event with the type that matches its version, and converts it to `E`.
struct Decoding<'a, E> {
    event: &'a Encoded,
    decoded: Option<Result<E, DecodeError>>,
}

impl<E: Event> Older<E> for Decoding<'_, E> {
    fn version<O: Event<Reply = E::Reply>>(&mut self)
    where
        E: From<O>,
    {
        if self.event.version == O::VERSION {
            let body = &self.event.body;
            self.decoded = Some(sharing(body, || crate::event::decode::<O, O>(body)).map(E::from));
        }
    }
}
