//! `Subscription`: reads streams from the mirror, and decodes their messages in the subscriber's task.

use super::bound::Bound;
use super::cursor::Cursor;
use super::handle::Streams;
use super::mirror::{Reader, Step};
use super::resumption::Resumption;
use devts::__private::founding;
use devts::toolkit::warn_throttled;
use devts_store::__private::attempt::first;
use futures_channel::oneshot;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt, Stream, StreamExt};
use serde::de::DeserializeOwned;
use std::any::type_name;
use std::fmt;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(15);
/// How long this instance gets to reach a subscriber's cursor, before the leader is asked whether it exists.
const CATCH_UP_TIME: Duration = Duration::from_secs(1);
/// After this many entries in a row a subscriber yields, so that catching up does not starve other tasks.
const BURST: u32 = 16;

/// Makes a message from the name of its stream and its payload.
pub(super) type Decoder<T> = fn(&str, &[u8]) -> devts::Result<T>;

/// An item of a [`Subscription`], and the cursor from which to resume after it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry<T> {
    /// The position after this item.
    pub cursor: Cursor,
    /// What the subscriber has received.
    pub item: StreamItem<T>,
}

/// What a subscriber of a stream receives.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StreamItem<T> {
    /// The next message.
    Message(T),
    /// The subscriber may have missed messages, and should reload whatever it derives from them.
    ///
    /// If the cursor is invalid, or a message after it is no longer [retained](super::Retention), the
    /// subscription continues at the present. If a message cannot be decoded as a `T`, that is logged, and
    /// the subscription continues with the next message. If a replay from [`Cursor::OLDEST`] is missing its
    /// beginning, it continues with the oldest retained message.
    Lagged,
    /// Carries only the cursor. It is the first and the last item, and repeats about every 15 s.
    ///
    /// Pass it on to the client, which can then resume even if it has not received a message yet. It also
    /// keeps proxies from closing the connection.
    Heartbeat,
}

/// The entries of one or more streams. Created by [`Streams::subscribe`] or [`Streams::subscribe_all`].
/// Dropping it unsubscribes.
///
/// It ends when the process [shuts down](devts::Process::shutdown_signal), so an open response does not delay
/// a graceful stop. The client then resumes on another instance.
///
/// The exception is a client that has stopped reading, for which the server waits up to 5 s.
///
/// # Examples
///
/// To serve a WebSocket, read the entries yourself. Send each cursor to the client, including those of
/// heartbeats:
///
/// ```rust
/// use devts_nodes::streams::{Cursor, StreamItem, Streams};
///
/// async fn follow(streams: &Streams, last_seen: Option<&str>) {
///     let mut lines = streams.subscribe::<String>("room/7", last_seen.map(Cursor::from));
///     while let Some(entry) = lines.next().await {
///         match entry.item {
///             StreamItem::Message(line) => println!("{}: {line}", entry.cursor),
///             StreamItem::Lagged => println!("{}: reload from the database", entry.cursor),
///             StreamItem::Heartbeat => println!("{}", entry.cursor), // first, and then every 15 s
///         }
///     }
/// }
/// ```
#[must_use = "dropping a subscription unsubscribes"]
pub struct Subscription<T> {
    streams: Streams,
    /// `None` once the subscription has ended.
    reader: Option<Reader>,
    cursor: Cursor,
    resumption: Option<Arc<Resumption>>,
    /// Whether the cursor of `resumption` has been given up, because other subscriptions have used it too.
    has_distrusted_cursor: bool,
    has_started: bool,
    /// The number of entries since the subscription last returned `Pending`, which it must at `BURST`.
    burst: u32,
    /// The mutex is only here to make the subscription `Sync`, and is never locked.
    timer: Mutex<Option<BoxFuture<'static, Alarm>>>,
    decoder: Decoder<T>,
}

enum Alarm {
    HeartbeatIsDue,
    CursorDoesNotExist,
}

