//! Cluster members, and the events that report changes to them.

use crate::members::info::{Infos, Published};
use crate::members::kind;
use bytes::Bytes;
use devts_codec::encode::{CodecError, DecodeError, decode};
use devts_proto::claim::{Claim, GUEST};
use devts_proto::engine::ChangeKind;
use devts_proto::{Life, NodeId};
use serde::de::DeserializeOwned;
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;

/// A member of the cluster, as seen by this node.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Member {
    /// The node id. It stays the same when the address changes.
    pub id: NodeId,
    /// The boot number, which increases with every restart.
    pub boot: u64,
    /// The node's [kind](crate::Node::kind), followed by `#` and its [name](crate::Builder::name) if it has
    /// one.
    pub kind: String,
    /// The node's advertised address.
    pub address: SocketAddr,
    /// Whether the node has restored its state, and can provide snapshots to joining nodes of its kind. Only
    /// ready members own keys, and are waited for by `everywhere`.
    ///
    /// It becomes `false` again if the node *steps aside*, which it does while most of its peers serve: 15 s
    /// after its disk has stalled, or 75 s after a turn has begun to block its callers. The node returns by
    /// itself once it works again and has handled the events that it has missed.
    pub ready: bool,
    info: Info,
}

/// A member's encoded info, and the schemas needed to decode it safely.
#[derive(Clone)]
struct Info {
    bytes: Bytes,
    infos: Arc<Infos>,
}

impl PartialEq for Info {
    fn eq(&self, other: &Info) -> bool {
        self.bytes == other.bytes
    }
}

impl Eq for Info {}

impl Member {
    pub(crate) fn new(claim: &Claim, infos: &Arc<Infos>) -> Member {
        Member {
            id: claim.life.node,
            boot: claim.life.boot,
            kind: claim.kind.clone(),
            address: claim.address,
            ready: claim.ready,
            info: Info { bytes: claim.info.clone(), infos: infos.clone() },
        }
    }

    /// Returns the node id and boot number, which together identify the member's current process.
    pub fn life(&self) -> Life {
        Life { node: self.id, boot: self.boot }
    }

    /// Returns the [kind](crate::Node::kind) of the member's type, without its [name](Member::name).
    pub fn base_kind(&self) -> &str {
        kind::split(&self.kind).0
    }

    /// Returns the [name](crate::Builder::name) under which the member was joined, if it has one.
    pub fn name(&self) -> Option<&str> {
        kind::split(&self.kind).1
    }

    /// Returns `true` if the member is a [guest](crate::Builder::guest), such as a running `devts` command.
    /// Exclude guests when you distribute work.
    pub fn is_guest(&self) -> bool {
        self.kind == GUEST
    }

    /// Decodes the metadata that the member has published with [`Builder::info`](crate::Builder::info) or
    /// [`Cluster::set_info`](crate::Cluster::set_info). For a member that has published only a
    /// [status](Member::status), this decodes the status.
    ///
    /// # Errors
    ///
    /// Fails if the member has published nothing, or a value that is not a `T`.
    pub fn info<T: DeserializeOwned>(&self) -> Result<T, DecodeError> {
        let Info { bytes, infos } = &self.info;
        if bytes.is_empty()
            && let Ok(Some(status)) = self.status()
        {
            return Ok(status);
        }
        checked(decode(bytes)?, infos.misread::<T>(self.id, bytes))
    }

    /// Decodes the latest value that this node has received from the member's
    /// [`Cluster::set_status`](crate::Cluster::set_status). Returns `None` if there is none yet.
    ///
    /// A status is not part of a view, so two calls can return different values.
    ///
    /// # Errors
    ///
    /// Fails if the status is not a `T`.
    pub fn status<T: DeserializeOwned>(&self) -> Result<Option<T>, DecodeError> {
        let infos = &self.info.infos;
        match infos.statuses.get(self.life()) {
            Some(Published { info, schema }) => {
                checked(Some(decode(&info)?), infos.misread_schema::<T>(schema))
            }
            None => Ok(None),
        }
    }
}

/// Returns a decoded value, unless its schema shows that it was `misread`.
fn checked<T>(value: T, misread: Option<String>) -> Result<T, DecodeError> {
    match misread {
        Some(misread) => Err(DecodeError::Serde(CodecError::Misread(misread.into()))),
        None => Ok(value),
    }
}

