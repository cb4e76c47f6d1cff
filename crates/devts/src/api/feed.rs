//! `Feed`: what a node passes on to any task of the program, such as the events of [`Cluster::follow`](crate::Cluster::follow).

use crate::api::cluster::Cluster;
use crate::encode::DecodeError;
use crate::event::{Event, Older};
use crate::message::bytes::sharing;
use crate::node_core::Core;
use crate::queues::followers::Encoded;
use crate::sync::feed::{Fed, FeedQueue};
use futures_util::Stream;
use std::fmt;
use std::pin::Pin;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::task::{Context, Poll, ready};

/// A stream of events, changes or notices from a node. It ends when the node has stopped.
///
/// The node never waits for its reader: a slow one loses the oldest items, and [`Fed::Lagged`] has their number.
///
/// If the node keeps data, an item follows once the disk has the node's own writes before it. If the disk fails, the feed ends without the items that
/// wait for it.
pub struct Feed<T> {
    source: Source<T>,
    /// Once it is set, items wait for the disk of this node.
    cluster: Arc<OnceLock<Cluster>>,
    /// The number of the last item that a power loss cannot take back.
    synced: u64,
    /// Waits for the disk, up to an item. Nothing locks it: the mutex only keeps the feed `Sync`.
    syncing: Mutex<Option<(u64, Synced)>>,
}

type Synced = Pin<Box<dyn Future<Output = bool> + Send>>;

/// Where the items come from. See [`FeedQueue::poll_next`].
type Source<T> = Box<dyn Fn(u64, &Context<'_>) -> Poll<Result<Option<Fed<T>>, u64>> + Send + Sync>;

impl<T> Feed<T> {
    /// The items of a queue. They wait for the disk of `cluster`, once that is set.
    pub(crate) fn of_queue(queue: Arc<FeedQueue<T>>, cluster: Arc<OnceLock<Cluster>>) -> Feed<T>
    where
        T: Send + 'static,
    {
        Feed::new(Box::new(move |last, cx| queue.poll_next(last, cx)), cluster)
    }

    fn new(source: Source<T>, cluster: Arc<OnceLock<Cluster>>) -> Feed<T> {
        Feed { source, cluster, synced: 0, syncing: Mutex::default() }
    }

    /// Waits for the next item. Returns `None` once the node has stopped and all items were read, or its disk has failed. Cancel-safe.
    pub async fn next(&mut self) -> Option<Fed<T>> {
        std::future::poll_fn(|cx| self.poll(cx)).await
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Option<Fed<T>>> {
        loop {
            match ready!((self.source)(self.synced, cx)) {
                Ok(next) => return Poll::Ready(next),
                Err(last) if ready!(self.poll_synced(last, cx)) => {}
                Err(_) => return Poll::Ready(None), // the disk has failed, and the node stops
            }
        }
    }

    /// Waits until the disk has the writes up to an item.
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

/// Waits until the disk has everything that this node has emitted. `false` if it never gets that. `None` if the node keeps no data.
fn synced(cluster: &Cluster) -> Option<Synced> {
    cluster.core.log.as_ref()?;
    let core = cluster.core.clone();
    Some(Box::pin(async move { core.synced().await }))
}

impl<T> Stream for Feed<T> {
    type Item = Fed<T>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Fed<T>>> {
        self.poll(cx)
    }
}

impl<T> fmt::Debug for Feed<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Feed")
    }
}

/// Follows the events of a type. They are decoded when they are read, and not by the node.
pub(crate) fn follow<E: Event>(cluster: &Cluster) -> Feed<E> {
    let core = cluster.core.clone();
    let (queue, is_new) = core.followers.add::<E>();
    if is_new {
        core.declare::<E>();
        E::older(&mut Declare(&core));
    }
    let decoded = move |next| match next {
        Fed::Item(event) => decode(&core, &event),
        Fed::Lagged(count) => Fed::Lagged(count),
    };
    let source = move |last, cx: &Context<'_>| queue.poll_next(last, cx).map_ok(|next| next.map(&decoded));
    Feed::new(Box::new(source), Arc::new(cluster.clone().into()))
}

/// Publishes the older versions that a subscriber reads, so that their schemas are compared like a handler's.
struct Declare<'a>(&'a Core);

impl<E: Event> Older<E> for Declare<'_> {
    fn version<O: Event<Reply = E::Reply>>(&mut self)
    where
        E: From<O>,
    {
        self.0.declare::<O>();
    }
}

fn decode<E: Event>(core: &Core, event: &Encoded) -> Fed<E> {
    let mut decoding = Decoding { event, decoded: None };
    Older::<E>::version::<E>(&mut decoding);
    E::older(&mut decoding);
    match decoding.decoded.expect("the queue has only versions that can be read") {
        Ok(event) => Fed::Item(event),
        Err(error) => {
            core.counted().undecodable += 1;
            let text = format!("cannot decode event `{}` for a task that follows it: {error}", E::NAME);
            core.log_problem(log::Level::Warn, "devts::node", &format!("undecodable {}", E::NAME), text);
            Fed::Lagged(1)
        }
    }
}

/// Decodes an event in its version.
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
            self.decoded = Some(sharing(body, || O::CODEC.decode::<O>(body)).map(E::from));
        }
    }
}
