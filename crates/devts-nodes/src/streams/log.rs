//! `Log`: the retained messages of all streams, and the marks that tell what has been removed.
//!
//! Messages are removed in two ways. *Evicting* takes the oldest of all, and raises the log's `floor`.
//! *Trimming* takes the oldest of one stream, and is recorded in the message that displaces them. So a stream
//! has no mark of its own that could outlive its messages: once its newest message is evicted, the floor has
//! passed all that it ever had. These marks are upper bounds, which `Removals` makes exact.

use bytes::Bytes;
use serde::{Deserialize, Serialize, Serializer};
use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

/// What a message counts in addition to its content, so that empty messages fill the log too.
const OVERHEAD: usize = 128;
/// The maximum number of streams in one list.
const LIST_LEN: usize = 500;

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Message {
    /// The index of the command in the Raft log.
    pub(super) index: u64,
    /// The time of the command, in milliseconds since the Unix epoch.
    pub(super) millis: u64,
    pub(super) stream: String,
    /// `None` if the message only records that its stream was cleared. Subscribers do not receive it.
    pub(super) payload: Option<Bytes>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) key: Option<String>,
    /// The stream's messages up to this index are trimmed. It never decreases within a stream.
    pub(super) trimmed: u64,
}

impl Message {
    pub(super) fn time(&self) -> Duration {
        Duration::from_millis(self.millis)
    }

    pub(super) fn size(&self) -> u64 {
        let payload = self.payload.as_ref().map_or(0, Bytes::len);
        (OVERHEAD + self.stream.len() + payload + self.key.as_ref().map_or(0, String::len)) as u64
    }
}

/// The retained messages of one stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StreamStats {
    /// The name of the stream.
    pub name: String,
    /// The number of messages.
    pub messages: u64,
    /// Their size, as it counts towards the [retention](super::Retention).
    pub bytes: u64,
    /// The age of the oldest message, which is how far back a subscriber can resume.
    pub oldest: Duration,
    /// The age of the newest message.
    pub newest: Duration,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(from = "StoredLog")]
pub(super) struct Log {
    #[serde(serialize_with = "serialize_messages")]
    messages: BTreeMap<u64, Arc<Message>>,
    /// All messages up to this index have been evicted.
    floor: u64,
    /// The index of the latest message, even if that has been removed.
    last: u64,
    /// The same messages by stream. Invariant: no stream is empty.
    #[serde(skip)]
    streams: BTreeMap<String, Stream>,
    #[serde(skip)]
    bytes: u64,
}

#[derive(Debug, Default)]
struct Stream {
    messages: VecDeque<Arc<Message>>,
    index_by_key: BTreeMap<String, u64>,
    bytes: u64,
}

#[derive(Deserialize)]
struct StoredLog {
    messages: Vec<Message>,
    floor: u64,
    last: u64,
}

fn serialize_messages<S: Serializer>(all: &BTreeMap<u64, Arc<Message>>, to: S) -> Result<S::Ok, S::Error> {
    to.collect_seq(all.values().map(|message| &**message))
}

impl From<StoredLog> for Log {
    fn from(StoredLog { messages, floor, last }: StoredLog) -> Log {
        let mut log = Log::default();
        messages.into_iter().for_each(|message| log.push(Arc::new(message), |_| {}));
        Log { floor, last, ..log }
    }
}

/// What a log has gained and lost since an index.
#[derive(Debug)]
pub(super) struct Changes {
    pub(super) messages: Vec<Arc<Message>>,
    pub(super) floor: u64,
}

impl Log {
    pub(super) fn last(&self) -> u64 {
        self.last
    }

