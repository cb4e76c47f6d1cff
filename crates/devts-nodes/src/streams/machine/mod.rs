//! `History`: the replicated state of all streams, and its commands and queries. It does no I/O.
//!
//! The state and the commands are stored as CBOR with named fields. `tests.rs` has the samples that every
//! release must read.

#[cfg(test)]
mod tests;

use super::log::{Log, Message};
use super::removals::Removals;
use super::retention::Retention;
use bytes::Bytes;
use devts::Cluster;
use devts::codecs::Codec;
use devts::toolkit::{report_usage, to_cbor_unchecked};
use devts_store::{At, Machine};
use serde::{Deserialize, Serialize};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// The key of the only timer. Invariant: it is pending while the log has a message.
const EXPIRY_TIMER: &str = "expire";
/// The shortest time between two expiries, each of which is an entry in the Raft log.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(1);
/// The size from which a [`Page`] takes no further message.
const PAGE_BYTES: usize = 256 << 10;
const PAGE_LEN: usize = 1000;

/// The state machine that holds the messages of all streams. Use it through [`Streams`](super::Streams).
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct History {
    pub(super) log: Log,
    /// The bounds of the latest append.
    retention: Option<Retention>,
    /// The number of messages that were evicted before their age, because of the total size.
    evicted_early: u64,
    /// Local to this replica. It is created from `log` at its first use.
    #[serde(skip)]
    removals: OnceLock<Arc<Removals>>,
}

/// A command of [`History`]. Its contents are private.
#[derive(Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Command(pub(super) Operation);

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Operation {
    Append { stream: String, key: Option<String>, payload: Bytes, retention: Retention },
    Clear { stream: String },
    Expire,
}

/// A query from another node.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Query {
    /// Returns a list of [`StreamStats`](super::StreamStats).
    List { after: Option<String> },
    /// Returns a [`Page`].
    Read { stream: String, after: u64 },
    /// Returns the [`RemovalPage`](super::removals::RemovalPage) that starts at this hash.
    Removals { from: u64 },
}

/// The next messages of a stream.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Page {
    pub(super) messages: Vec<(u64, Bytes)>,
    pub(super) complete_after: u64,
    pub(super) last: u64,
}

impl Machine for History {
    const NAME: &'static str = "streams";
    const MAX_BYTES: usize = 2 << 30;
    type Command = Command;
    /// The index of the appended message, or else that of the command.
    type Reply = u64;

    fn apply(&mut self, Command(operation): Command, at: &mut At) -> u64 {
        match operation {
            Operation::Append { stream, key, payload, retention } => {
                match key.as_ref().and_then(|key| self.log.index_of_key(&stream, key)) {
                    Some(earlier) => return earlier,
                    None => self.append(
                        Message { payload: Some(payload), key, ..blank(stream, at) },
                        retention,
                        at,
                    ),
                }
            }
            Operation::Clear { stream } => {
                // Clearing twice must be a no-op. Trimming the first call's marker would look like a lost
                // message to subscribers that are up to date.
                let newest = self.log.newest_of(&stream).filter(|newest| newest.payload.is_some());
                if let Some(trimmed) = newest.map(|newest| newest.index) {
                    self.push(Message { trimmed, ..blank(stream, at) });
                }
            }
            Operation::Expire => self.expire(at),
        }
        at.index()
    }

    /// This matters only on full volumes, because the retention keeps the state below `MAX_BYTES`.
    fn makes_room(Command(operation): &Command) -> bool {
        !matches!(operation, Operation::Append { .. })
    }

