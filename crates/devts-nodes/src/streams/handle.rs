//! `Streams`: starts the store of the streams, appends to them and subscribes to them.

use super::cursor::Cursor;
use super::error::StreamError;
use super::log::StreamStats;
use super::machine::{Command, History, Operation};
use super::mirror::Mirror;
use super::retention::{MESSAGE_MAX, NAME_MAX, Retention, SUBSCRIBED_MAX, TOTAL_MAX};
use super::subscription::{Decoder, Subscription};
use super::{backfill, delivery};
use devts::__private::ErasedFuture;
use devts::codecs::Codec;
use devts::toolkit::{to_cbor, warn_throttled};
use devts::{Error, Process};
use devts_store::__private::store_in_process;
use devts_store::{StoreError, StoreHandle};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// The name must never change, because a new name is an empty disk.
const DIRECTORY: &str = "streams";
/// How long a start waits to learn the present position from the leader, and past removals from its peers.
const START_TIMEOUT: Duration = Duration::from_secs(3);

/// A handle to the streams of a service, for use from any task. Cheap to clone.
///
/// See the [module documentation](super) for the guarantees and an example.
#[derive(Clone)]
pub struct Streams {
    store: StoreHandle<History>,
    pub(super) mirror: Arc<Mirror>,
    retention: Retention,
}

impl Streams {
    /// Joins a [`Store`](crate::store::Store) for the streams, with the default [`Retention`].
    ///
    /// Call it once on every instance, after [`Services::start`](crate::Services::start) if you use that. The
    /// data is kept in the subdirectory `streams` of the [data directory](Process::path). The call waits up
    /// to 3 s for a quorum and then returns without one, so a rolling upgrade can add streams to a service.
    ///
    /// During the rollout, appends fail until the expected number of instances runs the streams.
    ///
    /// # Errors
    ///
    /// Fails if the process has no usable data directory, or with the [`JoinError`](devts::errors::JoinError)
    /// of the node.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future may leave the node running. [`Process::stop`] stops it.
    pub async fn start(process: &Process) -> devts::Result<Streams> {
        Streams::start_with(process, Retention::default()).await
    }

    /// Like [`start`](Streams::start), with other bounds for the history.
    ///
    /// ```
    /// use devts_nodes::streams::{Retention, Streams};
    /// use std::time::Duration;
    ///
    /// # fn main() -> devts::Result { devts::block_on(async {
    /// let process = devts::Process::temporary()?;
    /// let retention = Retention { age: Duration::from_secs(3600), ..Retention::default() };
    /// let streams = Streams::start_with(&process, retention).await?;
    /// # process.stop().await }) }
    /// ```
    ///
    /// # Errors
    ///
    /// The same as [`start`](Streams::start). Also fails if the total size exceeds 1 GiB.
    pub async fn start_with(process: &Process, retention: Retention) -> devts::Result<Streams> {
        Streams::join_store(process, retention).await
    }