    pub(super) fn floor(&self) -> u64 {
        self.floor
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn message_count(&self) -> u64 {
        self.messages.len() as u64
    }

    pub(super) fn stream_count(&self) -> u64 {
        self.streams.len() as u64
    }

    pub(super) fn oldest(&self) -> Option<&Message> {
        self.messages.values().next().map(|message| &**message)
    }

    /// Returns the index of the last retained message from before this time of the store, or 0.
    pub(super) fn last_before(&self, time: Duration) -> u64 {
        let earlier = self.messages.values().take_while(|message| message.time() < time);
        earlier.last().map_or(0, |message| message.index)
    }

    pub(super) fn newest_of(&self, stream: &str) -> Option<&Message> {
        self.streams.get(stream)?.messages.back().map(|message| &**message)
    }

    pub(super) fn index_of_key(&self, stream: &str, key: &str) -> Option<u64> {
        self.streams.get(stream)?.index_by_key.get(key).copied()
    }

    /// Returns the index after which the log has every message of the stream.
    pub(super) fn complete_after(&self, stream: &str) -> u64 {
        self.newest_of(stream).map_or(0, |newest| newest.trimmed).max(self.floor)
    }

    /// Returns the streams that are trimmed beyond the floor, and up to which index.
    pub(super) fn trimmed_streams(&self) -> impl Iterator<Item = (&str, u64)> {
        let newest = self.streams.values().filter_map(|stream| stream.messages.back());
        newest
            .filter(|newest| newest.trimmed > self.floor)
            .map(|newest| (newest.stream.as_str(), newest.trimmed))
    }

    /// Returns the index and the payload of the stream's messages after `index`.
    pub(super) fn read(&self, stream: &str, index: u64) -> impl Iterator<Item = (u64, &Bytes)> {
        let later = self.streams.get(stream).map(|Stream { messages, .. }| {
            messages.range(messages.partition_point(|message| message.index <= index)..)
        });
        later.into_iter().flatten().filter_map(|message| Some((message.index, message.payload.as_ref()?)))
    }

    pub(super) fn changes_since(&self, index: u64) -> Changes {
        let later = self.messages.range((Bound::Excluded(index), Bound::Unbounded));
        Changes { messages: later.map(|(_, message)| message.clone()).collect(), floor: self.floor }
    }

    /// Returns the streams whose names follow `after`, at this time of the store.
    pub(super) fn list(&self, after: Option<&str>, time: Duration) -> Vec<StreamStats> {
        let names = (after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
        let streams = self.streams.range::<str, _>(names);
        streams.filter_map(|(name, stream)| stream.stats(name, time)).take(LIST_LEN).collect()
    }

    /// Returns up to which index a stream must be trimmed, for it to fit `limit` with `size` more bytes.
    pub(super) fn trim_to_fit(&self, stream: &str, size: u64, limit: u64) -> u64 {
        let Some(stream) = self.streams.get(stream) else { return 0 };
        let mut trimmed = stream.messages.back().map_or(0, |newest| newest.trimmed);
        let mut bytes = stream.bytes + size;
        for message in &stream.messages {
            if bytes <= limit {
                break;
            }
            bytes -= message.size();
            trimmed = message.index;
        }
        trimmed
    }

    /// Adds a message whose index is the greatest so far, and passes those that it trims to `on_trimmed`.
    pub(super) fn push(&mut self, message: Arc<Message>, mut on_trimmed: impl FnMut(&Message)) {
        let stream = self.streams.entry(message.stream.clone()).or_default();
        while let Some(trimmed) = stream.pop_up_to(message.trimmed) {
            self.messages.remove(&trimmed.index);
            self.bytes -= trimmed.size();
            on_trimmed(&trimmed);
        }
        stream.push(message.clone());
        self.bytes += message.size();
        self.last = message.index;
        self.messages.insert(message.index, message);
    }

    /// Evicts the messages up to `floor`, and passes each to `on_evicted`.
    pub(super) fn evict_up_to(&mut self, floor: u64, mut on_evicted: impl FnMut(&Message)) {
        while let Some(oldest) = self.messages.first_entry().filter(|oldest| *oldest.key() <= floor) {
            let message = oldest.remove();
            let stream = self.streams.get_mut(&message.stream).expect("each message is in its stream");
            stream.pop_up_to(message.index);
            if stream.messages.is_empty() {
                self.streams.remove(&message.stream);
            }
            self.bytes -= message.size();
            on_evicted(&message);
        }
        self.floor = self.floor.max(floor);
        self.last = self.last.max(floor);
    }
}

impl Stream {
    fn push(&mut self, message: Arc<Message>) {
        self.bytes += message.size();
        self.index_by_key.extend(message.key.clone().map(|key| (key, message.index)));
        self.messages.push_back(message);
    }

    /// Removes the oldest message, unless it is later than `index`.
    fn pop_up_to(&mut self, index: u64) -> Option<Arc<Message>> {
        self.messages.front().filter(|oldest| oldest.index <= index)?;
        let message = self.messages.pop_front()?;
        self.bytes -= message.size();
        if let Some(key) = &message.key {
            self.index_by_key.remove(key);
        }
        // A stream that was busy once must not keep the memory for as long as it has any message.
        if self.messages.capacity() > 4 * self.messages.len().max(4) {
            self.messages.shrink_to(2 * self.messages.len());
        }
        Some(message)
    }

    fn stats(&self, name: &str, time: Duration) -> Option<StreamStats> {
        // Only the first message can be the record of a clearing.
        let first = self.messages.iter().position(|message| message.payload.is_some())?;
        Some(StreamStats {
            name: name.into(),
            messages: (self.messages.len() - first) as u64,
            bytes: self.bytes,
            oldest: time.saturating_sub(self.messages[first].time()),
            newest: time.saturating_sub(self.messages.back()?.time()),
        })
    }
}
