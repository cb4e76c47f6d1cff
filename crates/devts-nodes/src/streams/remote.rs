//! `RemoteStreams`: lists and reads streams from a node of another kind.

use super::cursor::Cursor;
use super::log::StreamStats;
use super::machine::{History, Page, Query};
use super::subscription::{Entry, StreamItem};
use bytes::Bytes;
use devts::Result;
use devts::codecs::Codec;
use devts::toolkit::to_cbor;
use devts_store::{Machine, RemoteStore};
use serde::de::DeserializeOwned;

/// A client that reads the streams of a service from a tool or a script, which is not one of its instances.
///
/// # Examples
///
/// ```no_run
/// use devts_nodes::store::{RemoteStore, Store};
/// use devts_nodes::streams::{Cursor, History, RemoteStreams};
///
/// # async fn example(process: devts::Process) -> devts::Result {
/// let kind = <Store<History> as devts::Node>::kind();
/// let streams = RemoteStreams::from(RemoteStore::connect(&process, kind).await?);
/// for entry in streams.read::<String>("room/7", Some(Cursor::OLDEST)).await? {
///     println!("{:?}", entry.item);
/// }
/// # Ok(()) }
/// ```
///
/// # Errors
///
/// The requests fail like those of [`RemoteStore::query`]. They have no side effects, and are cancel safe.
#[derive(Clone, Debug)]
pub struct RemoteStreams(RemoteStore);

impl From<RemoteStore> for RemoteStreams {
    fn from(store: RemoteStore) -> RemoteStreams {
        RemoteStreams(store)
    }
}

#[allow(clippy::missing_errors_doc, reason = "errors are documented on the type")]
impl RemoteStreams {
    /// Returns up to 500 streams, like [`Streams::list`](super::Streams::list).
    pub async fn list(&self, after: Option<&str>) -> Result<Vec<StreamStats>> {
        self.query(Query::List { after: after.map(str::to_owned) }).await
    }

    /// Returns the next entries after a cursor, or after the present if there is none.
    ///
    /// The result is never empty: if there is no further message, it is one
    /// [`Heartbeat`](StreamItem::Heartbeat). Continue with the cursor of the last entry. A replay from
    /// [`Cursor::OLDEST`] starts with [`Lagged`](StreamItem::Lagged) if earlier messages are gone.
    pub async fn read<T>(&self, stream: &str, after: Option<Cursor>) -> Result<Vec<Entry<T>>>
    where
        T: DeserializeOwned,
    {
        let store = self.0.id().await?;
        let index = after.map_or(u64::MAX, |cursor| if cursor == Cursor::OLDEST { 0 } else { cursor.index });
        let page: Page = self.query(Query::Read { stream: stream.into(), after: index }).await?;
        let is_complete = after.filter(|cursor| *cursor != Cursor::OLDEST).is_none_or(|cursor| {
            cursor.store == store && (page.complete_after..=page.last).contains(&cursor.index)
        });
        let at_present = |item| vec![Entry { cursor: Cursor::new(store, page.last), item }];
        if !is_complete || self.0.id().await? != store {
            return Ok(at_present(StreamItem::Lagged));
        }
        let is_beginning_lost = after == Some(Cursor::OLDEST) && page.complete_after > 0;
        if page.messages.is_empty() {
            return Ok(at_present(if is_beginning_lost {
                StreamItem::Lagged
            } else {
                StreamItem::Heartbeat
            }));
        }
        let start = Cursor::new(store, page.complete_after);
        let lagged = is_beginning_lost.then_some(Entry { cursor: start, item: StreamItem::Lagged });
        let decode = |(index, payload): &(u64, Bytes)| Entry {
            cursor: Cursor::new(store, *index),
            item: Codec::Cbor.decode(payload).map_or(StreamItem::Lagged, StreamItem::Message),
        };
        Ok(lagged.into_iter().chain(page.messages.iter().map(decode)).collect())
    }

    pub(super) async fn query<T: DeserializeOwned>(&self, query: Query) -> Result<T> {
        let response = self.0.query(History::NAME, to_cbor(&query)?.into()).await?;
        Ok(Codec::Cbor.decode(&response)?)
    }
}