    #[inline(never)]
    fn join_store(process: &Process, retention: Retention) -> ErasedFuture<'_, devts::Result<Streams>> {
        ErasedFuture::new(async move {
            if retention.total_bytes > TOTAL_MAX {
                return Err(Error::msg("cannot start the streams: `Retention::total_bytes` exceeds 1 GiB"));
            }
            let store = store_in_process::<History>(process, DIRECTORY, Vec::new())?;
            let store = StoreHandle::from(process.join(store).await?);
            let streams = Streams { store, mirror: Arc::default(), retention };
            delivery::start(streams.store.clone(), streams.mirror.clone());
            let catch_up = async {
                // Without this, a subscription right after a restart would take old messages for new ones.
                streams.cursor().await?;
                // A deployment may stop the peers as soon as this instance has started.
                backfill::first_attempt(&streams.store).await
            };
            _ = streams.store.node().with_timeout(START_TIMEOUT, catch_up).await;
            Ok(streams)
        })
    }

    /// Appends a message to a stream, and returns the cursor just after it. The first message creates the
    /// stream.
    ///
    /// The message is encoded as CBOR, and can have up to 256 KiB. The name can have up to 1 KiB.
    ///
    /// # Errors
    ///
    /// [`StreamError::Invalid`] if a limit is exceeded, and otherwise the errors of [`StoreHandle::apply`].
    /// [`StreamError::may_be_appended`] tells whether a retry could append the message twice.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the message is appended once or not at all.
    pub async fn append<T>(&self, stream: impl AsRef<str>, message: T) -> Result<Cursor, StreamError>
    where
        T: Serialize + DeserializeOwned,
    {
        self.submit(self.encode(stream.as_ref(), None, message)?).await
    }

    /// Like [`append`](Streams::append), but safe to retry: if the stream still retains a message with this
    /// key, nothing is appended, and the cursor of that message is returned.
    ///
    /// ```no_run
    /// # async fn example(streams: devts_nodes::streams::Streams) -> devts::Result {
    /// let first = streams.append_once("user/ada", "order/7/shipped", String::from("on its way")).await?;
    /// let retry = streams.append_once("user/ada", "order/7/shipped", String::from("on its way")).await?;
    /// assert_eq!(first, retry);
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    ///
    /// The same as [`append`](Streams::append). The key can have up to 1 KiB.
    ///
    /// # Cancel safety
    ///
    /// The same as [`append`](Streams::append).
    pub async fn append_once<T>(
        &self,
        stream: impl AsRef<str>,
        key: impl AsRef<str>,
        message: T,
    ) -> Result<Cursor, StreamError>
    where
        T: Serialize + DeserializeOwned,
    {
        self.submit(self.encode(stream.as_ref(), Some(key.as_ref()), message)?).await
    }

    /// Subscribes to the messages of a stream after a cursor: first those that were missed, then new ones.
    ///
    /// With `None`, the subscription starts at the present. That includes every message that is appended
    /// after this call. It can include earlier ones from other instances, if this one has not received them
    /// yet. An instance that is still catching up can also deliver [`Lagged`](super::StreamItem::Lagged).
    ///
    /// A name that is too long for [`append`](Streams::append) is logged, and its subscription ends at once.
    pub fn subscribe<T>(&self, stream: impl AsRef<str>, after: impl Into<Option<Cursor>>) -> Subscription<T>
    where
        T: DeserializeOwned,
    {
        self.open([stream], after.into(), |_, payload| Ok(Codec::Cbor.decode(payload)?))
    }

    /// Like [`subscribe`](Streams::subscribe), for several streams. The messages arrive in the order of their
    /// appends, so one cursor resumes all streams.
    ///
    /// Each message is paired with the name of its stream, which as a server-sent event is the JSON array
    /// `[name, message]`. If the streams have different types of messages, make `T` an untagged enum.
    /// A loss in any stream is one [`Lagged`](super::StreamItem::Lagged), after which all continue at the
    /// present.
    ///
    /// A client that starts at [`Cursor::OLDEST`] and reconnects during the replay can get a second `Lagged`,
    /// for a message that was removed before it started.
    ///
    /// A repeated name counts once. More than 1000 streams are refused like a name that is too long.
    ///
    /// ```
    /// use devts_nodes::streams::{Cursor, StreamItem, Streams};
    ///
    /// async fn follow(streams: &Streams, last_seen: Option<Cursor>) {
    ///     let mut entries = streams.subscribe_all::<String>(["room/7", "user/ada"], last_seen);
    ///     while let Some(entry) = entries.next().await {
    ///         if let StreamItem::Message((stream, line)) = entry.item {
    ///             println!("{stream}: {line}");
    ///         }
    ///     }
    /// }
    /// ```
    pub fn subscribe_all<T>(
        &self,
        streams: impl IntoIterator<Item = impl AsRef<str>>,
        after: impl Into<Option<Cursor>>,
    ) -> Subscription<(String, T)>
    where
        T: DeserializeOwned,
    {
        self.open(streams, after.into(), |stream, payload| {
            Ok((stream.to_owned(), Codec::Cbor.decode(payload)?))
        })
    }

    /// Returns the present position: after every append that has completed on any instance.
    ///
    /// To render a page and then follow its changes without a hole, take the cursor before you query your
    /// database, and let the page subscribe with it.
    ///
    /// # Errors
    ///
    /// The same as [`StoreHandle::read`].
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe.
    pub async fn cursor(&self) -> Result<Cursor, StoreError> {
        let store = self.store.id().await?;
        let cursor = Cursor::new(store, self.store.read(|history| history.log.last()).await?);
        self.mirror.record_returned(cursor);
        Ok(cursor)
    }

    /// Removes the retained messages of a stream. Subscribers that have not received all of them get
    /// [`Lagged`](super::StreamItem::Lagged), and all subscriptions stay open.
    ///
    /// # Errors
    ///
    /// The same as [`StoreHandle::apply`]. The call is safe to retry.
    ///
    /// # Cancel safety
    ///
    /// A cancelled call may or may not take effect.
    pub async fn clear(&self, stream: impl AsRef<str>) -> Result<(), StoreError> {
        self.store.apply(Command(Operation::Clear { stream: stream.as_ref().into() })).await.map(drop)
    }

    /// Returns up to 500 of the streams that have messages in this instance's replica, sorted by name.
    ///
    /// To get more, pass the last name as `after`, until the result is empty.
    ///
    /// # Errors
    ///
    /// The same as [`StoreHandle::read_local`].
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe. It has no side effects.
    pub async fn list(&self, after: Option<&str>) -> Result<Vec<StreamStats>, StoreError> {
        let after = after.map(str::to_owned);
        let time = self.store.time().await?;
        self.store.read_local(move |history| history.log.list(after.as_deref(), time)).await
    }

    /// Returns the store that holds the streams.
    pub fn store(&self) -> &StoreHandle<History> {
        &self.store
    }

    fn open<T: DeserializeOwned>(
        &self,
        streams: impl IntoIterator<Item = impl AsRef<str>>,
        after: Option<Cursor>,
        decoder: Decoder<T>,
    ) -> Subscription<T> {
        let names = checked_names(streams).inspect_err(|reason| {
            warn_throttled(self.store.node(), module_path!(), "name", format!("cannot subscribe: {reason}"));
        });
        let reader = names.ok().map(|names| self.mirror.reader(names));
        let cursor = after.or_else(|| self.mirror.present()).unwrap_or(Cursor::BEGINNING);
        Subscription::new(self.clone(), reader, cursor, decoder)
    }

    fn encode<T>(&self, stream: &str, key: Option<&str>, message: T) -> Result<Command, StreamError>
    where
        T: Serialize + DeserializeOwned,
    {
        let invalid = |reason| StreamError::Invalid { reason };
        check_length("the name of the stream", stream.len(), NAME_MAX).map_err(invalid)?;
        check_length("the key", key.map_or(0, str::len), NAME_MAX).map_err(invalid)?;
        let payload = to_cbor(&message).map_err(|error| invalid(error.to_string()))?;
        check_length("the encoded message", payload.len(), MESSAGE_MAX).map_err(invalid)?;
        Ok(Command(Operation::Append {
            stream: stream.into(),
            key: key.map(str::to_owned),
            payload: payload.into(),
            retention: self.retention,
        }))
    }

    #[inline(never)]
    fn submit(&self, append: Command) -> ErasedFuture<'_, Result<Cursor, StreamError>> {
        ErasedFuture::new(async move {
            // The id is taken first. If the store is replaced in between, the cursor is then outdated rather
            // than wrong.
            let store = match self.mirror.position() {
                Some(position) => position.store,
                None => self.store.id().await?,
            };
            let cursor = Cursor::new(store, self.store.apply(append).await?);
            self.mirror.record_returned(cursor);
            Ok(cursor)
        })
    }
}

impl fmt::Debug for Streams {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Streams").field("retention", &self.retention).finish_non_exhaustive()
    }
}

fn checked_names(streams: impl IntoIterator<Item = impl AsRef<str>>) -> Result<BTreeSet<String>, String> {
    let mut names = BTreeSet::new();
    for stream in streams {
        check_length("the name of the stream", stream.as_ref().len(), NAME_MAX)?;
        names.insert(stream.as_ref().to_owned());
        if names.len() > SUBSCRIBED_MAX {
            return Err(format!("one subscription can read at most {SUBSCRIBED_MAX} streams"));
        }
    }
    Ok(names)
}

fn check_length(what: &str, len: usize, limit: usize) -> Result<(), String> {
    if len > limit {
        return Err(format!("{what} has {len} bytes, and the limit is {} KiB", limit >> 10));
    }
    Ok(())
}