    fn publish_gauges(&self, node: &Cluster, _time: Duration) {
        let History { log, retention, evicted_early, .. } = self;
        node.set_gauge("devts_streams", "streams that have retained messages", log.stream_count());
        node.set_gauge("devts_stream_messages", "retained messages of all streams", log.message_count());
        node.set_gauge("devts_stream_bytes", "size of the retained messages", log.bytes());
        let text = "messages that were removed before their age, because of the total size";
        node.set_gauge("devts_stream_evicted_early", text, *evicted_early);
        let text = "streams whose last removed message was forgotten, which can cause a needless `Lagged`";
        node.set_gauge("devts_stream_removals_forgotten", text, self.removals().forgotten_count());
        report_usage(node, "streams", log.bytes(), retention.unwrap_or_default().total_bytes, || {
            "At the limit the oldest messages are removed early, so subscribers have less time to resume. \
             Raise `Retention::total_bytes`, or lower its `age`"
                .into()
        });
    }

    fn query(&self, query: &[u8], time: Duration) -> Option<Vec<u8>> {
        match Codec::Cbor.decode(query).ok()? {
            Query::List { after } => to_cbor_unchecked(&self.log.list(after.as_deref(), time)).ok(),
            Query::Read { stream, after } => to_cbor_unchecked(&self.page(&stream, after)).ok(),
            Query::Removals { from } => to_cbor_unchecked(&self.removals().page(from)).ok(),
        }
    }
}

/// Returns the message of the current command, without content.
fn blank(stream: String, at: &At) -> Message {
    let millis = u64::try_from(at.time().as_millis()).unwrap_or(u64::MAX);
    Message { index: at.index(), millis, stream, payload: None, key: None, trimmed: 0 }
}

impl History {
    pub(super) fn removals(&self) -> &Arc<Removals> {
        self.removals.get_or_init(|| Arc::new(Removals::of(&self.log)))
    }

    fn push(&mut self, message: Message) {
        let removals = self.removals().clone();
        self.log.push(Arc::new(message), |trimmed| removals.record(trimmed));
    }

    fn evict_up_to(&mut self, index: u64) {
        let removals = self.removals().clone();
        self.log.evict_up_to(index, |evicted| removals.record(evicted));
    }

    fn append(&mut self, message: Message, retention: Retention, at: &mut At) {
        let is_timer_set = self.log.oldest().is_some() && self.retention == Some(retention);
        self.retention = Some(retention);
        let trimmed = self.log.trim_to_fit(&message.stream, message.size(), retention.stream_bytes);
        self.push(Message { trimmed, ..message });
        while self.log.bytes() > retention.total_bytes
            && let Some(oldest) =
                self.log.oldest().map(|oldest| oldest.index).filter(|index| *index < at.index())
        {
            self.evict_up_to(oldest);
            self.evicted_early += 1;
        }
        if !is_timer_set {
            self.schedule_expiry(at);
        }
    }

    fn expire(&mut self, at: &mut At) {
        while let Some((index, expiry)) = self.next_expiry()
            && expiry <= at.time()
        {
            self.evict_up_to(index);
        }
        self.schedule_expiry(at);
    }

    /// Returns the index of the oldest message, and the time at which it expires.
    fn next_expiry(&self) -> Option<(u64, Duration)> {
        let oldest = self.log.oldest()?;
        Some((oldest.index, oldest.time().saturating_add(self.retention?.age)))
    }

    fn schedule_expiry(&self, at: &mut At) {
        let Some((_, expiry)) = self.next_expiry() else { return };
        let due = expiry.max(at.time() + EXPIRY_INTERVAL);
        let result = at.timers::<History>().set_at(EXPIRY_TIMER, due, &Command(Operation::Expire));
        result.expect("one small timer is within the limits");
    }

    fn page(&self, stream: &str, after: u64) -> Page {
        let mut bytes = 0;
        let fitting = self.log.read(stream, after).take(PAGE_LEN).take_while(|(_, payload)| {
            let has_space = bytes < PAGE_BYTES;
            bytes += payload.len();
            has_space
        });
        Page {
            messages: fitting.map(|(index, payload)| (index, payload.clone())).collect(),
            complete_after: self.log.complete_after(stream).min(self.removals().complete_after(stream)),
            last: self.log.last(),
        }
    }
}
