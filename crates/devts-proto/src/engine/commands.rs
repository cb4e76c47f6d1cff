//! Commands of the driver: joining and leaving, events, calls and snapshots. Each goes to the part that carries it out.

use super::env::peer::Backoff;
use super::env::{gossip, infos};
use super::events::credit;
use super::join::Seed;
use super::rpc::RequestArgs;
use super::{CallError, ChannelEnd, CloseReason, Engine, Outcome, RunMark, Stage, StateRefusal, Target, rpc};
use crate::claim::{TypeEntry, Vector};
use crate::config::{MAX_INFO_SHAPE, MAX_SHAPE};
use crate::id::{ChannelId, Life, LinkId, NodeId, RequestId};
use crate::time::Instant;
use crate::wire::{Frame, Hint};
use alloc::vec::Vec;
use bytes::Bytes;
use core::net::SocketAddr;

impl Engine {
    /// Starts to dial the seed addresses, which the driver knows by number. If none answers, this node founds a cluster, unless
    /// `must_join`, and keeps dialling. With [`crate::Config::expect`] it founds one only with a majority, whatever `must_join` is.
    pub fn join(&mut self, now: Instant, seeds: usize, must_join: bool) {
        self.set_now(now);
        debug_assert!(self.env.stage == Stage::Idle, "a node joins once");
        self.env.stage = Stage::Joining { must_join: must_join && self.env.config.expect == 0 };
        let redial = Backoff::at(now, self.env.config.redial.0);
        self.join.seeds = (0..seeds).map(|seed| Seed::new(Target::Seed(seed), redial)).collect();
        self.join.dial_seeds(&mut self.env);
        self.join.found_if_alone(&mut self.env);
    }

    /// Announces that this node leaves, and closes all links.
    pub fn leave(&mut self, now: Instant) {
        self.set_now(now);
        gossip::flush(&mut self.env);
        self.env.stage = Stage::Left;
        let mut links: Vec<LinkId> = self.env.links.keys().copied().collect();
        links.sort_by_key(|link| !self.env.is_relayed(*link)); // these go over the others
        for link in links {
            if self.env.is_active(link) {
                self.events.write_acks(&mut self.env, link);
                self.env.send_frame(link, &Frame::Leave);
            }
            self.env.close(link, CloseReason::Leaving);
            self.settle();
        }
    }

    /// Changes this node's info. The caller has checked that it has at most 4 KiB.
    pub fn set_info(&mut self, info: Bytes) {
        self.set_now(self.env.now);
        debug_assert!(info.len() <= crate::config::MAX_INFO, "the caller checks the length");
        self.env.members.change_me(|me| me.info = info);
        gossip::announce_self(&mut self.env);
    }

    /// Changes the address at which others dial this node. Open links stay.
    pub fn set_address(&mut self, address: SocketAddr) {
        self.set_now(self.env.now);
        self.join.asks_for_dial_back = true;
        self.env.members.change_me(|me| me.address = address);
        gossip::announce_self(&mut self.env);
    }

    /// This node's state is whole, so it can be a donor from now on. Guests never are.
    pub fn set_ready(&mut self) {
        self.set_now(self.env.now);
        if self.env.members.me().is_guest() {
            return;
        }
        self.env.members.change_me(|me| me.ready = true);
        gossip::announce_self(&mut self.env);
    }

    /// Declares that this node restores snapshots. So events before its join can be a gap, if a member of its kind has them in its state.
    pub fn take_states(&mut self) {
        self.events.takes_states = true;
    }

    /// Whether this node admits joiners, as it does by default. One that is about to stop because it sees no majority should not: it would join
    /// them again after its restart, and so on.
    pub fn admit_joiners(&mut self, admits: bool) {
        self.join.refuses_joiners = !admits;
    }

    /// Appends event types to this node's table, which holds at most 65 535.
    pub fn add_types(&mut self, entries: Vec<TypeEntry>) {
        self.events.types.get_or_insert_with(self.env.own_life(), Vec::new).extend(entries);
    }

    /// Sets how this node encodes a kind of value, for its peers. At most 255 bytes name the kind. A shape that is too long for a frame
    /// counts as unknown. The kind `info` is this node's current info: set its shape after it.
    pub fn set_shape(&mut self, of: &str, shape: &str) {
        if of == "info" {
            let me = self.env.members.me();
            let (node, info) = (me.life.node, (self.env.config.checksum)(0, &me.info));
            let shape = if shape.len() <= MAX_INFO_SHAPE { shape } else { "" };
            return infos::learn(&mut self.env, node, info, shape.into());
        }
        let shape = if shape.len() <= MAX_SHAPE { shape } else { "" };
        if self.rpc.shapes.get(of).map_or("", |known| known) == shape {
            return;
        }
        self.rpc.shapes.insert(of.into(), shape.into());
        for link in self.env.links.values_mut().filter(|link| link.is_active() && link.flow.synced) {
            link.push_hint(&Hint::Shape { of: of.into(), shape: shape.into() });
            link.request_write(&mut self.env.out);
        }
    }

    /// Emits whole runs of encoded events, and returns the sequence number of the last one. Call it only while [`Engine::may_emit`] returns
    /// `true`; the batch that crosses the limit is still accepted. If the events fill a quarter of their buffer, the history keeps it and
    /// leaves `bytes` empty. Otherwise `bytes` is unchanged.
    pub fn emit(&mut self, now: Instant, marks: &[RunMark], bytes: &mut Vec<u8>) -> u64 {
        self.set_now(now);
        self.events.emit(&mut self.env, marks, bytes)
    }

