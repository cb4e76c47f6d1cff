//! Assigns keys to members by rendezvous hashing.

use crate::members::member::Member;
use crate::members::views::View;
use devts_proto::NodeId;
use std::cmp::Reverse;

impl View {
    /// Returns the ready members of `kind` in their order of preference for `key`. The first is the key's
    /// owner.
    ///
    /// Use it to spread work, caches or rooms over instances without coordination. It uses rendezvous hashing
    /// over node ids:
    ///
    /// - Nodes with the same view get the same order, in every release.
    /// - A member that joins takes an equal share of the keys, and one that leaves gives up its own. No other
    ///   key moves. A node that restarts with a new id counts as a different member, which
    ///   [`Builder::keep_id`](crate::Builder::keep_id) prevents.
    /// - While views differ, a key can have several owners: briefly after a join or a failure, and on each
    ///   side of a partition for as long as it lasts. Use a lease if there must never be two.
    /// - No state moves with a key. The new owner starts without it.
    ///
    /// ```
    /// # struct Room;
    /// # #[devts::node("room")] impl devts::Node for Room {}
    /// # fn main() -> devts::Result { devts::block_on(async {
    /// # let process = devts::Process::new(());
    /// let node = process.join(Room).await?;
    /// let owner = node.view().owners("room", "lobby").next().map(|member| member.id);
    /// # assert!(owner.is_none_or(|owner| owner == node.id()));
    /// # Ok(node.stop().await?) }) }
    /// ```
    pub fn owners<K: AsRef<[u8]>>(&self, kind: &str, key: K) -> impl Iterator<Item = &Member> + use<'_, K> {
        let key = key_hash(key);
        let mut members: Vec<&Member> =
            self.iter().filter(|member| member.ready && member.kind == kind).collect();
        members.sort_unstable_by_key(|member| Reverse(owner_rank(key, member.id)));
        members.into_iter()
    }
}

/// Returns the hash by which [`View::owners`] places a key. It is the same in every release, and is not
/// collision-resistant. See [`owner_rank`] for an example.
pub fn key_hash(key: impl AsRef<[u8]>) -> u64 {
    fnv1a(key.as_ref())
}

/// Returns the rank of a node for the key with this [`key_hash`]. [`View::owners`] lists the highest rank
/// first, and distinct nodes never tie.
///
/// With it, a node that hands state over can find the new owners without storing the keys.
///
/// # Examples
///
/// ```
/// use devts::NodeId;
/// use devts::toolkit::{key_hash, owner_rank};
///
/// fn owner(candidates: &[NodeId], room: &str) -> Option<NodeId> {
///     let hash = key_hash(room);
///     candidates.iter().copied().max_by_key(|node| owner_rank(hash, *node))
/// }
/// ```
pub fn owner_rank(key_hash: u64, node: NodeId) -> u64 {
    // `mix` is a bijection, which rules out ties.
    mix(key_hash ^ mix(node.get()))
}

// Nodes of different releases must agree on the owners, so neither hash may ever change.

fn fnv1a(bytes: &[u8]) -> u64 {
    bytes
        .iter()
        .fold(0xCBF2_9CE4_8422_2325, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01B3))
}

/// The finaliser of SplitMix64.
fn mix(mut hash: u64) -> u64 {
    hash = (hash ^ (hash >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    hash = (hash ^ (hash >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    hash ^ (hash >> 31)
}

#[cfg(test)]
mod tests {
    use super::{Member, View};
    use devts_proto::claim::Claim;
    use devts_proto::{Life, NodeId};
    use std::sync::Arc;

    fn member(id: u64, kind: &str, ready: bool) -> Member {
        let claim = Claim {
            life: Life { node: NodeId::new(id).unwrap(), boot: 1 },
            incarnation: 0,
            revision: 0,
            left: false,
            ready,
            address: ([127, 0, 0, 1], 1).into(),
            kind: kind.into(),
            info: bytes::Bytes::new(),
        };
        Member::new(&claim, &Arc::default())
    }

    /// Returns the owner of each of 10 000 keys among the nodes 1 to `count`.
    fn owners(count: u64) -> Vec<u64> {
        let view = View::new(0, (1..=count).map(|id| member(id, "room", true)).collect());
        (0..10_000).map(|key| view.owners("room", format!("user/{key}")).next().unwrap().id.get()).collect()
    }

    #[test]
    fn new_member_takes_an_equal_share_and_no_other_key_moves() {
        let before = owners(4);
        let after = owners(5);
        assert!(before.iter().zip(&after).all(|(before, after)| before == after || *after == 5));
        for id in 1..=5 {
            let share = after.iter().filter(|owner| **owner == id).count();
            assert!((1800..2200).contains(&share), "node {id} owns {share} keys");
        }
    }

    #[test]
    fn owners_are_the_same_in_every_release() {
        assert_eq!(owners(5)[..12], [3, 3, 2, 5, 2, 4, 3, 2, 3, 1, 4, 5]);
    }

    #[test]
    fn only_ready_members_of_the_kind_own_keys() {
        let view =
            View::new(0, vec![member(1, "room", false), member(2, "chat", true), member(3, "room", true)]);
        assert_eq!(view.owners("room", "lobby").map(|member| member.id.get()).collect::<Vec<_>>(), [3]);
    }
}
