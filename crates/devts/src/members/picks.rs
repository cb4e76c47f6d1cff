//! Round-robin load balancing for [`Cluster::pick_node`](crate::Cluster::pick_node).

use crate::members::announcement::Availability;
use crate::members::info::evict_for;
use crate::members::member::Member;
use crate::sync::lock;
use devts_proto::sorted::SortedMap;
use devts_proto::{Life, NodeId};
use std::panic::Location;
use std::sync::Mutex;
use std::time::Duration;

/// How long a member's hint that it is unavailable is honoured. Hints expire because the withdrawal is lost
/// if the two nodes are no longer neighbours by then.
const HINT_TTL: Duration = Duration::from_secs(120);
/// The maximum number of round-robin cursors. When it is reached, all cursors are reset.
const MAX_CURSORS: usize = 1024;

/// Identifies a round-robin cursor by the call site of `pick_node` and a checksum of the candidates.
///
/// Calls from different sites or with different candidates must not share a cursor. If two such calls
/// alternated, each would see the cursor advance by two, and could skip half of the members forever.
type Rotation = (&'static Location<'static>, u32);

/// The state of `pick_node`.
#[derive(Debug, Default)]
pub(crate) struct Picks(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    cursors: SortedMap<Rotation, u64>,
    /// The initial position of the next new cursor.
    next_start: u64,
    unavailable: SortedMap<NodeId, Unavailable>,
}

/// A member's hint that it does not serve requests.
#[derive(Clone, Copy, Debug)]
struct Unavailable {
    boot: u64,
    expiry: Duration,
    reason: Availability,
}

impl Picks {
    /// Records the availability that a member has announced.
    pub(crate) fn learn_hint(&self, member: Life, availability: Availability, now: Duration) {
        let unavailable = &mut lock(&self.0).unavailable;
        unavailable.retain(|node, hint| *node != member.node && now < hint.expiry);
        if availability != Availability::Available {
            evict_for(unavailable, &member.node, |_| true);
            let hint = Unavailable { boot: member.boot, expiry: now + HINT_TTL, reason: availability };
            unavailable.insert(member.node, hint);
        }
    }

    /// Returns whether a member has announced that it is stopping.
    pub(crate) fn is_stopping(&self, member: Life) -> bool {
        lock(&self.0)
            .unavailable
            .get(&member.node)
            .is_some_and(|hint| hint.boot == member.boot && hint.reason == Availability::Stopping)
    }

    /// Returns whether another member serves requests, as far as this node knows.
    pub(crate) fn is_available(&self, member: &Member, now: Duration) -> bool {
        member.ready && self.availability(member, now) == Availability::Available
    }

    /// Returns what another member has last announced.
    pub(crate) fn availability(&self, member: &Member, now: Duration) -> Availability {
        let hint = lock(&self.0).unavailable.get(&member.id).copied();
        let valid = hint.filter(|hint| hint.boot == member.boot && now < hint.expiry);
        valid.map_or(Availability::Available, |hint| hint.reason)
    }

    /// Returns the next of the `candidates` for this call site. The rotation is offset by the `picker`'s id,
    /// so that short-lived clients do not all start with the same member.
    pub(crate) fn next<'a>(
        &self,
        picker: NodeId,
        caller: &'static Location<'static>,
        candidates: &[&'a Member],
    ) -> Option<&'a Member> {
        let ids = candidates.iter().map(|member| member.id.get().to_le_bytes());
        let checksum = ids.fold(0, |sum, id| crc32c::crc32c_append(sum, &id));
        let position = lock(&self.0).advance((caller, checksum)).wrapping_add(picker.get());
        let index = position.checked_rem(candidates.len() as u64)?;
        Some(candidates[index as usize])
    }
}

impl State {
    /// Returns the position of a cursor, and advances it.
    fn advance(&mut self, rotation: Rotation) -> u64 {
        if self.cursors.len() >= MAX_CURSORS && !self.cursors.contains_key(&rotation) {
            self.cursors.clear();
            // Rehash the start position. Otherwise a caller that cycles through more than `MAX_CURSORS`
            // rotations could pick the same members in every cycle.
            self.next_start = crc32c::crc32c(&self.next_start.to_le_bytes()).into();
        }
        let cursor = self.cursors.entry(rotation).or_insert_with(|| {
            self.next_start += 1;
            self.next_start
        });
        *cursor += 1;
        *cursor
    }
}
