//! A member of the cluster, and what can change about it.

use crate::encode::{CodecError, DecodeError, decode};
use crate::members::info::Infos;
use bytes::Bytes;
use devts_proto::claim::{Claim, GUEST};
use devts_proto::engine::ChangeKind;
use devts_proto::{Life, NodeId};
use serde::de::DeserializeOwned;
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;

/// A member of the cluster, as this node sees it.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Member {
    /// The node id. It stays the same when the address changes.
    pub id: NodeId,
    /// The boot number: greater after each restart.
    pub boot: u64,
    /// The node kind.
    pub kind: String,
    /// The address at which the node can be reached.
    pub address: SocketAddr,
    /// Whether the node has its state and can give it to joiners of its kind.
    pub ready: bool,
    info: Info,
}

/// The info of a member, and how to read it.
#[derive(Clone)]
struct Info {
    bytes: Bytes,
    /// See [`Infos::is_kv_digest`].
    is_kv_digest: bool,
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
            info: Info {
                bytes: claim.info.clone(),
                is_kv_digest: infos.is_kv_digest(claim),
                infos: infos.clone(),
            },
        }
    }

    /// Whether this differs from `previous` in nothing but the digest of a `Kv`.
    pub(crate) fn is_digest_update_of(&self, previous: &Member) -> bool {
        self.info.is_kv_digest
            && previous.info.is_kv_digest
            && (self.life(), self.address, self.ready) == (previous.life(), previous.address, previous.ready)
    }

    /// The node id and boot number: the origin of the node's events.
    pub fn life(&self) -> Life {
        Life { node: self.id, boot: self.boot }
    }

    /// Whether the member only looks at the cluster, as each call of the command `devts` does: see [`crate::Builder::guest`]. Leave guests out where
    /// you share out work.
    pub fn is_guest(&self) -> bool {
        self.kind == GUEST
    }

    /// The info that the node publishes with [`crate::Builder::info`] or [`crate::Cluster::set_info`].
    ///
    /// # Errors
    ///
    /// If the node publishes nothing, or something that is not a `T`.
    pub fn info<T: DeserializeOwned>(&self) -> Result<T, DecodeError> {
        let Info { bytes, infos, .. } = &self.info;
        let info = decode(bytes)?;
        match infos.misread::<T>(self.id, bytes) {
            Some(misread) => Err(DecodeError::Serde(CodecError::Misread(misread.into()))),
            None => Ok(info),
        }
    }
}

impl fmt::Debug for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} at {}", self.kind, self.life(), self.address)?;
        if self.ready { Ok(()) } else { f.write_str(", not ready") }
    }
}

/// A change of another member, as the `peer` hook and [`Membership`](crate::Membership) report it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum PeerEvent {
    /// A node joined. The members that were there before this node are in its first view.
    Joined(Member),
    /// The member became ready, or its info or address changed. A new digest of a `Kv` is not reported.
    Updated(Member),
    /// The member left the cluster.
    Left(Member),
    /// The member failed: its process ended, or no observer can reach it.
    Failed(Member),
    /// A failed member returned. It is the same process, so only the connection had failed.
    Rejoined(Member),
    /// The member defines an event differently. Neither handles the other's events of that type.
    Incompatible(Incompatible),
    /// An older process with this node's id was found, and stops with [`crate::StopError::DuplicateId`].
    ///
    /// Two clusters have merged, and each had a node with this id.
    DuplicateId {
        /// The older process.
        older: Life,
        /// Its address.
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

    /// The node that the change concerns.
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

/// Two different definitions of one event name and version.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Incompatible {
    /// The other node.
    pub origin: Life,
    /// The event's wire name.
    pub name: String,
    /// The version that both use.
    pub version: u16,
    /// The shape of this node's definition.
    pub ours: u64,
    /// The shape of the other node's definition.
    pub theirs: u64,
}

impl fmt::Display for Incompatible {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Incompatible { origin, name, version, ours, theirs } = self;
        if *theirs == 0 {
            // Sent by its name, as the command `devts` does.
            return write!(
                f,
                "event `{name}` version {version} came in CBOR from node {origin}, and is in postcard here: give it `codec = \"cbor\"`"
            );
        }
        write!(
            f,
            "event `{name}` version {version} is defined differently here (shape {ours:016x}) and in node \
             {origin} (shape {theirs:016x}): use one definition, or give the newer one the next version"
        )
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::{Info, Member};
    use bytes::Bytes;
    use devts_proto::NodeId;
    use std::sync::Arc;

    /// A member with the info 5.
    pub(in crate::members) fn member(number: u64) -> Member {
        let id = NodeId::new(number).unwrap();
        let address = ([127, 0, 0, 1], 1).into();
        let info = Info { bytes: Bytes::from_static(&[5]), is_kv_digest: false, infos: Arc::default() };
        Member { id, boot: 1, kind: "k".into(), address, ready: true, info }
    }

    #[test]
    fn info_is_typed() {
        assert_eq!(member(1).info::<u8>(), Ok(5));
        assert!(member(1).info::<String>().is_err());
    }

    #[test]
    fn an_info_is_not_read_as_another_type() {
        let member = member(1);
        member.info.infos.learn(member.id, crc32c::crc32c(&[5]), "i64".into(), |_| true);
        assert_eq!(member.info::<i32>(), Ok(-3));
        assert!(member.info::<u64>().unwrap_err().to_string().contains("i64 is read as u64"));
        member.info.infos.learn(member.id, crc32c::crc32c(&[6]), "i64".into(), |_| true);
        assert_eq!(member.info::<u64>(), Ok(5), "that was the type of another info");
    }
}