/// Waits until the next heartbeat is due.
///
/// A cursor beyond this instance's position is usually from an instance that was ahead. If the store has not
/// reached it either, it is made up or the store has been rolled back, and its subscriber would miss
/// messages.
async fn next_alarm(streams: Streams, cursor: Cursor) -> Alarm {
    let node = streams.store().node();
    node.sleep(CATCH_UP_TIME).await;
    let is_ahead = streams.mirror.position().is_some_and(|position| position.precedes(cursor));
    if is_ahead && read_present(streams.clone()).await.is_ok_and(|present| present.precedes(cursor)) {
        // A restore of all volumes looks like a restart to the store, so the cursors of clients are its only
        // trace. They cannot be trusted, which leaves the decision to the operator.
        let text = format!(
            "a subscriber has a cursor that the streams have not reached. If all disks were restored from volume \
             snapshots, cursors repeat, and clients that return later can skip messages without `Lagged`: stop \
             all instances, remove their subdirectory `streams`, start them, and run `{}`. Otherwise, a client \
             has made the cursor up",
            founding::init_kind_command(node)
        );
        warn_throttled(node, module_path!(), "rolled back", text);
        return Alarm::CursorDoesNotExist;
    }
    node.sleep(HEARTBEAT_INTERVAL - CATCH_UP_TIME).await;
    Alarm::HeartbeatIsDue
}

fn warn_about_shared_cursor(streams: &Streams) {
    let text = "several subscriptions resume from the `LastEventId` of one request, and get `Lagged`, \
                because a cursor records the progress of only one of them. Read all streams with one \
                `subscribe_all`";
    warn_throttled(streams.store().node(), module_path!(), "shared cursor", text);
}

/// Reads the present position in a spawned task, so that the read completes even if the subscriber stops
/// polling. Dropping the receiver cancels the read. If the read fails, the sender is dropped.
fn read_present(streams: Streams) -> oneshot::Receiver<Cursor> {
    let (mut sender, receiver) = oneshot::channel();
    let node = streams.store().node().clone();
    node.spawn(async move {
        let read = streams.cursor().map(Result::ok);
        if let Some(present) = first(read, sender.cancellation().map(|()| None)).await {
            _ = sender.send(present);
        }
    });
    receiver
}

impl<T: DeserializeOwned> Subscription<T> {
    pub(super) fn new(
        streams: Streams,
        reader: Option<Reader>,
        cursor: Cursor,
        decoder: Decoder<T>,
    ) -> Subscription<T> {
        let timer = Mutex::default();
        Subscription {
            streams,
            reader,
            cursor: Cursor { request: 0, ..cursor },
            resumption: Resumption::of(cursor),
            has_distrusted_cursor: false,
            has_started: false,
            // It yields after its first heartbeat, so that a storm of reconnects reads its backlogs in turns.
            burst: BURST - 1,
            timer,
            decoder,
        }
    }

    /// Skips the messages up to `bound`, whatever cursor the client has presented. Use it to hide what was
    /// said before a user joined a room.
    ///
    /// A bound from before the store was restored or recovered hides all restored messages. A subscriber that
    /// would have received any of them gets [`Lagged`](StreamItem::Lagged), and then the later messages.
    /// If the backup was taken after an earlier restore, and that was less than 72 minutes before this one,
    /// the messages from between the two restores can stay visible.
    ///
    /// In that case, [`clear`](Streams::clear) a confidential stream. If the streams start empty instead of
    /// being restored, an earlier bound hides nothing.
    ///
    /// ```
    /// use devts_nodes::streams::{Cursor, Streams, Subscription};
    ///
    /// fn follow(streams: &Streams, requested: Cursor, joined_at: Cursor) -> Subscription<String> {
    ///     streams.subscribe("room/7", requested).not_before(joined_at)
    /// }
    /// ```
    pub fn not_before(mut self, bound: Cursor) -> Subscription<T> {
        if let Some(reader) = &mut self.reader {
            reader.bound = Bound::new(bound);
        }
        self
    }

    /// Waits for the next entry. Returns `None` once the process shuts down.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe. No message is lost if the future is dropped.
    pub async fn next(&mut self) -> Option<Entry<T>> {
        StreamExt::next(self).await
    }