    /// Whether the send window has room: live members lack less than history / (2 x active origins) of this node's events. After `false`,
    /// `Room(Events)` follows when it has.
    pub fn may_emit(&mut self) -> bool {
        self.events.may_emit(&mut self.env)
    }

    /// Whether everything emitted and called is acknowledged by all members of the view.
    pub fn is_flushed(&self) -> bool {
        self.events.is_flushed(&self.env)
    }

    /// Asks the other nodes to acknowledge this node's events at once, because a caller waits for that.
    pub fn hasten(&mut self) {
        self.events.hasten(&mut self.env);
    }

    /// Turns have consumed bytes that `via` sent: events, and the cost of calls.
    pub fn consumed(&mut self, via: NodeId, events: usize, calls: usize) {
        credit::consumed(&mut self.env, via, events, calls);
    }

    /// The node has restored a state that contains the events up to `vector`, so they are not delivered again.
    pub fn restored(&mut self, now: Instant, vector: &Vector) {
        self.set_now(now);
        self.events.restored(&mut self.env, vector);
    }

    /// Sends an event to one member. Once accepted, it arrives once, or `Undeliverable` follows.
    pub fn send(&mut self, to: NodeId, ty: u16, body: &[u8]) -> Result<(), CallError> {
        rpc::send_with(&mut self.env, to, ty, body, None)
    }

    /// As [`Engine::send`]; `Delivered` with this receipt follows, or `Undeliverable` and no receipt.
    pub fn send_confirmed(
        &mut self,
        to: NodeId,
        ty: u16,
        body: &[u8],
        receipt: u64,
    ) -> Result<(), CallError> {
        rpc::send_with(&mut self.env, to, ty, body, Some(receipt))
    }

    /// Sends an event that needs a reply. Once accepted, exactly one `Reply` follows.
    pub fn request(
        &mut self,
        now: Instant,
        to: NodeId,
        args: RequestArgs<'_>,
    ) -> Result<RequestId, CallError> {
        self.set_now(now);
        self.rpc.request(&mut self.env, to, args)
    }

    /// Cancels a request: no `Reply` follows.
    pub fn cancel(&mut self, to: NodeId, request: RequestId) {
        self.rpc.cancel(&mut self.env, to, request);
    }

    /// Replies to a peer's request. Ignored if the session has ended.
    pub fn reply(&mut self, to: Life, request: RequestId, outcome: Outcome, body: &[u8]) {
        rpc::with_session(&mut self.env, to, |session| session.reply(request, outcome, body));
    }

    /// The turn that served this request ended without a reply. The reply no longer depends on turns of this node.
    pub fn deferred(&mut self, to: Life, request: RequestId) {
        self.set_now(self.env.now);
        rpc::with_session(&mut self.env, to, |session| session.deferred(request));
    }

    /// Whether a member waits for a reply of this node.
    pub fn has_requests(&self) -> bool {
        self.env.peers.values().any(|peer| peer.session.requests_open() > 0)
    }

    /// Refuses further requests and channels, because this node is stopping. It still takes sends: the answers to accepted requests may depend
    /// on them.
    pub fn refuse_requests(&mut self) {
        self.rpc.refuses_requests = true;
    }

    /// Refuses all further calls, because no turn is left for them. [`Engine::poll_output`] returns all calls accepted before, at the latest by
    /// its next `Wait`.
    pub fn refuse_calls(&mut self) {
        self.rpc.refuses_calls = true;
    }

    /// Opens a channel with one event.
    pub fn open(&mut self, to: NodeId, ty: u16, body: &[u8]) -> Result<ChannelId, CallError> {
        let opened = rpc::member_session(&mut self.env, to)?.open(ty, body);
        rpc::call_queued(&mut self.env, to, opened)
    }

    /// Sends on a channel. After `Full`, `Room` follows when it has room.
    pub fn channel_send(&mut self, peer: NodeId, channel: ChannelId, body: &[u8]) -> Result<(), CallError> {
        rpc::channel_send(&mut self.env, peer, channel, body)
    }

    /// Ends a channel, as [`Session::channel_close`](crate::session::Session::channel_close) does.
    pub fn channel_close(&mut self, peer: NodeId, channel: ChannelId, why: ChannelEnd) {
        rpc::channel_close(&mut self.env, peer, channel, why);
    }

    /// The receiver of a channel has consumed a message of `bytes`.
    pub fn channel_consumed(&mut self, peer: NodeId, channel: ChannelId, bytes: usize) {
        rpc::channel_consumed(&mut self.env, peer, channel, bytes);
    }

    /// Asks `donor` for its state. Exactly one of `StateGiven` and `StateRefused` with this number follows. Origins that departed long ago
    /// are left out of the vector, since a newer donor may not know them.
    pub fn ask_state(&mut self, donor: NodeId, ask: u64, vector: Vector, merge: bool) {
        rpc::ask_state(&mut self.env, &mut self.events, donor, ask, vector, merge);
    }

    /// Gives the state that `to` asked for, with its vector.
    pub fn give_state(&mut self, to: Life, ask: u64, vector: Vector, state: Bytes) {
        rpc::give_state(&mut self.env, &mut self.events, to, ask, vector, state);
    }

    /// Refuses the state that `to` asked for.
    pub fn refuse_state(&mut self, to: Life, ask: u64, why: StateRefusal) {
        rpc::with_session(&mut self.env, to, |session| session.refuse_state(ask, why));
    }
}