impl fmt::Debug for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} at {}", self.kind, self.life(), self.address)?;
        if self.ready { Ok(()) } else { f.write_str(", not ready") }
    }
}

/// A change to another member, as reported to the [`peer`](crate::Node::peer) hook and by
/// [`Membership`](crate::membership::Membership).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum PeerEvent {
    /// A node joined. Members that joined before this node are not reported; they are part of its initial
    /// view.
    Joined(Member),
    /// The member became ready or stepped aside, or its info or address changed. A new
    /// [status](Member::status) is not reported.
    Updated(Member),
    /// The member left the cluster.
    Left(Member),
    /// The member failed: its process exited, or none of its observers can reach it.
    Failed(Member),
    /// A member that was considered failed is back. It is the same process, so only the connection was lost.
    Rejoined(Member),
    /// The member has a different schema for an event. The two nodes reject each other's events of that type.
    Incompatible(Incompatible),
    /// An older process with this node's id was found. That process stops with
    /// [`StopError::DuplicateId`](crate::errors::StopError::DuplicateId).
    ///
    /// This happens when two clusters merge that each have a node with this id.
    DuplicateId {
        /// The older process.
        older: Life,
        /// The address of the older process.
        address: SocketAddr,
    },
}

impl PeerEvent {
    pub(crate) fn new(kind: ChangeKind, member: Member) -> PeerEvent {
        match kind {
            ChangeKind::Joined => PeerEvent::Joined(member),
            ChangeKind::Left => PeerEvent::Left(member),
            ChangeKind::Failed => PeerEvent::Failed(member),
            ChangeKind::Rejoined => PeerEvent::Rejoined(member),
            _ => PeerEvent::Updated(member),
        }
    }

    /// Returns the id of the node that changed.
    pub fn id(&self) -> NodeId {
        self.life().node
    }

    pub(crate) fn life(&self) -> Life {
        match self {
            PeerEvent::Joined(member)
            | PeerEvent::Updated(member)
            | PeerEvent::Left(member)
            | PeerEvent::Failed(member)
            | PeerEvent::Rejoined(member) => member.life(),
            PeerEvent::Incompatible(notice) => notice.origin,
            PeerEvent::DuplicateId { older, .. } => *older,
        }
    }
}

/// A schema mismatch: two nodes define the same event name and version differently.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Incompatible {
    /// The other node.
    pub origin: Life,
    /// The event's wire name.
    pub name: String,
    /// The version that both nodes declare.
    pub version: u16,
    /// This node's schema fingerprint.
    pub ours: u64,
    /// The other node's schema fingerprint.
    pub theirs: u64,
}

impl fmt::Display for Incompatible {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Incompatible { origin, name, version, ours, theirs } = self;
        if *theirs == 0 {
            // A fingerprint of 0 marks a `Named` event, such as those that the `devts` command sends.
            return write!(
                f,
                "event `{name}` version {version} came in CBOR from node {origin}, but this node expects \
                 postcard: declare it with `codec = \"cbor\"`"
            );
        }
        write!(
            f,
            "event `{name}` version {version} is defined differently here (schema {ours:016x}) and in node \
             {origin} (schema {theirs:016x}): use one definition, or increment the version of the newer one"
        )
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::{Info, Member};
    use bytes::Bytes;
    use devts_proto::NodeId;
    use std::sync::Arc;

    /// Creates a member whose info is the single byte 5.
    pub(in crate::members) fn member(number: u64) -> Member {
        let id = NodeId::new(number).unwrap();
        let address = ([127, 0, 0, 1], 1).into();
        let info = Info { bytes: Bytes::from_static(&[5]), infos: Arc::default() };
        Member { id, boot: 1, kind: "k".into(), address, ready: true, info }
    }

    #[test]
    fn info_decodes_only_as_matching_type() {
        assert_eq!(member(1).info::<u8>(), Ok(5));
        assert!(member(1).info::<String>().is_err());
    }

    #[test]
    fn info_with_mismatched_schema_is_rejected() {
        let member = member(1);
        member.info.infos.learn(member.id, crc32c::crc32c(&[5]), "i64".into(), |_| true);
        assert_eq!(member.info::<i32>(), Ok(-3));
        assert!(member.info::<u64>().unwrap_err().to_string().contains("i64 is read as u64"));
        member.info.infos.learn(member.id, crc32c::crc32c(&[6]), "i64".into(), |_| true);
        assert_eq!(member.info::<u64>(), Ok(5), "the recorded schema belongs to a different info");
    }
}
