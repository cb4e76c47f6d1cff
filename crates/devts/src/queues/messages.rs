//! Checks the schemas of channel messages.
//!
//! The event that opens a channel does not define its message types, so two binaries may disagree about them.
//! Each end announces the schema of the messages that it sends, and the other end compares it with the type
//! that it decodes.

use crate::members::info::evict_for;
use crate::sync::lock;
use devts_codec::schema::{self, Layout};
use devts_proto::sorted::SortedMap;
use devts_proto::{Life, NodeId};
use serde::{Serialize, de::DeserializeOwned};
use std::any::type_name;
use std::sync::Mutex;

/// The maximum number of message kinds per peer.
const MAX_ENTRIES: usize = 4096;
/// The maximum number of types per message kind. Beyond it, that kind is no longer checked.
const MAX_TYPES: usize = 8;

/// The layouts of the message types that are sent for each message kind.
type Kinds = SortedMap<String, Vec<Layout>>;

/// The known message schemas. A *message kind* is the event that opened the channel, plus a direction.
#[derive(Debug, Default)]
pub(crate) struct MessageSchemas {
    /// The types that this node sends, inferred from its messages. One event may open channels of several
    /// types.
    written: Mutex<Kinds>,
    /// The types that this node decodes, by message kind and Rust type.
    read: Mutex<SortedMap<(String, &'static str), Layout>>,
    /// The types that each peer sends, with the peer's boot number.
    peers: Mutex<SortedMap<NodeId, (u64, Kinds)>>,
}

impl MessageSchemas {
    /// Records the type of an outgoing message. If this changes the set of schemas for `kind`, returns the
    /// new set for announcing to peers, one schema per line.
    pub(crate) fn write<T: Serialize>(&self, kind: &str, message: &T) -> Option<String> {
        let layout = Layout::of_value(message);
        let mut written = lock(&self.written);
        let types = written.entry(kind.to_owned()).or_default();
        let before = text(types);
        let is_same = |known: &Layout| {
            *known != Layout::Unknown
                && known.misread_as(&layout).is_none()
                && layout.misread_as(known).is_none()
        };
        match types.iter().position(is_same) {
            Some(at) => types[at] = std::mem::replace(&mut types[at], Layout::Unknown).merge(layout),
            None if types.len() < MAX_TYPES => types.push(layout),
            None if types.len() == MAX_TYPES => types.push(Layout::Unknown),
            None => {}
        }
        let now = text(types);
        (before != now).then_some(now)
    }

    /// Records the schemas that a peer has announced. `is_known` selects the nodes whose entries must not be
    /// evicted.
    pub(crate) fn learn(&self, peer: Life, kind: String, schema: &str, is_known: impl Fn(&NodeId) -> bool) {
        let mut peers = lock(&self.peers);
        evict_for(&mut peers, &peer.node, is_known);
        let (boot, schemas) = peers.entry(peer.node).or_default();
        if *boot != peer.boot || schemas.len() >= MAX_ENTRIES {
            (*boot, *schemas) = (peer.boot, SortedMap::new());
        }
        schemas.insert(kind, schema.lines().map(Layout::parse).collect());
    }

    /// Returns the types that a peer sends, or this node itself if `peer` is `None`.
    fn written_by(&self, peer: Option<Life>, kind: &str) -> Option<Vec<Layout>> {
        let Some(peer) = peer else { return lock(&self.written).get(kind).cloned() };
        let peers = lock(&self.peers);
        let (_, schemas) = peers.get(&peer.node).filter(|(boot, _)| *boot == peer.boot)?;
        schemas.get(kind).cloned()
    }

    /// Checks whether a peer's messages can be decoded as `T`. Returns `None` if the peer's schema is not
    /// known yet.
    pub(crate) fn compare<T: DeserializeOwned>(
        &self,
        peer: Option<Life>,
        kind: &str,
    ) -> Option<Result<(), String>> {
        let written = self.written_by(peer, kind)?;
        let key = (kind.to_owned(), type_name::<T>());
        let known = lock(&self.read).get(&key).cloned();
        let read = known.unwrap_or_else(|| Layout::parse(&schema::of_decoded::<T>()));
        let misread = |layout: &Layout| layout.misread_as(&read).filter(|misread| misread.is_certain);
        let misreads: Option<Vec<_>> = written.iter().map(misread).collect();
        lock(&self.read).insert(key, read);
        Some(match misreads.unwrap_or_default().first() {
            Some(misread) => {
                Err(format!("{}: use one type at both ends, or `devts::codecs::Cbor`", misread.what))
            }
            None => Ok(()),
        })
    }
}

fn text(types: &[Layout]) -> String {
    types.iter().map(Layout::to_string).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::MessageSchemas;
    use devts_proto::{Life, NodeId};

    #[test]
    fn mismatched_message_type_is_detected() {
        let here = MessageSchemas::default();
        let there = MessageSchemas::default();
        let life = |boot| Life { node: NodeId::new(1).unwrap(), boot };
        let schema = there.write("a", &None::<u32>).unwrap();
        here.learn(life(1), "a".into(), &schema, |_| true);
        assert_eq!(
            here.compare::<Option<i64>>(Some(life(1)), "a"),
            Some(Ok(())),
            "only a `None` is known yet"
        );
        let schema = there.write("a", &Some(1u32)).unwrap();
        assert_eq!(there.write("a", &Some(2u32)), None);
        here.learn(life(1), "a".into(), &schema, |_| true);
        let misread = here.compare::<Option<i64>>(Some(life(1)), "a").unwrap().unwrap_err();
        assert!(misread.starts_with("u32 is read as i64"), "{misread}");
        assert_eq!(here.compare::<Option<u64>>(Some(life(1)), "a"), Some(Ok(())));
        assert_eq!(
            here.compare::<Option<i64>>(Some(life(2)), "a"),
            None,
            "another process may write another type"
        );
        assert_eq!(here.compare::<Option<i64>>(Some(life(1)), "b"), None);
        let schema = there.write("a", &Some(1i64)).unwrap();
        here.learn(life(1), "a".into(), &schema, |_| true);
        assert_eq!(
            here.compare::<Option<i64>>(Some(life(1)), "a"),
            Some(Ok(())),
            "the peer sends both types"
        );
        assert!(here.compare::<Option<f32>>(Some(life(1)), "a").unwrap().is_err());
    }
}
