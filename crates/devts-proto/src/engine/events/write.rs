//! Writes events to links, and handles the `Want` frames with which a peer chooses where sending continues.

use super::EventDelivery;
use super::topology::topology;
use crate::engine::env::Env;
use crate::history::{Cursor, Piece};
use crate::id::{Life, LinkId};
use crate::wire;
use crate::wire::{Body, Frame, Outgoing};
use alloc::vec::Vec;

/// The reason why no more events of an origin were written.
enum StopReason {
    NothingLeft,
    BufferFull,
    NoCredit,
}

impl EventDelivery {
    /// Writes the type table entries that the peer has not received yet. Returns `false` if there are none.
    pub(crate) fn write_types(
        &mut self,
        env: &mut Env,
        id: LinkId,
        origin: Life,
        out: &mut Outgoing,
    ) -> bool {
        let Some(types) = self.types.get(&origin) else { return false };
        let Some(link) = env.links.get_mut(&id) else { return false };
        let sent = link.flow.types_sent.get_or_insert_with(origin, || 0);
        let first = *sent;
        if usize::from(first) >= types.len() {
            return false;
        }
        *sent = types.len() as u16;
        if first == 0 {
            self.write_predecessor(env, origin, out);
        }
        let entries = types[usize::from(first)..].to_vec();
        Frame::Types { origin, first, entries }.encode(env.config.checksum, out.buffer());
        true
    }

    /// Writes events from all cursors of the link, in frames of at most `piece` bytes, until `out` reaches
    /// `end` or the credit is used up.
    ///
    /// Origins are served round-robin, so that a busy local emitter does not starve forwarded events.
    pub(crate) fn write_events(
        &mut self,
        env: &mut Env,
        id: LinkId,
        out: &mut Outgoing,
        end: usize,
        piece: usize,
    ) {
        let me = env.own_life();
        let Some(link) = env.links.get(&id).filter(|_| out.len() < end) else { return };
        if link.flow.cursors.len() == 1 && link.flow.cursors.contains_key(&me) {
            self.write_events_of(env, id, me, out, end, piece);
            return;
        }
        let waits = |(origin, cursor): &(&Life, &Cursor)| cursor.next <= self.history.position(**origin);
        let others = link.flow.cursors.iter().filter(waits).map(|(origin, _)| *origin);
        let others = others.filter(|origin| *origin != me);
        let mut origins: Vec<Life> = core::iter::once(me).chain(others).collect();
        let first = origins.iter().position(|origin| Some(*origin) == link.flow.next_origin).unwrap_or(0);
        origins.rotate_left(first);
        for (at, origin) in origins.iter().enumerate() {
            let start = out.len();
            let turn = match self.write_events_of(env, id, *origin, out, end, piece) {
                StopReason::BufferFull => origins[(at + 1) % origins.len()],
                // Reserve the next credit for this origin. Otherwise smaller events of other origins could
                // starve it.
                StopReason::NoCredit if out.len() == start => *origin,
                StopReason::NoCredit | StopReason::NothingLeft => continue,
            };
            env.links.get_mut(&id).expect("the entry was looked up above").flow.next_origin = Some(turn);
            return;
        }
    }

    fn write_events_of(
        &mut self,
        env: &mut Env,
        id: LinkId,
        origin: Life,
        out: &mut Outgoing,
        end: usize,
        piece: usize,
    ) -> StopReason {
        // Type entries must precede the events that refer to them.
        self.write_types(env, id, origin, out);
        let may_skip =
            self.skips.has_ignorers() && origin == env.own_life() && topology(env).may_skip_events();
        let Some(link) = env.links.get_mut(&id) else { return StopReason::NothingLeft };
        if may_skip && link.flow.is_ignorer {
            self.skips.write(link, origin, env.config.checksum, out);
            return StopReason::NothingLeft;
        }
        let checksum = link.payload_checksum();
        let encrypted = link.encrypted;
        let flow = &mut link.flow;
        let Some(cursor) = flow.cursors.get_mut(&origin) else { return StopReason::NothingLeft };
        while out.len() < end {
            let credit = usize::try_from(flow.limit - flow.sent).unwrap_or(usize::MAX);
            let len = match self.history.read_in_pieces(origin, cursor, credit, piece) {
                Piece::Run { first, count, events } => {
                    let run = (origin, first, count, events.len());
                    let sum = |head: &[u8], events: &[u8]| match encrypted {
                        // Bypass the cache, so that this zero is not reused on a link that verifies
                        // checksums.
                        true => 0,
                        false => self.checksums.get_or_compute(run, || checksum(checksum(0, head), events)),
                    };
                    let events = Body { bytes: events, memory: self.history.memory(origin, first) };
                    wire::put_run(out, origin, first, count, events, sum);
                    events.bytes.len()
                }
                Piece::Fragment { seq, total, offset, bytes } => {
                    let piece = Body { bytes, memory: self.history.memory(origin, seq) };
                    wire::put_fragment(checksum, out, origin, seq, (total, offset), piece);
                    bytes.len()
                }
                Piece::Gone { next } => {
                    Frame::Gap { origin, next }.encode(checksum, out.buffer());
                    0
                }
                Piece::NoRoom => return StopReason::NoCredit,
                Piece::End => return StopReason::NothingLeft,
            };
            flow.sent += len as u64;
        }
        StopReason::BufferFull
    }

    /// Handles a `Want` frame, which requests the events of `origin` starting at `from` and acknowledges all
    /// earlier ones. `u64::MAX` unsubscribes.
    pub(crate) fn on_want(&mut self, env: &mut Env, id: LinkId, origin: Life, from: u64) {
        let me = env.own_life();
        let Some(link) = env.links.get_mut(&id) else { return };
        match from {
            0 => return env.close_misbehaving(id, "requested the invalid sequence number 0"),
            // A peer cannot unsubscribe from the origin itself. This frame only means that the peer has a
            // newer link to this node.
            u64::MAX if origin == me => return,
            from if origin == me && from - 1 > self.window.highest_known() => {
                return env.close_misbehaving(id, "acknowledged events that were never emitted");
            }
            u64::MAX => {
                link.flow.cursors.remove(&origin);
                link.flow.subtrees.remove(&origin);
                link.flow.excluded.remove(&origin);
                // Record only known origins, so that a peer cannot grow this set without bound.
                if self.history.knows(origin) || env.members.is_alive(origin) {
                    link.flow.pruned_by_peer.insert(origin);
                }
            }
            from if self.history.knows(origin) => {
                self.forwards_events |= origin != me;
                link.flow.pruned_by_peer.remove(&origin);
                let before = link.flow.cursors.insert(origin, Cursor { next: from, offset: 0 });
                let peer =
                    link.peer().filter(|_| origin == me).and_then(|life| env.peers.get_mut(&life.node));
                if let Some(peer) = peer {
                    peer.record_sent(before.as_ref());
                    peer.resume_after(from - 1);
                    peer.acked = peer.acked.max((from - 1).min(self.window.last));
                } else if origin != me {
                    let have = link.flow.positions.entry(origin).or_default();
                    *have = (from - 1).max(*have);
                    if from <= self.history.position(origin) {
                        self.tree.track_receivers(env, origin);
                    }
                }
            }
            _ => {}
        }
        self.extend_ack_request_to(env, id, origin);
        self.exclude_if_replaying(env, id, origin);
        match origin == me {
            true => self.update_window(env),
            false => self.subtree_changed(env, origin),
        }
        env.request_write(id);
    }
}