    /// Returns whether the names of the streams were refused.
    #[cfg(feature = "axum")]
    pub(super) fn is_invalid(&self) -> bool {
        self.reader.is_none() && !self.has_started
    }

    fn poll_item(&mut self, cx: &mut Context<'_>) -> Poll<Option<StreamItem<T>>> {
        let Some(reader) = &mut self.reader else { return Poll::Ready(None) };
        // A replay first gets a real position, after which its client can tell a new loss from an old one.
        if !self.has_started && self.cursor != Cursor::OLDEST {
            return Poll::Ready(Some(StreamItem::Heartbeat));
        }
        if !self.has_distrusted_cursor && self.resumption.as_ref().is_some_and(Resumption::is_shared) {
            self.has_distrusted_cursor = true;
            self.cursor = Cursor::INVALID;
            warn_about_shared_cursor(&self.streams);
        }
        loop {
            match reader.step(&mut self.cursor, cx.waker()) {
                Step::FoundStart => return Poll::Ready(Some(StreamItem::Heartbeat)),
                Step::Message(payload, source) => return Poll::Ready(Some(self.decode(source, &payload))),
                Step::Lagged if !self.has_started => {
                    // The first item is a heartbeat. A client that resumes from it must still get `Lagged`.
                    self.cursor = Cursor::OLDEST;
                    return Poll::Ready(Some(StreamItem::Heartbeat));
                }
                Step::Lagged => return Poll::Ready(Some(self.lagged())),
                Step::Closed => {
                    self.reader = None;
                    return Poll::Ready(Some(StreamItem::Heartbeat));
                }
                Step::Waiting => {}
            }
            let timer = self.timer.get_mut().unwrap_or_else(PoisonError::into_inner);
            let running = timer.get_or_insert_with(|| next_alarm(self.streams.clone(), self.cursor).boxed());
            let alarm = ready!(running.poll_unpin(cx));
            *timer = None;
            match alarm {
                Alarm::HeartbeatIsDue => return Poll::Ready(Some(StreamItem::Heartbeat)),
                Alarm::CursorDoesNotExist => {
                    // The subscription continues at the present, which is after any bound that exists.
                    self.cursor = Cursor::INVALID;
                    reader.bound = Bound::NONE;
                }
            }
        }
    }

    fn decode(&self, source: usize, payload: &[u8]) -> StreamItem<T> {
        let stream = &self.reader.as_ref().expect("the payload is from the reader").sources[source].stream;
        (self.decoder)(stream, payload).map(StreamItem::Message).unwrap_or_else(|error| {
            let text =
                format!("cannot decode a message of stream {stream:?} as `{}`: {error}", type_name::<T>());
            warn_throttled(self.streams.store().node(), module_path!(), type_name::<T>(), text);
            self.lagged()
        })
    }

    fn lagged(&self) -> StreamItem<T> {
        let text = "times that a subscriber of a stream was told that it may have missed messages";
        self.streams.store().node().increment_counter("devts_stream_lagged_total", text, 1);
        StreamItem::Lagged
    }
}

impl<T: DeserializeOwned> Stream for Subscription<T> {
    type Item = Entry<T>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Entry<T>>> {
        let item = match &self.reader {
            Some(reader) if self.burst >= BURST => {
                reader.yield_to_others(cx.waker());
                Poll::Pending
            }
            _ => self.poll_item(cx),
        };
        self.has_started |= matches!(item, Poll::Ready(Some(_)));
        self.burst = if item.is_ready() { self.burst + 1 } else { 0 };
        item.map(|item| Some(Entry { cursor: self.cursor, item: item? }))
    }
}

impl<T> fmt::Debug for Subscription<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sources = self.reader.iter().flat_map(|reader| &reader.sources);
        let streams: Vec<_> = sources.map(|source| &source.stream).collect();
        f.debug_struct("Subscription").field("streams", &streams).field("cursor", &self.cursor).finish()
    }
}
