//! [`Feed`], a stream from a node to a subscriber, and its use by
//! [`Cluster::follow`](crate::Cluster::follow).

use crate::api::cluster::Cluster;
use crate::message::bytes::with_shared_source;
use crate::message::event::{Event, Older};
use crate::node_core::Core;
use crate::queues::subscribers::Encoded;
use crate::sync::feed::FeedItem;
use crate::sync::ring::FeedRing;
use devts_codec::encode::DecodeError;
use devts_rt::BoxFuture;
use futures_util::Stream;
use std::fmt;
use std::pin::Pin;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::task::{Context, Poll, ready};

/// The size from which a subscriber's [`Bytes`](crate::Bytes) fields may share the memory of the encoded
/// event. Below it, copying is cheaper than updating a reference count for which all subscribers contend.
const MIN_SHARED_BODY: usize = 1 << 10;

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
    /// The number of the source's last entry that is known to be durable.
    synced: u64,
    /// The pending wait for an fsync, and the last item that it covers. The mutex is never locked; it only
    /// makes the feed `Sync`.
    syncing: Mutex<Option<(u64, Synced)>>,
    /// The mutex is never locked either.
    end: Mutex<End>,
}

/// What ends a feed whose source is still open.
enum End {
    /// Nothing does.
    Never,
    /// The stop of the node, for which the feed is not waiting yet.
    WithNode,
    Awaiting(BoxFuture<()>),
    /// The node has stopped, so the feed ends once its source is empty.
    Reached,
}

type Synced = Pin<Box<dyn Future<Output = bool> + Send>>;

/// Polls for the next item. See the method `poll_next` of a ring's reader.
pub(crate) type Source<T> =
    Box<dyn FnMut(u64, &Context<'_>) -> Poll<Result<Option<FeedItem<T>>, u64>> + Send + Sync>;

impl<T> Feed<T> {
    /// Creates a feed for a new subscriber of `ring`. Once `cluster` is set, each item is held back until
    /// that node has persisted its preceding writes.
    pub(crate) fn from_ring(ring: &Arc<FeedRing<T>>, cluster: Arc<OnceLock<Cluster>>) -> Feed<T>
    where
        T: Clone + Send + Sync + 'static,
    {
        let mut reader = ring.subscribe();
        let source =
            move |last, cx: &Context<'_>| reader.poll_next(last, cx, |item| FeedItem::Item(item.clone()));
        Feed::new(Box::new(source), cluster)
    }

    fn new(source: Source<T>, cluster: Arc<OnceLock<Cluster>>) -> Feed<T> {
        Feed { source, cluster, synced: 0, syncing: Mutex::default(), end: Mutex::new(End::Never) }
    }

    /// Creates a feed that ends when the node in `cluster` stops, even if its source is never closed.
    pub(crate) fn ending_with_node(source: Source<T>, cluster: Arc<OnceLock<Cluster>>) -> Feed<T> {
        Feed { end: Mutex::new(End::WithNode), ..Feed::new(source, cluster) }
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
            let has_journal = self.cluster.get().is_some_and(|cluster| cluster.core.log.is_some());
            let last_released = if has_journal { self.synced } else { u64::MAX };
            let Poll::Ready(polled) = (self.source)(last_released, cx) else {
                if matches!(self.end.get_mut().unwrap_or_else(PoisonError::into_inner), End::Reached) {
                    return Poll::Ready(None);
                }
                // The node's last turn may have sent an item since the source was polled, so poll it again.
                ready!(self.poll_end(cx));
                continue;
            };
            match polled {
                Ok(next) => return Poll::Ready(next),
                Err(last) if ready!(self.poll_synced(last, cx)) => {}
                Err(_) => return Poll::Ready(None), // the disk has failed, and the node stops
            }
        }
    }

    /// Waits until the node has run its last turn.
    fn poll_end(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let end = self.end.get_mut().unwrap_or_else(PoisonError::into_inner);
        if let (End::WithNode, Some(cluster)) = (&*end, self.cluster.get()) {
            *end = End::Awaiting(Box::pin(cluster.core.turns_ended.wait()));
        }
        let End::Awaiting(ended) = end else { return Poll::Pending };
        ready!(ended.as_mut().poll(cx));
        *end = End::Reached;
        Poll::Ready(())
    }

    /// Waits until the writes that precede item `last` are persisted. Returns `false` if the disk has failed.
    fn poll_synced(&mut self, last: u64, cx: &mut Context<'_>) -> Poll<bool> {
        let syncing = self.syncing.get_mut().unwrap_or_else(PoisonError::into_inner);
        let (last, synced) = syncing.get_or_insert_with(|| {
            let core = self.cluster.get().expect("only a node's journal holds items back").core.clone();
            (last, Box::pin(async move { core.synced().await }))
        });
        let is_synced = ready!(synced.as_mut().poll(cx));
        if is_synced {
            self.synced = *last;
        }
        *syncing = None;
        Poll::Ready(is_synced)
    }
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

/// # Subscribing to events
impl Cluster {
    /// Subscribes to the events of type `E` that this node receives. The node does not need a handler for
    /// `E`.
    ///
    /// The stream yields the events that a handler for `E` would receive, in the same order. If there is a
    /// handler, each event is yielded after the handler has run. The node's own events are included only if
    /// they were emitted with [`Emit::include_self`](crate::operations::Emit::include_self). Requests and
    /// channels still require a handler.
    ///
    /// The stream starts with the next event, and ends when the node has stopped. If you subscribe inside
    /// [`with`](crate::NodeHandle::with), it starts exactly after the state that the closure sees.
    ///
    /// # Errors
    ///
    /// Subscribing cannot fail. Instead, [`FeedItem::Lagged`] reports the number of
    /// events that the subscriber has missed:
    ///
    /// * the oldest events, once 4 MiB are queued for a slow subscriber;
    /// * events that this node is missing, or has received only as part of a snapshot;
    /// * events with the name of `E` that have an unknown version or a different schema, or cannot be
    ///   decoded. These are also logged.
    ///
    /// # Cancel safety
    ///
    /// [`Feed::next`] is cancel safe. Dropping the feed unsubscribes.
    ///
    /// # Examples
    ///
    /// ```
    /// # use devts::{Event, Node, Result};
    /// # use serde::{Deserialize, Serialize};
    /// use devts::FeedItem;
    ///
    /// #[derive(Debug, PartialEq, Serialize, Deserialize, Event)]
    /// #[event("chat.said")]
    /// struct Said(String);
    /// # struct Chat;
    /// # #[devts::node("chat")] impl Node for Chat {}
    /// # fn main() -> Result { devts::block_on(async {
    /// # let node = devts::join((), Chat).await?;
    ///
    /// let mut said = node.follow::<Said>();
    /// node.emit(Said("hello".into())).include_self().await?;
    /// assert_eq!(said.next().await, Some(FeedItem::Item(Said("hello".into()))));
    /// # Ok(node.stop().await?) }) }
    /// ```
    pub fn follow<E: Event>(&self) -> Feed<E> {
        // The subscriber decodes events as it reads, so that decoding does not delay the node's handlers.
        // Each subscriber decodes for itself, because an event need not be `Clone` or `Sync`.
        let core = self.core.clone();
        let (mut reader, is_new) = core.subscribers.add::<E>();
        if is_new {
            core.declare::<E>();
            E::older(&mut Declare(&core));
        }
        let source = move |last, cx: &Context<'_>| reader.poll_next(last, cx, |event| decode(&core, event));
        Feed::new(Box::new(source), Arc::new(self.clone().into()))
    }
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
            let decode = || crate::message::event::decode::<O, O>(body);
            let decoded =
                if body.len() < MIN_SHARED_BODY { decode() } else { with_shared_source(body, decode) };
            self.decoded = Some(decoded.map(E::from));
        }
    }
}
